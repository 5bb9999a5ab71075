"""The maps of a session that hold checkpoints, and the handlers that change them.

All keys begin with a hash of their thread, THREAD. NS is a hash of a namespace.

    checkpoints  THREAD/NS/RANK                   a Record; RANK falls with each commit
    entries      THREAD/id/ID/NS                  the number of that checkpoint's commit
                 THREAD/value/NS/HASH             the Blob of a channel in one version
                 THREAD/write/NS/ID/TASK/SLOT     the Writes of a node
                 THREAD/run/KEY                   the progress of a task's run of the graph; see _runs
                 THREAD/writer                    the token of the saver that has written last, with the turn; see Claim
                 THREAD/agent                     what an Agent is doing, and how its last task has ended
                 THREAD/input                     the input of an Agent's run, while a checkpoint may not have it
    pieces       THREAD/CHAIN/END.TAG             a piece of a large Blob; see _blobs
                 THREAD/string/HASH/INDEX         a piece of a long string

Two entries belong to no thread: `commits` is the number of the session's last commit, and `salt` is a random UUID, from
which the ids derive that the graphs get for their threads.
"""

import base64
import hashlib
from collections.abc import AsyncGenerator
from typing import Any, TypeVar

from langchain_core.runnables import RunnableConfig
from pydantic import BaseModel

from baton import AppError, Map, Reader, SessionType, Task, Tx

T = TypeVar("T")

_WRITE = "langgraph.write"
_DELETE = "langgraph.delete"
_PRUNE = "langgraph.prune"
_COMMITS = "commits"  # the key of the number of the session's last commit
SALT = "salt"

#: The task to which LangGraph attributes the writes of a Command.
COMMAND_TASK = "00000000-0000-0000-0000-000000000000"
#: The slots of a node's result, of its questions, of the answers that it has taken, and of those that it was given.
RESULT, ASKED, TAKEN, GIVEN = "0", "3", "4", "given"
#: Begins the token of a saver that prunes.
PRUNER = "cut."


class Blob(BaseModel):
    """A serialized value."""

    type: str
    #: Its first bytes in base64.
    head: str
    #: The key of the last piece of the other bytes, if there are any.
    last: str | None = None
    #: The long strings that were cut out of these bytes: where each belongs, its hash and its length.
    strings: list[tuple[int, str, int]] = []


class Writes(Blob):
    """The pairs of a channel and a value in one slot."""

    #: LangGraph applies the writes of a step in the order of these paths.
    path: str = ""
    #: For questions: how many answers the node had taken before.
    taken: int | None = None
    #: For questions: the namespace, checkpoint and task that have asked, by the id of the interrupt. That may be within a subgraph.
    askers: dict[str, tuple[str, str, str]] = {}
    #: The untracked counters of a result, and the key of the run in which they count.
    counters: dict[str, Any] = {}
    run: str = ""


class Record(BaseModel):
    thread: str
    ns: str
    id: str
    parent: str | None
    #: The channels that have a value, of those that its graph knows.
    channels: list[str]
    #: The checkpoint without these values, and its metadata.
    body: Blob
    #: The key of the run that has saved it, and how many checkpoints that run had then saved for this call of the graph.
    run: str = ""
    steps: int = 0
    #: The untracked counters, which count in that run.
    counters: dict[str, Any] = {}


class Claim(BaseModel):
    """Makes a saver the writer of a thread. A saver relies on what it has read, so it must not write after another one has.

    A token ends with a slash and the name of the thread's turn, which each writer passes on.
    """

    thread: str
    token: str
    #: The token that the thread must have, or "" for none. None accepts any.
    expected: str | None


class Removal(BaseModel):
    """Keys that are deleted together."""

    claim: Claim
    #: By the name of their map.
    keys: dict[str, list[str]]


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
    claim: Claim | None = None


checkpoints = Map("langgraph.checkpoints", Record)
entries: Map[Any] = Map("langgraph.entries", Any)
pieces = Map("langgraph.pieces", bytes)
_MAPS: list[Map[Any]] = [checkpoints, entries, pieces]


def keep_checkpoints(type: SessionType[Any]) -> None:
    """Adds the internal calls with which a BatonSaver in a task writes."""
    type.call(name=_WRITE, internal=True)(_write)
    type.call(name=_DELETE, internal=True)(_delete)
    type.call(name=_PRUNE, internal=True)(_remove)


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:24]


def rank(commit: int) -> str:
    return f"{(1 << 48) - commit:012x}"


def place(config: RunnableConfig) -> tuple[str, str, str | None]:
    """Returns the thread, the namespace and the checkpoint that a config selects."""
    selected = config["configurable"]
    return str(selected["thread_id"]), selected.get("checkpoint_ns", ""), selected.get("checkpoint_id")


def to_config(thread: str, ns: str, id: str) -> RunnableConfig:
    return {"configurable": {"thread_id": thread, "checkpoint_ns": ns, "checkpoint_id": id}}


def id_key(thread: str, ns: str, id: str) -> str:
    return f"{digest(thread)}/id/{id}/{digest(ns)}"


def value_key(thread: str, ns: str, channel: str, version: object) -> str:
    return f"{digest(thread)}/value/{digest(ns)}/{digest(f'{version} {channel}')}"


def writes_prefix(thread: str, ns: str, id: str | None) -> str:
    return f"{digest(thread)}/write/{digest(ns)}/{id}/"


def writer_key(thread: str) -> str:
    return f"{digest(thread)}/writer"


def agent_key(thread: str) -> str:
    return f"{digest(thread)}/agent"


def input_key(thread: str) -> str:
    return f"{digest(thread)}/input"


def to_entry(blob: Blob) -> dict[str, Any]:
    return blob.model_dump(mode="json", exclude_defaults=True)


async def scan(
    source: Reader, collection: Map[T], prefix: str, after: str = "", limit: int = 1000
) -> AsyncGenerator[tuple[str, T], None]:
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
    commit = await entries.get(source, id_key(thread, ns, id))
    return await checkpoints.get(source, f"{digest(thread)}/{digest(ns)}/{rank(commit)}") if commit else None


async def find_commit(source: Reader, thread: str, id: str) -> int | None:
    """Returns the number of the commit of a checkpoint in any namespace."""
    page = await entries.read(source, prefix=f"{digest(thread)}/id/{id}/", limit=1)
    return next(iter(page.items.values()), None)


async def find_writer(source: Reader, thread: str) -> str:
    return await entries.get(source, writer_key(thread)) or ""


def turn_of(token: str) -> str:
    """Returns the name of the turn in a writer's token, or the empty string."""
    return token.partition("/")[2]


async def find_writes(source: Reader, thread: str, ns: str, id: str) -> dict[str, dict[str, Writes]]:
    """Returns the pending writes of a checkpoint by task and slot."""
    tasks: dict[str, dict[str, Writes]] = {}
    prefix = writes_prefix(thread, ns, id)
    async for key, entry in scan(source, entries, prefix):
        task, _, slot = key.removeprefix(prefix).rpartition("/")
        tasks.setdefault(task, {})[slot] = Writes(**entry)
    return tasks


async def remove(source: Reader, removal: Removal) -> None:
    await (_remove(source, removal) if isinstance(source, Tx) else _call(source, _PRUNE, removal))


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
        raise AppError(
            error.code, error.message, permanent=error.code in ("thread_changed", "collections_full")
        ) from error


async def _write(tx: Tx[Any], batch: Batch) -> None:
    if batch.claim:
        await _claim(tx, batch.claim)
    if batch.record:
        await _add_record(tx, batch.record, batch.latest)
    for key, value in batch.defaults.items():
        if await entries.get(tx, key) is None:
            entries.set(tx, key, value)
    for key, value in batch.entries.items():
        entries.set(tx, key, value)
    for key, data in batch.pieces.items():
        pieces.set(tx, key, base64.b64decode(data))


async def _claim(tx: Tx[Any], claim: Claim) -> None:
    writer = await find_writer(tx, claim.thread)
    if claim.expected not in (None, writer):
        if writer.startswith(PRUNER) or claim.token.startswith(PRUNER):  # the next attempt can go on
            raise AppError("thread_pruned", f"the thread {claim.thread!r} was pruned while a graph was running on it")
        raise _changed(claim.thread)
    if writer != claim.token:
        entries.set(tx, writer_key(claim.thread), claim.token)


def _changed(thread: str) -> AppError:
    return AppError("thread_changed", f"another run has changed the thread {thread!r} since this one read it")


async def _remove(tx: Tx[Any], removal: Removal) -> None:
    await _claim(tx, removal.claim)
    for collection in _MAPS:
        for key in removal.keys.get(collection.name, ()):
            collection.delete(tx, key)


async def _add_record(tx: Tx[Any], record: Record, expected: str | None) -> None:
    if expected is not None:
        latest = await find_latest(tx, record.thread, record.ns)
        if (latest.id if latest else "") != expected:
            raise _changed(record.thread)
    thread, ns = digest(record.thread), digest(record.ns)
    key = id_key(record.thread, record.ns, record.id)
    if not (commit := await entries.get(tx, key)):
        commit = (await entries.get(tx, _COMMITS) or 0) + 1
        entries.set(tx, _COMMITS, commit)
        entries.set(tx, key, commit)
    checkpoints.set(tx, f"{thread}/{ns}/{rank(commit)}", record)


async def _delete(tx: Tx[Any], thread: str) -> bool:
    """Deletes a page of a thread, and returns whether there was one. No checkpoint outlives its values."""
    entries.delete(tx, writer_key(thread))  # stops a graph that is running
    for collection in _MAPS:
        if keys := (await collection.read(tx, prefix=digest(thread) + "/")).items:
            for key in keys:
                collection.delete(tx, key)
            return True
    return False
