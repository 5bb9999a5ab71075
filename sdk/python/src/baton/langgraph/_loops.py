"""The calls of subgraphs and of tasks, and the batches of `with_retry`.

No hook gets a callee with its input. So `install` wraps the methods with which LangGraph begins a graph and a task.
The wrappers change nothing outside a task that has a BatonSaver.
"""

import dataclasses
import functools
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from langchain_core.runnables.config import var_child_runnable_config
from langchain_core.runnables.retry import RunnableRetry
from langgraph.pregel._loop import PregelLoop

from ._calls import CALL, Call
from ._fingerprint import Opaque, fingerprint, sketch
from ._nodes import LOOP, REPLAY, SCRATCHPAD, Node, SuspendedReplay
from ._scopes import NODE_RUN, NodeRun, Scopes, find_scope


def _begin_subgraph(node: NodeRun, input: Any, options: dict[str, Any]) -> dict[str, Any]:
    """Returns the changes to the subgraph's config."""
    selected = options["config"]["configurable"]
    scope = node.find(getattr(options.get("manager"), "run_id", None))
    nodes = options["nodes"]
    names = {
        name: _name(getattr(one.bound, "func", None) or getattr(one.bound, "afunc", None))
        for name, one in nodes.items()
    }
    call = Call(
        "subgraph",
        scope,
        sketch([scope.name, names, input]),
        list(nodes.values()),
        is_stateful=":" not in selected["checkpoint_ns"],
    )
    node.add(call)
    if scope is not node:
        scope.performs = call
    changes = {CALL: call, SCRATCHPAD: dataclasses.replace(selected[SCRATCHPAD], subgraph_counter=lambda: call.number)}
    if call.continues and selected.get(REPLAY):
        changes[REPLAY] = SuspendedReplay(selected[REPLAY])
    return changes


def _begin_task(node: NodeRun, request: Any) -> Call:
    scope = node.find(getattr(request.callbacks, "parent_run_id", None))
    call = Call(
        "task",
        scope,
        sketch([_name(request.func), request.input]),
        request.func,
        opaque=node.within.opaque if node.within else None,
    )
    try:
        fingerprint(request.input)
    except Opaque as error:
        call.opaque = error
    scope.node.add(call)
    return call


def _name(function: Any) -> list[str]:
    return [getattr(function, "__name__", ""), getattr(function, "__qualname__", "")]


@contextmanager
def _keeping_parents() -> Iterator[None]:
    """In a batch, LangChain prefers the parent run of the context to that of each item. A retry could then not be told from a new call."""
    config = var_child_runnable_config.get()
    token = var_child_runnable_config.set({**config, "callbacks": None} if config and find_scope() else config)
    try:
        yield
    finally:
        var_child_runnable_config.reset(token)


def install(find_scopes: Callable[[], Scopes | None]) -> None:
    """Follows the graphs that begin while `find_scopes` returns something."""
    loops: Any = PregelLoop
    retries: Any = RunnableRetry
    plain_init = loops.__init__
    plain_push = loops.accept_push
    plain_batch = retries._batch
    plain_abatch = retries._abatch

    def init(loop: Any, input: Any, **options: Any) -> None:
        if find_scopes():
            selected = options["config"]["configurable"]
            node = selected.get(NODE_RUN) if selected.get(SCRATCHPAD) else None
            changes = _begin_subgraph(node, input, options) if node else {CALL: None}
            options["config"] = {**options["config"], "configurable": {**selected, **changes, LOOP: loop}}
        plain_init(loop, input, **options)

    def accept_push(loop: Any, task: Any, position: int, request: Any = None) -> Any:
        if not (request and isinstance(task.proc, Node) and task.proc.run):
            return plain_push(loop, task, position, request)
        call = _begin_task(task.proc.run, request)
        if pushed := plain_push(loop, task, call.number, request):
            pushed.config["configurable"][CALL] = call
            call.has_finished = bool(pushed.writes)
        return pushed

    @functools.wraps(plain_batch)
    def batch(*arguments: Any, **options: Any) -> Any:
        with _keeping_parents():
            return plain_batch(*arguments, **options)

    @functools.wraps(plain_abatch)
    async def abatch(*arguments: Any, **options: Any) -> Any:
        with _keeping_parents():
            return await plain_abatch(*arguments, **options)

    loops.__init__ = init
    loops.accept_push = accept_push
    retries._batch = batch
    retries._abatch = abatch
