"""Idempotency keys for the effects of nodes and tools."""

import asyncio
import hashlib
import itertools
import json
import threading
from collections.abc import Coroutine
from contextvars import ContextVar
from typing import Any
from uuid import UUID

from langchain_core.callbacks import BaseCallbackHandler
from langchain_core.runnables import RunnableConfig
from langchain_core.tracers.context import register_configure_hook
from langgraph.config import get_config

from baton import PermanentError, Task

from ._commits import Commits


class Keys(BaseCallbackHandler):
    """Follows the calls of tools in one attempt of a task, and tells them apart.

    LangGraph derives a node's namespace from the id of a checkpoint, so it is the same in each run once that is saved.
    But the tools of one node share the namespace, and a provider may give them one id.
    """

    run_inline = True

    def __init__(self, task: Task[Any]) -> None:
        self.task = task
        self.loop = asyncio.get_running_loop()
        #: What identifies a call within its node, by LangChain's id for the run of the tool or of something within it.
        self._calls: dict[UUID | None, tuple[str, int]] = {}
        #: The calls that are running or have succeeded, each with the run that has made it.
        self._taken: set[tuple[UUID | None, str, int]] = set()
        self._lock = threading.Lock()

    def on_tool_start(self, serialized: dict[str, Any], input_str: str, *, run_id: UUID, parent_run_id: UUID | None = None,
                      inputs: dict[str, Any] | None = None, **options: Any) -> None:
        call = _hash([self._calls.get(parent_run_id), serialized.get("name"), options.get("tool_call_id"), input_str if inputs is None else inputs])
        with self._lock:  # equal calls can stand for each other, so their order does not matter
            number = next(n for n in itertools.count() if (parent_run_id, call, n) not in self._taken)
            self._taken.add((parent_run_id, call, number))
            self._calls[run_id] = call, number

    def on_tool_error(self, error: BaseException, *, run_id: UUID, parent_run_id: UUID | None = None, **options: Any) -> None:
        if run_id in self._calls:  # a retry of the call gets the same number
            self._taken.discard((parent_run_id, *self._calls[run_id]))

    def on_chain_start(self, serialized: Any, inputs: Any, *, run_id: UUID, parent_run_id: UUID | None = None, **options: Any) -> None:
        if parent_run_id in self._calls:
            self._calls[run_id] = self._calls[parent_run_id]

    async def make(self, config: RunnableConfig) -> str:
        selected = config["configurable"]
        checkpoints = selected.get("checkpoint_map", {})
        commits: Any = getattr(selected.get("__pregel_checkpointer"), "_commits", None)
        ids = set(checkpoints.values())  # a task of the functional API repeats its graph's id under another namespace
        is_saving = isinstance(commits, Commits) and selected.get("__pregel_durability") != "exit"
        if not is_saving or ids != {id for ns, id in checkpoints.items() if ns in commits.namespaces}:
            raise PermanentError('a key needs a saved checkpoint: use the BatonSaver, and neither checkpointer=False nor durability="exit"')
        await commits.wait_until_saved(ids)
        call = self._calls.get(getattr(config.get("callbacks"), "parent_run_id", None))
        return _hash([self.task.session, selected["checkpoint_ns"], call])


#: LangChain adds this handler to all that runs within the task.
current: ContextVar[Keys | None] = ContextVar("baton.langgraph.keys", default=None)
register_configure_hook(current, inheritable=True)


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


def _hash(parts: list[Any]) -> str:
    text = json.dumps(parts, default=lambda value: type(value).__name__)  # the repr of an object may differ between processes
    return hashlib.sha256(text.encode()).hexdigest()[:32]
