"""Changes to the state of a thread from outside its graph."""

import operator
from typing import Any

from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import CheckpointTuple
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.constants import END
from langgraph.pregel import NodeBuilder

from ._messages import Graph
from ._saver import BatonSaver
from ._serializer import CheckedSerializer

_EDITOR = "baton.edit"


class _Draft(InMemorySaver):
    """Holds a copy of a checkpoint, so that an update that fails changes nothing."""

    def __init__(self, saver: BatonSaver) -> None:
        super().__init__(serde=CheckedSerializer(saver.serde))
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


async def edit(saver: BatonSaver, graph: Graph, config: RunnableConfig, update: dict[str, Any]) -> None:
    """Ends the unfinished run and applies an update, with one checkpoint."""
    base = await saver.aget_tuple(config)
    draft = _Draft(saver)
    if base:
        draft.add(base)
    # As a node of the graph, the update would run that node's edges, which may fail or schedule other nodes.
    editor = NodeBuilder().write_to(**{key: operator.itemgetter(key) for key in update}).build()
    graph = graph.copy({"checkpointer": draft, "nodes": {**graph.nodes, _EDITOR: editor}})
    # This applies the results of the nodes that have finished.
    ended = await graph.aupdate_state(base.config if base else config, None, END)
    after = draft.get_tuple(await graph.aupdate_state(ended, update, _EDITOR))
    assert after
    old = base.checkpoint["channel_versions"] if base else {}
    versions = {
        channel: version
        for channel, version in after.checkpoint["channel_versions"].items()
        if old.get(channel) != version
    }
    await saver.aput(base.config if base else config, after.checkpoint, after.metadata, versions)
