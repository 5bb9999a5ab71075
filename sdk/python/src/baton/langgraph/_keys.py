"""Idempotency keys for the effects of nodes and tools."""

import asyncio
from collections.abc import Coroutine
from contextvars import ContextVar
from typing import Any

from langchain_core.runnables import RunnableConfig
from langchain_core.tracers.context import register_configure_hook
from langgraph.config import get_config

from baton import PermanentError, Task

from . import _loops, _nodes
from ._commits import Commits
from ._fingerprint import Opaque, fingerprint
from ._scopes import Scopes, find_scope


class Keys(Scopes):
    """Makes the keys in one attempt of a task.

    LangGraph derives a node's namespace from the id of a checkpoint, so it is the same in each run once that is saved.
    Within a subgraph or a task, the call takes the place of the namespace, which is new if a retry runs the call anew.
    The tools of one node share the namespace, and a provider may give them one id.
    """

    def __init__(self, task: Task[Any]) -> None:
        super().__init__()
        self.task = task
        self.loop = asyncio.get_running_loop()

    async def make(self, config: RunnableConfig) -> str:
        selected = config["configurable"]
        checkpoints = selected.get("checkpoint_map", {})
        commits: Any = getattr(selected.get("__pregel_checkpointer"), "_commits", None)
        ids = set(checkpoints.values())  # a task of the functional API repeats its graph's id under another namespace
        is_saving = isinstance(commits, Commits) and selected.get("__pregel_durability") != "exit"
        if not is_saving or ids != {id for ns, id in checkpoints.items() if ns in commits.namespaces}:
            raise PermanentError(
                'a key needs a saved checkpoint: use the BatonSaver, and neither checkpointer=False nor durability="exit"'
            )
        await commits.wait_until_saved(ids)
        scope = find_scope(config)
        if not scope:
            raise PermanentError(
                "Baton does not know this node: create the BatonSaver before the graph runs, and use a tested version of LangGraph"
            )
        if isinstance(scope.call, Opaque):
            raise PermanentError(
                f"a key stands for the arguments of its tool, and {scope.call} cannot be compared between runs:"
                " pass plain data, dataclasses or Pydantic models, or annotate the argument with InjectedToolArg"
            )
        scope.check_not_replaced()
        within = scope.node.within
        if within and within.opaque:
            raise PermanentError(
                f"a key stands for the arguments of its task, and {within.opaque} cannot be compared between runs:"
                " pass plain data, dataclasses or Pydantic models"
            )
        if within and within.is_ambiguous and not scope.call:
            raise PermanentError(
                f"a retry has called another {within.kind} with the same names and input, which may or may not have the same effect:"
                " create it once, outside the node, and give different ones different names"
            )
        state = (
            next((within.states[id] for id in ids if id in within.states), None) if within and not scope.call else None
        )
        return fingerprint([self.task.session, scope.node.place, state, scope.call])


#: LangChain adds this handler to all that runs within the task.
current: ContextVar[Keys | None] = ContextVar("baton.langgraph.keys", default=None)
register_configure_hook(current, inheritable=True)
_nodes.install(current.get)
_loops.install(current.get)


def follow(task: Task[Any]) -> None:
    """Gives keys to the graphs that run in the present context from now on."""
    keys = current.get()
    if keys is None or keys.task is not task:
        current.set(Keys(task))


def idempotency_key() -> Coroutine[Any, Any, str]:
    """Returns a key for the running call of a tool, or else for the running node.

    The key is unique in the cluster, and the same whenever that call or node runs again.
    """
    return _current_keys().make(get_config())


def idempotency_key_blocking() -> str:
    """Is idempotency_key for a tool or a node that is not async."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return asyncio.run_coroutine_threadsafe(idempotency_key(), _current_keys().loop).result()
    raise RuntimeError("this would block the event loop: use `await idempotency_key()`")


def _current_keys() -> Keys:
    keys = current.get()
    if keys is None:
        raise PermanentError("only a graph in a task has idempotency keys: run it with an Agent or a BatonSaver")
    return keys
