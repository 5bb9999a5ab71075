"""The maps of a session that hold checkpoints, and the handlers that change them.

All keys begin with a hash of their thread, THREAD. NS is a hash of a namespace.

    checkpoints  THREAD/NS/RANK                   a Record; RANK falls with each commit
    entries      THREAD/id/ID/NS                  the number of that checkpoint's commit
                 THREAD/value/NS/HASH             the Blob of a channel in one version
                 THREAD/write/NS/ID/TASK/SLOT     the Blob of a node's pending writes
                 THREAD/run/KEY                   the progress of a task's run of the graph
    pieces       THREAD/CHAIN/END.TAG             a part of a large Blob; see _blobs
"""

import base64
import hashlib
from collections.abc import AsyncGenerator
from typing import Any, TypeVar

from pydantic import BaseModel

from baton import AppError, Map, Reader, SessionType, Task, Tx

T = TypeVar("T")

_WRITE, _DELETE = "langgraph.write", "langgraph.delete"
_COMMITS = "commits"  # the key of the number of the session's last commit


class Blob(BaseModel):
    """A serialized value."""

    type: str
    #: Its first bytes in base64.
    head: str
    #: The key of the last piece of the other bytes, if there are any.
    last: str | None = None


class Record(BaseModel):
    thread: str
    ns: str
    id: str
    parent: str | None
    #: The channels that have a value.
    channels: list[str]
    #: The checkpoint without these values, and its metadata.
    body: Blob


class Batch(BaseModel):
    """Changes that are committed together."""

    #: In base64.
    pieces: dict[str, str] = {}
    entries: dict[str, Any] = {}
    #: Entries that do not replace existing ones.
    defaults: dict[str, Any] = {}
    record: Record | None = None
    #: The id of the checkpoint that must be the latest of the record's namespace, or "" for none. None accepts any.
    latest: str | None = None


checkpoints = Map("langgraph.checkpoints", Record)
entries: Map[Any] = Map("langgraph.entries", Any)
pieces = Map("langgraph.pieces", bytes)


def keep_checkpoints(type: SessionType[Any]) -> None:
    """Adds the two internal calls with which a BatonSaver in a task writes."""
    type.call(name=_WRITE, internal=True)(_write)
    type.call(name=_DELETE, internal=True)(_delete)


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:24]


def rank(commit: int) -> str:
    return f"{(1 << 48) - commit:012x}"


async def scan(source: Reader, collection: Map[T], prefix: str, after: str = "", limit: int = 1000) -> AsyncGenerator[tuple[str, T], None]:
    """Yields the items with a prefix. The first page has up to `limit` items, and later pages more."""
    while True:
        page = await collection.read(source, prefix=prefix, after=after, limit=limit)
        for after, value in page.items.items():
            yield after, value
        if not page.more:
            return
        limit *= 4


async def find_latest(source: Reader, thread: str, ns: str) -> Record | None:
    page = await checkpoints.read(source, prefix=f"{digest(thread)}/{digest(ns)}/", limit=1)
    return next(iter(page.items.values()), None)


async def find_record(source: Reader, thread: str, ns: str, id: str) -> Record | None:
    commit = await entries.get(source, f"{digest(thread)}/id/{id}/{digest(ns)}")
    return await checkpoints.get(source, f"{digest(thread)}/{digest(ns)}/{rank(commit)}") if commit else None


async def find_commit(source: Reader, thread: str, id: str) -> int | None:
    """Returns the number of the commit of a checkpoint in any namespace."""
    page = await entries.read(source, prefix=f"{digest(thread)}/id/{id}/", limit=1)
    return next(iter(page.items.values()), None)


async def write(source: Reader, batch: Batch) -> None:
    await (_write(source, batch) if isinstance(source, Tx) else _call(source, _WRITE, batch))


async def delete_thread(source: Reader, thread: str) -> None:
    while await (_delete(source, thread) if isinstance(source, Tx) else _call(source, _DELETE, thread)):
        pass


async def _call(source: Reader, name: str, input: object) -> Any:
    if not isinstance(source, Task):
        raise TypeError("a BatonSaver in a query only reads: run the graph in a task")
    try:
        return await source.call(name, input)
    except AppError as error:
        if error.code == "unknown_method":
            raise AppError(error.code, "call baton.langgraph.keep_checkpoints with the session type") from error
        raise AppError(error.code, error.message, permanent=error.code in ("thread_changed", "collections_full")) from error


async def _write(tx: Tx[Any], batch: Batch) -> None:
    if batch.record:
        await _add_record(tx, batch.record, batch.latest)
    for key, value in batch.defaults.items():
        if await entries.get(tx, key) is None:
            entries.set(tx, key, value)
    for key, value in batch.entries.items():
        entries.set(tx, key, value)
    for key, data in batch.pieces.items():
        pieces.set(tx, key, base64.b64decode(data))


async def _add_record(tx: Tx[Any], record: Record, expected: str | None) -> None:
    if expected is not None:
        latest = await find_latest(tx, record.thread, record.ns)
        if (latest.id if latest else "") != expected:
            raise AppError("thread_changed", f"another run has changed the thread {record.thread!r} since this one read it")
    thread, ns = digest(record.thread), digest(record.ns)
    key = f"{thread}/id/{record.id}/{ns}"
    if not (commit := await entries.get(tx, key)):
        commit = (await entries.get(tx, _COMMITS) or 0) + 1
        entries.set(tx, _COMMITS, commit)
        entries.set(tx, key, commit)
    checkpoints.set(tx, f"{thread}/{ns}/{rank(commit)}", record)


async def _delete(tx: Tx[Any], thread: str) -> bool:
    """Deletes a page of a thread, and returns whether there was one. No checkpoint outlives its values."""
    collections: list[Map[Any]] = [checkpoints, entries, pieces]
    for collection in collections:
        if keys := (await collection.read(tx, prefix=digest(thread) + "/")).items:
            for key in keys:
                collection.delete(tx, key)
            return True
    return False
