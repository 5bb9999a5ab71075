"""The delta channels of LangGraph 1.2, whose values are the writes of earlier checkpoints."""

from collections.abc import Sequence
from contextlib import aclosing
from typing import Any

from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.pregel import Pregel

from . import _store as store
from ._blobs import Loader
from ._store import RESULT, Blob, Record, Writes, digest


def has_deltas(graph: Pregel[Any, Any, Any, Any]) -> bool:
    graphs = [graph, *(inner for _, inner in graph.get_subgraphs(recurse=True))]
    channels = [channel for one in graphs for channel in getattr(one, "channels", {}).values()]
    return any(cls.__name__ == "DeltaChannel" for channel in channels for cls in type(channel).__mro__)


async def read_history(
    loader: Loader, serde: SerializerProtocol, target: Record | None, channels: Sequence[str]
) -> dict[str, Any]:
    """Returns the writes of each channel since its last whole value, and that value. It reads pages, not single checkpoints."""
    history: dict[str, Any] = {channel: {"writes": []} for channel in channels}
    ancestors = await _find_ancestors(loader, target, set(channels)) if target else []
    results = await _find_results(loader, ancestors) if ancestors else {}
    waiting = set(channels)
    for record in ancestors:
        step = [
            (task, channel, value)
            for _, task, writes in sorted(results.get(record.id, []), key=lambda result: result[:2])
            for channel, value in await loader.decode(serde, record.thread, writes)
        ]
        for channel in waiting:
            history[channel]["writes"][:0] = [write for write in step if write[1] == channel]
        for channel in waiting.intersection(record.channels):
            checkpoint, _ = await loader.decode(serde, record.thread, record.body)
            entry = await store.entries.get(
                loader.source,
                store.value_key(record.thread, record.ns, channel, checkpoint["channel_versions"].get(channel)),
            )
            if entry:
                history[channel]["seed"] = await loader.decode(serde, record.thread, Blob(**entry))
                waiting.remove(channel)
    return history


async def _find_ancestors(loader: Loader, target: Record, channels: set[str]) -> list[Record]:
    """Returns the parent, its parent and so on, until each channel has had a value."""
    ancestors = []
    parent = target.parent
    prefix = f"{digest(target.thread)}/{digest(target.ns)}/"
    commit = await store.find_commit(loader.source, target.thread, target.id)
    async with aclosing(
        store.scan(loader.source, store.checkpoints, prefix, prefix + store.rank(commit or 0), limit=64)
    ) as records:
        async for _, record in records:
            if not (parent and channels):
                break
            if record.id == parent:
                ancestors.append(record)
                parent = record.parent
                channels = channels.difference(record.channels)
    return ancestors


async def _find_results(loader: Loader, records: list[Record]) -> dict[str, list[tuple[str, str, Writes]]]:
    """Returns the path, the task and the writes of each node that has ended, by checkpoint."""
    ids = sorted(record.id for record in records)
    prefix = f"{digest(records[0].thread)}/write/{digest(records[0].ns)}/"
    results: dict[str, list[tuple[str, str, Writes]]] = {}
    async with aclosing(store.scan(loader.source, store.entries, prefix, prefix + ids[0])) as entries:
        async for key, entry in entries:
            id, task, slot = key.removeprefix(prefix).split("/")
            if id > ids[-1]:
                break
            if slot == RESULT:
                writes = Writes(**entry)
                results.setdefault(id, []).append((writes.path, task, writes))
    return results
