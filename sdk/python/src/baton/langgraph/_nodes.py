"""Each run of a node, also those of its RetryPolicy.

LangGraph has no hook that gets the config of such a run. So `install` wraps the two functions with which it runs a node.
The wrappers change nothing outside a task that has a BatonSaver.
"""

import asyncio
import dataclasses
import functools
import itertools
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from typing import Any
from uuid import uuid4

from langchain_core.runnables import RunnableConfig
from langgraph.pregel import _runner
from langgraph.types import PregelExecutableTask

from ._scopes import NODE_RUN, NodeRun, Scopes, find_scope

_SCRATCHPAD = "__pregel_scratchpad"
_REPLAY = "__pregel_replay_state"
_numbers = itertools.count()


class _Node:
    """Takes the place of the runnable of a node."""

    def __init__(self, task: PregelExecutableTask, scopes: Scopes) -> None:
        self._runnable = task.proc
        self._scopes = scopes
        self._scratchpad = task.config["configurable"][_SCRATCHPAD]
        self._caller = scopes.runs.get(getattr(task.config.get("callbacks"), "parent_run_id", None)) or find_scope(task.config)
        self._run: NodeRun | None = None
        if self._caller:  # LangGraph forgets the answers of a task that fails before it has taken them
            answers = self._caller.node.answers
            self._scratchpad.resume[:] = answers[task.id] = max(self._scratchpad.resume, answers.get(task.id, []), key=len)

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
        run = self._scopes.runs[id] = NodeRun(self._caller, self._scopes)
        if self._run:
            with self._scopes.lock:
                run.replace(self._run)
        self._run = run
        object.__setattr__(self._scratchpad, "call_counter", functools.partial(run.count, "task"))  # LangGraph reads this one from the original
        scratchpad = dataclasses.replace(self._scratchpad, interrupt_counter=functools.partial(run.count, "question"),
                                         subgraph_counter=functools.partial(run.count, "subgraph"))
        selected = {**config["configurable"], NODE_RUN: run, _SCRATCHPAD: scratchpad}
        if selected.get(_REPLAY) is not None and not isinstance(selected[_REPLAY], _Replay):
            selected[_REPLAY] = _Replay(selected[_REPLAY])
        return {**config, "run_id": id, "configurable": selected, "metadata": {**config.get("metadata", {}), NODE_RUN: next(_numbers)}}


class _Replay:
    """LangGraph's state of a fork, which makes each call of a subgraph begin anew. It is false in a retry, which must continue."""

    def __init__(self, state: Any) -> None:
        self._state = state

    def __bool__(self) -> bool:
        scope = find_scope()
        return not (scope and scope.is_retry)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._state, name)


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
        if scopes := find_scopes():
            object.__setattr__(task, "proc", _Node(task, scopes))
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
