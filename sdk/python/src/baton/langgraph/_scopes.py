"""The calls within a node, and which of them repeat a call that has failed.

Equal calls, and the positions of calls, are told apart by counting. A retry draws the numbers of the run that it repeats,
as a node does after a crash.
"""

import asyncio
import threading
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Any
from uuid import UUID

from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.runnables import RunnableConfig
from langchain_core.runnables.config import var_child_runnable_config
from langgraph.errors import GraphBubbleUp

from baton import PermanentError

from ._calls import Call, Calls
from ._fingerprint import Opaque, fingerprint

#: The key of the NodeRun in a node's config, and of its number in the metadata.
NODE_RUN = "__baton_node_run"
# Runnable.with_retry tags each attempt but the first.
_RETRY_TAG = "retry:attempt:"


class Scope:
    """One run of a node, or of something within it."""

    def __init__(self, parent: "Scope | None", name: str | None = None) -> None:
        self.parent = parent
        self.name = name
        #: The call of a subgraph or a task that ends with it.
        self.performs: Call | None = None
        #: Identifies the call of a tool to which it belongs within its node, if any, or says why nothing does.
        self.call: str | Opaque | None = parent.call if parent else None
        self._repeats = False
        self._is_replaced = False
        #: The numbers that it has drawn, and those of an earlier run that it has yet to draw, by what they count.
        self._drawn: dict[str, list[int]] = defaultdict(list)
        self._spare: dict[str, list[int]] = defaultdict(list)

    @property
    def node(self) -> "NodeRun":
        return next(scope for scope in self._lineage() if isinstance(scope, NodeRun))

    @property
    def is_retry(self) -> bool:
        return any(scope._repeats for scope in self._lineage())

    @property
    def is_replaced(self) -> bool:
        """A retry has begun. What the failed run has started in parallel may still be running."""
        return any(scope._is_replaced for scope in self._lineage())

    def check_not_replaced(self) -> None:
        if self.is_replaced:
            raise PermanentError("this run has been replaced by its retry")

    def replace(self, failed: "Scope") -> None:
        """Makes this run the retry of another."""
        failed._is_replaced = True
        self._repeats = True
        for kind in {*failed._drawn, *failed._spare}:
            self._spare[kind] = failed._drawn[kind] + failed._spare[kind]

    def draw(self, kind: str) -> int:
        number = self._spare[kind].pop(0) if self._spare[kind] else self._draw_new(kind)
        self._drawn[kind].append(number)
        return number

    def _draw_new(self, kind: str) -> int:
        assert self.parent
        return self.parent.draw(kind)

    def _lineage(self) -> Iterator["Scope"]:
        scope: Scope | None = self
        while scope:
            yield scope
            scope = scope.parent


class ToolRun(Scope):
    """One run of a tool."""

    def __init__(self, parent: Scope) -> None:
        super().__init__(parent)
        #: None while it runs.
        self.has_succeeded: bool | None = None
        self._task = _current_task()

    def has_failed(self) -> bool:
        if self.has_succeeded is None:  # LangChain does not report a cancellation, as by a timeout
            return self._task is not None and (self._task.done() or self._task is _current_task())
        return not self.has_succeeded


class NodeRun(Scope):
    """One run of a node or of a task of the functional API. It counts from 0."""

    def __init__(
        self,
        parent: Scope | None,
        scopes: "Scopes",
        place: str,
        within: Call | None,
        calls: Calls,
        family: dict[str, Calls],
    ) -> None:
        super().__init__(parent)
        self.call = None
        self.performs = within if within and within.kind == "task" else None
        self.scopes = scopes
        #: Identifies the node. Unlike its namespace, it stays the same when a retry runs its subgraph or task anew.
        self.place = place
        #: The call of its subgraph, or of the task that it is.
        self.within = within
        #: The calls of each node below one node of the outermost graph, by namespace.
        self.family = family
        self._calls = calls
        #: By the fingerprint of their tool and arguments.
        self.tools: dict[str, list[ToolRun]] = defaultdict(list)
        self._counts: Counter[str] = Counter()

    def replace(self, failed: Scope) -> None:
        super().replace(failed)
        self._spare.clear()

    def find(self, id: UUID | None) -> Scope:
        """Returns one of LangChain's runs within this node or an earlier run of it, or else the node."""
        scope = self.scopes.runs.get(id)
        return scope if scope and scope.node._calls is self._calls else self

    def add(self, call: Call) -> None:
        with self.scopes.lock:
            self._calls.add(call)

    def _draw_new(self, kind: str) -> int:
        self._counts[kind] += 1
        return self._counts[kind] - 1


class Scopes(BaseCallbackHandler):
    """Follows the runs of LangChain in one attempt of a task."""

    run_inline = True

    def __init__(self) -> None:
        #: By LangChain's id of the run.
        self.runs: dict[UUID | None, Scope] = {}
        self.lock = threading.Lock()

    def on_chain_start(
        self,
        serialized: Any,
        inputs: Any,
        *,
        run_id: UUID,
        parent_run_id: UUID | None = None,
        tags: list[str] | None = None,
        **options: Any,
    ) -> None:
        with self.lock:
            if run_id not in self.runs and (parent := self._find_parent(parent_run_id, tags)):
                self.runs[run_id] = Scope(parent, options.get("name"))

    def on_chain_end(self, outputs: Any, *, run_id: UUID, **options: Any) -> None:
        if (scope := self.runs.get(run_id)) and scope.performs:
            scope.performs.has_finished = True

    def on_tool_start(
        self,
        serialized: dict[str, Any],
        input_str: str,
        *,
        run_id: UUID,
        parent_run_id: UUID | None = None,
        tags: list[str] | None = None,
        inputs: dict[str, Any] | None = None,
        **options: Any,
    ) -> None:
        with self.lock:
            parent = self._find_parent(parent_run_id, tags)
            if not parent:
                return
            run = self.runs[run_id] = ToolRun(parent)
            if isinstance(parent.call, Opaque):
                return
            try:
                signature = fingerprint([parent.call, serialized.get("name"), input_str if inputs is None else inputs])
            except Opaque as error:
                run.call = error
                return
            kind = fingerprint([signature, options.get("tool_call_id")])
            equal = parent.node.tools[kind]  # equal calls can stand for each other, so their order does not matter
            if failed := next((one for one in equal if one.has_failed() and not one.is_replaced), None):
                run.replace(failed)
                run.call = failed.call
            else:
                name = (
                    signature if parent.node.within else kind
                )  # if a retry runs a subgraph anew, its model makes new ids
                run.call = f"{name}.{parent.draw(name)}"
            equal.append(run)

    def on_tool_end(self, output: Any, *, run_id: UUID, **options: Any) -> None:
        self._end_tool(run_id, getattr(output, "status", None) != "error")

    def on_tool_error(self, error: BaseException, *, run_id: UUID, **options: Any) -> None:
        self._end_tool(run_id, isinstance(error, GraphBubbleUp))

    def _end_tool(self, id: UUID, has_succeeded: bool) -> None:
        if isinstance(run := self.runs.get(id), ToolRun):
            run.has_succeeded = has_succeeded

    def _find_parent(self, id: UUID | None, tags: list[str] | None) -> Scope | None:
        parent = self.runs.get(id)
        if not parent:  # the caller has passed callbacks of its own
            return find_scope()
        if type(parent) is Scope and any(tag.startswith(_RETRY_TAG) for tag in tags or ()):
            self.runs[id] = Scope(parent.parent)
            self.runs[id].replace(parent)
        return self.runs[id]


def find_scope(config: RunnableConfig | None = None) -> Scope | None:
    """Returns the run to which a config belongs, by default that of the present context."""
    config = config or var_child_runnable_config.get() or {}
    node: NodeRun | None = config.get("configurable", {}).get(NODE_RUN)
    if not node:
        return None
    scope = node.scopes.runs.get(getattr(config.get("callbacks"), "parent_run_id", None))
    return scope if scope and scope.node is node else node


def _current_task() -> "asyncio.Task[Any] | None":
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None
