"""Each run of a node, also those of its RetryPolicy.

LangGraph has no hook that gets the config of such a run. So `install` wraps the two functions with which it runs a node.
The wrappers change nothing outside a task that has a BatonSaver.
"""

import asyncio
import dataclasses
import itertools
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from typing import Any
from uuid import uuid4

from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.serde.types import RESUME
from langgraph.pregel import _runner
from langgraph.types import PregelExecutableTask

from ._calls import CALL, Call, Calls
from ._fingerprint import fingerprint, sketch
from ._scopes import NODE_RUN, NodeRun, Scopes, find_scope

SCRATCHPAD = "__pregel_scratchpad"
REPLAY = "__pregel_replay_state"
#: The key of LangGraph's loop in the config of its nodes.
LOOP = "__pregel_baton_loop"
_numbers = itertools.count()


class Node:
    """Takes the place of the runnable of a node."""

    def __init__(self, task: PregelExecutableTask, scopes: Scopes) -> None:
        selected = task.config["configurable"]
        ns = selected["checkpoint_ns"]
        self.run: NodeRun | None = None
        self._runnable = task.proc
        self._scopes = scopes
        self._scratchpad = selected[SCRATCHPAD]
        self._caller = scopes.runs.get(getattr(task.config.get("callbacks"), "parent_run_id", None)) or find_scope(
            task.config
        )
        self._within: Call | None = selected.get(CALL)
        self._place: str = ns
        if self._within:
            self._place = fingerprint(
                [
                    self._within.origin,
                    [self._scratchpad.step, task.name, task.path] if self._within.kind == "subgraph" else None,
                ]
            )
        self._family = self._caller.node.family if self._caller else {}
        self._calls = self._family.setdefault(ns, Calls(ns))
        self._calls.attach(selected[LOOP])
        # LangGraph forgets the answers of a task that fails before it has taken them.
        self._scratchpad.resume[:] = max(self._scratchpad.resume, self._calls.answers, key=len)
        self._calls.answers = self._scratchpad.resume

    def invoke(self, input: Any, config: RunnableConfig) -> Any:
        return self._runnable.invoke(input, self._begin(config))

    async def ainvoke(self, input: Any, config: RunnableConfig) -> Any:
        with _failing_if_cancelled():
            return await self._runnable.ainvoke(input, self._begin(config))

    async def astream(self, input: Any, config: RunnableConfig) -> AsyncIterator[Any]:
        with _failing_if_cancelled():
            async for item in self._runnable.astream(input, self._begin(config)):
                yield item

    def _begin(self, config: RunnableConfig) -> RunnableConfig:
        id = uuid4()
        run = self._scopes.runs[id] = NodeRun(
            self._caller, self._scopes, self._place, self._within, self._calls, self._family
        )
        if self.run:
            with self._scopes.lock:
                run.replace(self.run)
        self.run = run

        def number_question() -> int:
            value = sys._getframe(1).f_locals[
                "value"
            ]  # interrupt() calls this, and passes its argument to nothing before it returns an answer
            scope = find_scope()
            call = Call("question", scope if scope and scope.node is run else run, sketch(value))
            run.add(call)
            if (
                0 < len(self._scratchpad.resume) <= call.number
            ):  # the question is saved with the number of answers before it
                config["configurable"]["__pregel_send"]([(RESUME, self._scratchpad.resume)])
            return call.number

        scratchpad = dataclasses.replace(self._scratchpad, interrupt_counter=number_question)
        selected = {**config["configurable"], NODE_RUN: run, SCRATCHPAD: scratchpad, CALL: None}
        if isinstance(selected.get(REPLAY), SuspendedReplay):
            selected[REPLAY] = selected[REPLAY].state
        return {
            **config,
            "run_id": id,
            "configurable": selected,
            "metadata": {**config.get("metadata", {}), NODE_RUN: next(_numbers)},
        }


@dataclasses.dataclass
class SuspendedReplay:
    """Hides LangGraph's state of a fork from a subgraph that continues, which it would make begin anew. The subgraph's nodes get it back."""

    state: Any

    def __bool__(self) -> bool:
        return False


@contextmanager
def _failing_if_cancelled() -> Iterator[None]:
    """LangGraph 1.1 takes a node that raises CancelledError by itself for one that has ended."""
    try:
        yield
    except asyncio.CancelledError as error:
        task = asyncio.current_task()
        if task and task.cancelling():
            raise
        raise RuntimeError("a node has raised CancelledError, although its run was not cancelled") from error


def install(find_scopes: Callable[[], Scopes | None]) -> None:
    """Follows the nodes that begin while `find_scopes` returns something."""

    def prepare(task: PregelExecutableTask) -> PregelExecutableTask:
        if (scopes := find_scopes()) and LOOP in task.config["configurable"]:
            object.__setattr__(task, "proc", Node(task, scopes))
        return task

    runner: Any = _runner
    run = runner.run_with_retry
    arun = runner.arun_with_retry

    def run_with_retry(task: PregelExecutableTask, *arguments: Any, **options: Any) -> Any:
        return run(prepare(task), *arguments, **options)

    async def arun_with_retry(task: PregelExecutableTask, *arguments: Any, **options: Any) -> Any:
        return await arun(prepare(task), *arguments, **options)

    runner.run_with_retry = run_with_retry
    runner.arun_with_retry = arun_with_retry
