"""Changes to the state of a thread from outside its graph."""

import operator
from typing import Any

from langchain_core.messages import BaseMessage
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import CheckpointTuple
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.constants import END
from langgraph.pregel import NodeBuilder

from baton import Reader

from . import _store as store
from ._messages import Graph
from ._saver import BatonSaver

_EDITOR = "baton.edit"


class _Draft(InMemorySaver):
    """Holds a copy of a checkpoint, so that an update that fails changes nothing."""

    def __init__(self, saver: BatonSaver) -> None:
        super().__init__(serde=saver.serde)
        self._saver = saver

    def get_next_version(self, current: str | None, channel: None) -> str:
        return self._saver.get_next_version(current, channel)

    def add(self, saved: CheckpointTuple) -> None:
        self.put(saved.config, saved.checkpoint, saved.metadata, saved.checkpoint["channel_versions"])
        for task in dict.fromkeys(task for task, _, _ in saved.pending_writes or ()):
            self.put_writes(
                saved.config,
                [(channel, value) for one, channel, value in saved.pending_writes or () if one == task],
                task,
            )


async def edit(source: Reader, saver: BatonSaver, graph: Graph, config: RunnableConfig, update: dict[str, Any]) -> None:
    """Ends the unfinished run and applies an update, with one checkpoint."""
    base = await saver.aget_tuple(config)
    draft = _Draft(saver)
    if base:
        draft.add(base)
    # As a node of the graph, the update would run that node's edges, which may fail or schedule other nodes.
    editor = NodeBuilder().write_to(**{key: operator.itemgetter(key) for key in update}).build()
    graph = graph.copy({"checkpointer": draft, "nodes": {**graph.nodes, _EDITOR: editor}})
    ended = await graph.aupdate_state(
        base.config if base else config, None, END
    )  # applies the results of the nodes that have finished
    before = draft.get_tuple(ended)
    after = draft.get_tuple(await graph.aupdate_state(ended, update, _EDITOR))
    assert before and after
    kept = _index_messages(after)
    if changes := {id: kept.get(id) for id, message in _index_messages(before).items() if kept.get(id) != message}:
        await _edit_subgraphs(
            source, saver, store.place(config)[0], changes
        )  # first, because a later attempt skips an edit that is saved
    old = base.checkpoint["channel_versions"] if base else {}
    versions = {
        channel: version
        for channel, version in after.checkpoint["channel_versions"].items()
        if old.get(channel) != version
    }
    await saver.aput(base.config if base else config, after.checkpoint, after.metadata, versions)


async def _edit_subgraphs(
    source: Reader, saver: BatonSaver, thread: str, changes: dict[str, BaseMessage | None]
) -> None:
    """Replaces or removes messages in the subgraphs with checkpointer=True, which would bring them back."""
    namespaces = {record.ns async for _, record in store.scan(source, store.checkpoints, store.digest(thread) + "/")}
    for ns in sorted(ns for ns in namespaces if ns and ":" not in ns):
        saved = await saver.aget_tuple({"configurable": {"thread_id": thread, "checkpoint_ns": ns}})
        assert saved
        values = saved.checkpoint["channel_values"]
        changed = {
            channel: new for channel, value in values.items() if (new := _replace_messages(value, changes)) != value
        }
        await saver.copy_checkpoint(saved, changed)  # without the pending writes, which may have the messages too


def _index_messages(saved: CheckpointTuple) -> dict[str, BaseMessage]:
    items = [
        item
        for value in saved.checkpoint["channel_values"].values()
        for item in (value if isinstance(value, list) else [value])
    ]
    return {item.id: item for item in items if isinstance(item, BaseMessage) and item.id}


def _replace_messages(value: Any, changes: dict[str, BaseMessage | None]) -> Any:
    if isinstance(value, BaseMessage):
        return changes.get(value.id or "", value)
    if type(value) is list:
        return [new for item in value if (new := _replace_messages(item, changes)) is not None or item is None]
    if type(value) is dict:
        return {key: _replace_messages(item, changes) for key, item in value.items()}
    return value
