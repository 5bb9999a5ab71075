"""What the nodes of a running graph do, as far as its checkpointer is not told."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, NamedTuple
from uuid import UUID

from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.tracers.context import register_configure_hook
from langgraph.checkpoint.base import CheckpointTuple
from langgraph.types import Command

from baton import PermanentError

from ._messages import Graph
from ._refusals import check_next_nodes, check_results, find_graph, refuse_change


class _Node(NamedTuple):
    #: LangGraph's id of the node's task, under which the checkpointer gets its writes.
    task: str
    #: What runs the node. It is None in a thread.
    runner: "asyncio.Task[Any] | None"


class Watcher(BaseCallbackHandler):
    """Follows one attempt at running a graph through LangChain's callbacks, which reach subgraphs at any depth.

    LangGraph goes on as if nothing had happened after a node was cancelled, and after the node that an answer is for has
    left the graph or no longer asks for a withheld approval. So the saver calls the `check` methods before it saves any
    progress. A run that fails there leaves its thread at the step that went wrong.
    """

    run_inline = True
    ignore_llm = True
    ignore_chat_model = True

    def __init__(self, turn: str, askers: dict[str, str], unapproved: set[str], continued: Graph | None) -> None:
        #: Identifies the turn in the cluster.
        self.turn = turn
        #: Ends the run at its next check.
        self.failure: Exception | None = None
        #: The counters among the updates of each node that has ended, by task, until the saver takes them.
        self.counters: dict[str, dict[str, Any]] = {}
        #: The namespace of each task that has asked a question, until one such task of that namespace begins again.
        self._askers = askers
        #: The tasks with an answer that withholds an approval. Any other node may find that it need not ask again.
        self._unapproved = unapproved
        #: The graph, if it continues from a checkpoint and takes no new input.
        self._continued = continued
        self._nodes: dict[UUID, _Node] = {}

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Follows what begins within the block."""
        token = current.set(self)
        try:
            yield
        finally:
            current.reset(token)

    def check_checkpoint(self, saved: CheckpointTuple) -> None:
        """Is called before a graph or a subgraph gets a checkpoint."""
        if self._continued and (graph := find_graph(self._continued, saved.config["configurable"]["checkpoint_ns"])):
            check_next_nodes(graph, saved)
            check_results(graph, saved)

    def check_result(self, task: str, *, took_answers: bool) -> None:
        """Is called before a node's result is saved."""
        if task in self._unapproved and not took_answers and not self.failure:
            self.failure = refuse_change("an approval that was withheld")
        self.check()

    def check_step(self, ns: str) -> None:
        """Is called before a graph or a subgraph saves its next checkpoint.

        A graph that continues must run a node that has asked. But a node may find that it need not ask again, or call
        the subgraph that has asked. That is no failure: the node's effects would be repeated in a new turn.
        """
        if ns in self._askers.values() and not self.failure:
            self.failure = refuse_change("a node that has asked a question")
        self.check()

    def check(self) -> None:
        """Raises the run's failure, if it has one."""
        if self.failure:
            raise self.failure

    def on_chain_start(
        self, serialized: Any, inputs: Any, *, run_id: UUID, metadata: dict[str, Any] | None = None, **options: Any
    ) -> None:
        metadata = metadata or {}
        task = metadata.get("langgraph_checkpoint_ns", "").rpartition(":")[2]
        if (resumed := self._askers.get(task)) is not None:
            self._askers = {other: ns for other, ns in self._askers.items() if ns != resumed}
        if task and options.get("name") == metadata.get("langgraph_node"):
            self._nodes[run_id] = _Node(task, _find_runner())

    def on_chain_end(self, outputs: Any, *, run_id: UUID, **options: Any) -> None:
        if node := self._nodes.pop(run_id, None):
            self.counters[node.task] = _find_counters(outputs)

    def on_chain_error(self, error: BaseException, *, run_id: UUID, **options: Any) -> None:
        node = self._nodes.pop(run_id, None)
        # LangGraph 1.1 takes a node that raises CancelledError by itself for one that has ended.
        if isinstance(error, asyncio.CancelledError) and node and node.runner and not node.runner.cancelling():
            self.failure = PermanentError("a node has raised CancelledError, although its run was not cancelled")
            self.failure.__cause__ = error


#: LangChain adds this handler to all that runs in the context.
current: ContextVar[Watcher | None] = ContextVar("baton.langgraph.watcher", default=None)
register_configure_hook(current, inheritable=True)


def _find_runner() -> "asyncio.Task[Any] | None":
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


def _find_counters(output: Any) -> dict[str, Any]:
    """Returns the numbers and the dicts of numbers among a node's updates.

    Other values do not count, because a graph may keep them out of its checkpoints for being secret or large.
    """
    if isinstance(output, Command):
        return _find_counters(output.update)
    if isinstance(output, (list, tuple)):
        return {key: value for one in output if isinstance(one, Command) for key, value in _find_counters(one).items()}
    if not isinstance(output, dict):
        return {}
    return {key: value for key, value in output.items() if type(key) is str and _is_counter(value)}


def _is_counter(value: Any) -> bool:
    if type(value) is dict:
        return all(type(key) is str and _is_number(count) for key, count in value.items())
    return _is_number(value)


def _is_number(value: Any) -> bool:
    """Leaves out what JSON may not carry exactly: huge integers, the infinities and NaN."""
    return type(value) in (int, float) and abs(value) < 1 << 53
