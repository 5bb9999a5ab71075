"""The removal of a thread's older checkpoints, and of all that only they need."""

import secrets
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Any

from langgraph.checkpoint.serde.base import SerializerProtocol

from baton import AppError, Map

from . import _store as store
from ._blobs import Loader, split_piece, string_prefix
from ._store import Blob, Claim, Record, Removal, digest

_KEYS_PER_COMMIT = 1000


def refuse_deltas() -> AppError:
    return AppError(
        "delta_channels",
        "a thread with delta channels cannot be pruned, because their values are in its older checkpoints:"
        " use plain channels, or delete the thread",
        permanent=True,
    )


async def prune(
    loader: Loader, serde: SerializerProtocol, thread: str, keep: int, own_run: Callable[[int], str]
) -> None:
    """Keeps the latest checkpoints. `own_run` returns the key of a run of the present task. A crash leaves all that is kept intact."""
    source = loader.source
    prefix = digest(thread) + "/"
    writer = await store.find_writer(source, thread)
    claim = Claim(thread=thread, token=f"{store.PRUNER}{secrets.token_hex(8)}/{store.turn_of(writer)}", expected=writer)
    # An answer may be saved meanwhile. Its pieces are safe because they are listed before its entry.
    previous = {
        key: "" if "/string/" in key else split_piece(piece)[0]
        async for key, piece in store.scan(source, store.pieces, prefix)
    }
    entries = {key: entry async for key, entry in store.scan(source, store.entries, prefix)}
    records = {key: record async for key, record in store.scan(source, store.checkpoints, prefix)}
    bodies = {key: await loader.decode(serde, thread, record.body) for key, record in records.items()}
    if any("counters_since_delta_snapshot" in metadata for _, metadata in bodies.values()):
        raise refuse_deltas()

    kept = _select(records, {key: metadata.get("parents", {}).get("") for key, (_, metadata) in bodies.items()}, keep)
    needed = {store.writer_key(thread), store.agent_key(thread), store.input_key(thread)}
    for key, record in kept.items():
        needed |= {record.run, store.id_key(thread, record.ns, record.id)}
        needed |= {
            store.value_key(thread, record.ns, *version) for version in bodies[key][0]["channel_versions"].items()
        }
    # A task that has not ended must not take its input again.
    runs = {key: entry for key, entry in entries.items() if key.startswith(prefix + "run/")}
    ids = {record.id for record in kept.values()}
    needed |= {key for key, run in runs.items() if run["base"] in ids} | {
        own_run(number + 1) for number in range(len(runs))
    }
    writes = {store.writes_prefix(thread, record.ns, record.id) for record in kept.values()}
    needed |= {key for key in entries if "/".join(key.split("/")[:4]) + "/" in writes}

    blobs = [
        Blob(**entry)
        for key, entry in entries.items()
        if key in needed and key.startswith((prefix + "value/", prefix + "write/"))
    ]
    used = _find_pieces(thread, [*blobs, *(record.body for record in kept.values())], previous)
    removals: list[tuple[Map[Any], Iterable[str]]] = [
        (store.checkpoints, records.keys() - kept.keys()),
        (store.entries, entries.keys() - needed),
        (store.pieces, previous.keys() - used),
    ]
    doomed = [(collection.name, key) for collection, keys in removals for key in sorted(keys, reverse=True)]
    for start in range(0, len(doomed), _KEYS_PER_COMMIT):
        removal = Removal(claim=claim, keys={})
        for name, key in doomed[start : start + _KEYS_PER_COMMIT]:
            removal.keys.setdefault(name, []).append(key)
        await store.remove(source, removal)
        claim = claim.model_copy(update={"expected": claim.token})


def _select(records: dict[str, Record], roots: dict[str, str | None], keep: int) -> dict[str, Record]:
    """Returns the latest records of each namespace. A subgraph's records go with the checkpoint that has called it."""
    counts: Counter[str] = Counter()
    latest = {}
    for key, record in records.items():
        counts[record.ns] += 1
        if counts[record.ns] <= keep:
            latest[key] = record
    outermost = {record.id for record in latest.values() if not record.ns}
    return {key: record for key, record in latest.items() if not roots[key] or roots[key] in outermost}


def _find_pieces(thread: str, blobs: list[Blob], previous: dict[str, str]) -> set[str]:
    strings = {string_prefix(thread, hash) for blob in blobs for _, hash, _ in blob.strings}
    used = {key for key in previous if key.rpartition("/")[0] + "/" in strings}
    for blob in blobs:
        key = blob.last or ""
        while key in previous and key not in used:
            used.add(key)
            key = f"{key.rpartition('/')[0]}/{previous[key]}"
    return used
