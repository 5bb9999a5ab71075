"""The checkpointer."""

import asyncio
import dataclasses
import secrets
from collections.abc import AsyncIterator, Coroutine, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager
from typing import Any, TypeVar

from langchain_core.messages import BaseMessage
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.base import (
    WRITES_IDX_MAP,
    BaseCheckpointSaver,
    ChannelVersions,
    Checkpoint,
    CheckpointMetadata,
    CheckpointTuple,
    get_checkpoint_metadata,
)
from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.checkpoint.serde.types import ERROR, RESUME
from langgraph.pregel import Pregel
from langgraph.types import Command, StateSnapshot

from baton import PermanentError, Reader, Task

from . import _store as store
from ._blobs import Version, Writer, load
from ._store import Blob, Record, digest

T = TypeVar("T")

# The task to which LangGraph attributes the writes of a Command.
_COMMAND_TASK = "00000000-0000-0000-0000-000000000000"


@dataclasses.dataclass
class _Run:
    """A task's run of a graph. It is stored with the writes that advance it, for the task's later attempts."""

    key: str
    #: The checkpoint from which it has begun, or "".
    base: str
    #: The ids of the messages that an interrupted step had added to the base by then.
    earlier: list[str] = dataclasses.field(default_factory=list)
    #: The updates of its Command are saved.
    updated: bool = False
    #: A node has taken the answer in its Command.
    resumed: bool = False
    #: It has saved a checkpoint of the outermost graph.
    advanced: bool = False


@dataclasses.dataclass
class _Memory:
    """What a saver has seen. LangGraph makes shallow copies of a saver, which share it."""

    turn: asyncio.Lock = dataclasses.field(default_factory=asyncio.Lock)
    failure: BaseException | None = None
    #: The id of the latest checkpoint, by thread and namespace.
    latest: dict[tuple[str, str], str] = dataclasses.field(default_factory=dict)
    #: The last large value, by thread, namespace and channel.
    values: dict[tuple[str, str, str], Version] = dataclasses.field(default_factory=dict)
    #: By thread.
    runs: dict[str, _Run] = dataclasses.field(default_factory=dict)
    begun: int = 0


class BatonSaver(BaseCheckpointSaver[str]):
    """Keeps LangGraph's threads in a session. Create one in each run of a task or a handler.

    In a task it needs `keep_checkpoints`. In a call it writes with the transaction, and in a query it only reads. The
    latest checkpoint is the one that was committed last. A run fails with the AppError `thread_changed` if another
    has changed its thread meanwhile.
    """

    def __init__(self, context: Reader, *, serde: SerializerProtocol | None = None) -> None:
        super().__init__(serde=serde)
        self._source, self._memory, self._loop = context, _Memory(), asyncio.get_running_loop()
        #: Selects the session's default thread.
        self.config: RunnableConfig = {"configurable": {"thread_id": "main"}}

    async def begin(self, input: Any, config: RunnableConfig | None = None) -> tuple[Any, RunnableConfig]:
        """Returns the input and config with which this attempt of the task runs the graph.

        Those are the arguments until the graph has saved its input. Later attempts continue from the last checkpoint, with
        the input None. That passes `interrupt_before` and `interrupt_after`, so ask for approvals with `interrupt()`.
        """
        if not isinstance(self._source, Task):
            raise TypeError("only a task has attempts: pass its context to BatonSaver")
        config = {**(config or {}), "configurable": {**self.config["configurable"], **(config or {}).get("configurable", {})}}
        thread, _, id = _place(config)
        self._memory.begun += 1
        key = f"{digest(thread)}/run/{digest(f'{self._source.idempotency_key} {self._memory.begun}')}"
        if saved := await store.entries.get(self._source, key):
            run = _Run(key, **saved)
        else:
            latest = None if id else await store.find_latest(self._source, thread, "")
            run = _Run(key, latest.id if latest else id or "")
        self._memory.runs[thread] = run
        if run.advanced:
            config["configurable"].pop("checkpoint_id", None)
        if run.updated and isinstance(input, Command):
            input = None if input.resume is None else Command(resume=input.resume)
        return None if run.advanced or run.resumed else input, config

    async def stream_messages(self, graph: Pregel[Any, Any, Any, Any], input: Any, config: RunnableConfig | None = None,
                              **options: Any) -> AsyncIterator[BaseMessage]:
        """Runs the graph with `begin`, and yields the tokens and messages of its nodes and subgraphs. `options` go to `astream`.

        Each step is saved before the next begins. A later attempt first yields the messages that earlier ones have
        saved, each as a whole, because the clients discard the outputs of an attempt that has failed.
        """
        if not isinstance(graph.checkpointer, BatonSaver):
            raise PermanentError("the graph does not use this saver: compile it with checkpointer=saver")
        if graph.interrupt_before_nodes or graph.interrupt_after_nodes or options.get("interrupt_before") or options.get("interrupt_after"):
            raise PermanentError("a later attempt would pass interrupt_before and interrupt_after unasked: call interrupt() in a node")
        input, config = await self.begin(input, config)
        thread, ns, _ = _place(config)
        run = self._memory.runs[thread]

        async def read_added() -> Sequence[BaseMessage]:
            """Returns the answers and results that the thread has, and the run's base has not."""
            known = {m.id for m in _messages(await graph.aget_state(_config(thread, ns, run.base)))} if run.base else set()
            state = await graph.aget_state(config, subgraphs=True)
            return [m for m in _messages(state) + await _subgraph_messages(graph, state) if m.type in ("ai", "tool") and m.id not in known]

        is_repeated = run.advanced or run.resumed
        if not is_repeated and (input is None or isinstance(input, Command)):
            run.earlier = [message.id for message in await read_added() if message.id]
        shown = set(run.earlier)
        for message in await read_added() if is_repeated else ():
            if message.id not in shown:
                shown.update([message.id] if message.id else [])
                yield message
        stream: Any = graph.astream(input, config, stream_mode="messages", subgraphs=True, durability="sync", **options)
        async with aclosing(stream):
            async for _, (message, _) in stream:
                if message.id not in shown:  # the end of a subgraph repeats the messages of its earlier runs
                    yield message

    def get_next_version(self, current: str | None, channel: None) -> str:
        """Versions are unique, so that the branches of a thread do not replace each other's values."""
        return f"{int(str(current or 0).partition('.')[0]) + 1:012}.{secrets.token_hex(8)}"

    async def aget_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        thread, ns, id = _place(config)
        async with self._memory.turn:
            if id:
                record = await store.find_record(self._source, thread, ns, id)
            else:
                record = await store.find_latest(self._source, thread, ns)
                self._memory.latest[thread, ns] = record.id if record else ""
            return await self._load(record, *await self._load_body(record)) if record else None

    async def alist(self, config: RunnableConfig | None, *, filter: dict[str, Any] | None = None, before: RunnableConfig | None = None,
                    limit: int | None = None) -> AsyncIterator[CheckpointTuple]:
        if limit is not None and limit <= 0:
            return
        async for record in self._list_records(config or {}, before["configurable"].get("checkpoint_id") if before else None):
            checkpoint, metadata = await self._load_body(record)
            if all(metadata.get(name) == value for name, value in (filter or {}).items()):
                yield await self._load(record, checkpoint, metadata)
                if limit is not None and (limit := limit - 1) == 0:
                    return

    async def aput(self, config: RunnableConfig, checkpoint: Checkpoint, metadata: CheckpointMetadata, new_versions: ChannelVersions) -> RunnableConfig:
        (thread, ns, parent), values, memory = _place(config), checkpoint["channel_values"], self._memory
        changed = {channel: self.serde.dumps_typed(values[channel]) for channel in new_versions if channel in values}
        body = self.serde.dumps_typed([{**checkpoint, "channel_values": {}}, get_checkpoint_metadata(config, metadata)])
        async with self._writing(thread) as writer:
            for channel, serialized in changed.items():
                version = memory.values[thread, ns, channel] = await writer.add(serialized, memory.values.get((thread, ns, channel)))
                writer.batch.entries[_value_key(thread, ns, channel, new_versions[channel])] = version.blob.model_dump()
            blob = (await writer.add(body)).blob
            writer.batch.record = Record(thread=thread, ns=ns, id=checkpoint["id"], parent=parent, channels=list(values), body=blob)
            if (latest := memory.latest.get((thread, ns))) is not None:
                writer.batch.latest, memory.latest[thread, ns] = latest, checkpoint["id"]
            if not ns:
                self._advance(writer, thread, "advanced")
        return _config(thread, ns, checkpoint["id"])

    async def aput_writes(self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = "") -> None:
        thread, ns, id = _place(config)
        slots: dict[int, list[Any]] = {}  # 0 has the ordinary writes
        # Only a node that has got past a question saves its answer. The Command's copy would also answer the node's next
        # question. After a failure the question is open again, and the former answer would override the next one.
        if task_id == _COMMAND_TASK or any(channel == ERROR for channel, _ in writes):
            writes = [write for write in writes if write[0] != RESUME]
        for channel, value in writes:
            slots.setdefault(-WRITES_IDX_MAP.get(channel, 0), []).append([channel, value])
        serialized = {slot: self.serde.dumps_typed(values) for slot, values in slots.items()}
        if not slots:
            return
        async with self._writing(thread) as writer:
            for slot, data in serialized.items():
                target = writer.batch.entries if slot or task_id == _COMMAND_TASK else writer.batch.defaults
                target[f"{_writes_prefix(thread, ns, id)}{task_id}/{slot}"] = (await writer.add(data)).blob.model_dump()
            if task_id == _COMMAND_TASK:
                self._advance(writer, thread, "updated")
            elif any(channel == RESUME for channel, _ in writes):
                self._advance(writer, thread, "resumed")

    async def adelete_thread(self, thread_id: str) -> None:
        async with self._memory.turn:
            self._memory.latest.clear()
            self._memory.values.clear()
            await store.delete_thread(self._source, str(thread_id))

    # LangGraph uses the blocking methods for a subgraph that a blocking node invokes, in another thread.

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        return self._wait(self.aget_tuple(config))

    def list(self, config: RunnableConfig | None, **selection: Any) -> Iterator[CheckpointTuple]:
        found = self.alist(config, **selection)

        async def next_one() -> CheckpointTuple | None:
            return await anext(found, None)

        while saved := self._wait(next_one()):
            yield saved

    def put(self, config: RunnableConfig, checkpoint: Checkpoint, metadata: CheckpointMetadata, new_versions: ChannelVersions) -> RunnableConfig:
        return self._wait(self.aput(config, checkpoint, metadata, new_versions))

    def put_writes(self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = "") -> None:
        self._wait(self.aput_writes(config, writes, task_id, task_path))

    def delete_thread(self, thread_id: str) -> None:
        self._wait(self.adelete_thread(thread_id))

    def _wait(self, coroutine: Coroutine[Any, Any, T]) -> T:
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()
        coroutine.close()
        raise RuntimeError("this would block the event loop: use the graph's async methods, such as ainvoke and aget_state")

    @asynccontextmanager
    async def _writing(self, thread: str) -> AsyncIterator[Writer]:
        """Commits batches in order. After a failure it commits none, because LangGraph goes on as if the values were saved."""
        async with self._memory.turn:
            if self._memory.failure:
                raise self._memory.failure
            try:
                yield (writer := Writer(self._source, thread))
                await store.write(self._source, writer.batch)
            except BaseException as failure:
                self._memory.failure = failure if isinstance(failure, Exception) else RuntimeError("an earlier write was cancelled")
                raise

    def _advance(self, writer: Writer, thread: str, stage: str) -> None:
        if (run := self._memory.runs.get(thread)) and not getattr(run, stage):
            setattr(run, stage, True)
            writer.batch.entries[run.key] = {name: value for name, value in vars(run).items() if name != "key"}

    async def _list_records(self, config: RunnableConfig, before: str | None) -> AsyncIterator[Record]:
        """Yields the selected records, the latest first."""
        selected = config.get("configurable", {})
        thread, ns, id = selected.get("thread_id"), selected.get("checkpoint_ns"), selected.get("checkpoint_id")
        if thread is not None and ns is not None and not id:
            prefix = f"{digest(str(thread))}/{digest(ns)}/"
            commit = await store.find_commit(self._source, str(thread), before) if before else None
            async for _, record in store.scan(self._source, store.checkpoints, prefix, prefix + store.rank(commit) if commit else "", limit=4):
                if commit or not before or record.id < before:
                    yield record
            return
        prefix = "" if thread is None else digest(str(thread)) + "/"
        ranked = {key.rpartition("/")[2]: record async for key, record in store.scan(self._source, store.checkpoints, prefix)}
        bound = next((rank for rank, record in ranked.items() if record.id == before), None)
        for rank, record in sorted(ranked.items()):
            if ns in (None, record.ns) and (not id or id == record.id) and (rank > bound if bound else not before or record.id < before):
                yield record

    async def _load_body(self, record: Record) -> tuple[Checkpoint, CheckpointMetadata]:
        checkpoint, metadata = self._decode(await load(self._source, record.body))
        return checkpoint, metadata

    async def _load(self, record: Record, checkpoint: Checkpoint, metadata: CheckpointMetadata) -> CheckpointTuple:
        thread, ns, source = record.thread, record.ns, self._source
        for channel in filter(checkpoint["channel_versions"].__contains__, record.channels):
            if entry := await store.entries.get(source, _value_key(thread, ns, channel, checkpoint["channel_versions"][channel])):
                blob, version = Blob(**entry), self._memory.values.get((thread, ns, channel))
                if not version or version.blob != blob:
                    version = self._memory.values[thread, ns, channel] = await load(source, blob)
                checkpoint["channel_values"][channel] = self._decode(version)
        writes, prefix = [], _writes_prefix(thread, ns, record.id)
        async for key, entry in store.scan(source, store.entries, prefix):
            task = key.removeprefix(prefix).rpartition("/")[0]
            writes += [(task, channel, value) for channel, value in self._decode(await load(source, Blob(**entry)))]
        return CheckpointTuple(_config(thread, ns, record.id), checkpoint, metadata, _config(thread, ns, record.parent) if record.parent else None, writes)

    def _decode(self, version: Version) -> Any:
        return self.serde.loads_typed((version.blob.type, version.data))


def _place(config: RunnableConfig) -> tuple[str, str, str | None]:
    selected = config["configurable"]
    return str(selected["thread_id"]), selected.get("checkpoint_ns", ""), selected.get("checkpoint_id")


def _config(thread: str, ns: str, id: str) -> RunnableConfig:
    return {"configurable": {"thread_id": thread, "checkpoint_ns": ns, "checkpoint_id": id}}


def _value_key(thread: str, ns: str, channel: str, version: object) -> str:
    return f"{digest(thread)}/value/{digest(ns)}/{digest(f'{version} {channel}')}"


def _writes_prefix(thread: str, ns: str, id: str | None) -> str:
    return f"{digest(thread)}/write/{digest(ns)}/{id}/"


def _messages(state: StateSnapshot) -> list[BaseMessage]:
    values = state.values.values() if isinstance(state.values, dict) else [state.values]
    return [item for value in values for item in (value if isinstance(value, list) else [value]) if isinstance(item, BaseMessage)]


async def _subgraph_messages(graph: Pregel[Any, Any, Any, Any], state: StateSnapshot) -> list[BaseMessage]:
    """Returns the messages in the checkpoints of unfinished subgraphs. Their pending writes do not count: LangGraph runs those nodes again."""
    messages = []
    for inner in [task.state for task in state.tasks if isinstance(task.state, StateSnapshot)]:
        messages += _messages(await graph.aget_state(inner.config)) + await _subgraph_messages(graph, inner)
    return messages
