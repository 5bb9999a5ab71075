"""LangGraph's interface of a checkpointer."""

import asyncio
import secrets
from collections.abc import AsyncIterator, Coroutine, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, TypeVar, cast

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
from langgraph.checkpoint.base.id import uuid6
from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.checkpoint.serde.types import INTERRUPT, RESUME

from baton import AppError, Reader, Task, Tx

from . import _keys
from . import _store as store
from ._blobs import Loader, Version, size_of
from ._calls import CALL, Call
from ._commits import Commits
from ._deltas import read_history
from ._fingerprint import fingerprint, sketch
from ._prune import prune
from ._questions import as_list
from ._runs import Progress, StepLimit, run_key
from ._scopes import find_scope
from ._store import ASKED, COMMAND_TASK, GIVEN, RESULT, TAKEN, Blob, Record, Writes, digest, place, to_config

T = TypeVar("T")

#: Leaves room for the rest of the 16 MiB that a handler may read.
STATE_BYTES_MAX = 14 << 20
# A thread that is full still takes some pending writes, as for an update that shortens it.
_WRITE_SLACK_BYTES = 512 << 10
# The flag with which LangGraph tells a subgraph to continue from its last checkpoint.
_RESUMING = "__pregel_resuming"
# In the metadata of a subgraph's checkpoint: what the keys of its nodes derive from.
_ORIGIN = "baton_origin"


class Checkpoints(BaseCheckpointSaver[str]):
    """Stores checkpoints and pending writes. LangGraph makes shallow copies of a saver, so no attribute is assigned later."""

    def __init__(
        self, context: Reader, *, serde: SerializerProtocol | None = None, max_bytes: int | None = STATE_BYTES_MAX
    ) -> None:
        super().__init__(serde=serde)
        self._source = context
        self._max_bytes = max_bytes
        self._loader = Loader(context)
        self._commits = Commits(self._loader)
        self._loop = asyncio.get_running_loop()
        #: The runs of the task, by thread.
        self._runs: dict[str, Progress] = {}
        #: The values and the pending writes of the last checkpoint that was read or written, by thread and namespace.
        self._contents: dict[tuple[str, str], tuple[list[Version], list[Version]]] = {}
        #: The namespace, checkpoint and task that have raised an interrupt, by its id. Outer tasks pass it on later.
        self._askers: dict[str, tuple[str, str, str]] = {}
        if isinstance(context, Task):
            _keys.follow(context)

    def get_next_version(self, current: str | None, channel: None) -> str:
        """Versions are unique, so that the branches of a thread do not replace each other's values."""
        return f"{int(str(current or 0).partition('.')[0]) + 1:012}.{secrets.token_hex(8)}"

    async def aget_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        thread, ns, id = place(config)
        async with self._commits.turn:
            if not ns and isinstance(self._source, (Task, Tx)):
                await self._commits.observe(thread)
            record = await self._find_record(config)
            if not id:
                self._commits.latest[thread, ns] = record.id if record else ""
            if not record:
                return None
            saved = await self._load(record, *await self._load_body(record))
            self._continue_run(config, record, saved.metadata)
            if call := config["configurable"].get(CALL):
                await self._restore_origin(call, config, record, saved.metadata)
            return saved

    async def alist(
        self,
        config: RunnableConfig | None,
        *,
        filter: dict[str, Any] | None = None,
        before: RunnableConfig | None = None,
        limit: int | None = None,
    ) -> AsyncIterator[CheckpointTuple]:
        if limit is not None and limit <= 0:
            return
        async for record in self._list_records(
            config or {}, before["configurable"].get("checkpoint_id") if before else None
        ):
            checkpoint, metadata = await self._load_body(record)
            if all(metadata.get(name) == value for name, value in (filter or {}).items()):
                yield await self._load(record, checkpoint, metadata)
                if limit is not None and (limit := limit - 1) == 0:
                    return

    async def aput(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        _check_writer(config)
        thread, ns, parent = place(config)
        values = checkpoint["channel_values"]
        commits = self._commits
        if call := config["configurable"].get(CALL):
            state = call.states[checkpoint["id"]] = sketch(values)
            metadata = cast(CheckpointMetadata, {**metadata, _ORIGIN: [call.origin, state]})
        changed = {
            channel: await self._serialize(thread, values[channel]) for channel in new_versions if channel in values
        }
        body = await self._serialize(
            thread, [{**checkpoint, "channel_values": {}}, get_checkpoint_metadata(config, metadata)]
        )
        async with commits.writing(thread) as writer:
            for channel, serialized in changed.items():
                version = commits.values[thread, ns, channel] = await writer.add(
                    serialized, commits.values.get((thread, ns, channel))
                )
                writer.batch.entries[store.value_key(thread, ns, channel, new_versions[channel])] = store.to_entry(
                    version.blob
                )
            contents = [
                commits.values[thread, ns, channel] for channel in values if (thread, ns, channel) in commits.values
            ]
            self._check_size(thread, ns, contents, 0)
            self._contents[thread, ns] = contents, []
            record = Record(
                thread=thread,
                ns=ns,
                id=checkpoint["id"],
                parent=parent,
                channels=list(values),
                body=(await writer.add(body)).blob,
            )
            writer.batch.record = record
            if (thread, ns) in commits.latest:
                writer.batch.latest = commits.latest[thread, ns]
                commits.latest[thread, ns] = record.id
            if progress := self._runs.get(thread):
                record.run = progress.key
                record.steps = progress.steps[ns] = (
                    1 if metadata.get("source") == "input" else progress.steps.get(ns, 0) + 1
                )
                progress.checkpoints.add(record.id)
                progress.is_asking &= bool(ns)
                progress.save(writer.batch.entries, advanced=progress.run.advanced or not ns)
        return to_config(thread, ns, checkpoint["id"])

    async def aput_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        _check_writer(config)
        thread, ns, id = place(config)
        if task_id == COMMAND_TASK:  # the Command's copy of an answer would also answer the node's next question
            writes = [write for write in writes if write[0] != RESUME]
        slots: dict[str, list[Any]] = {}
        for channel, value in writes:
            slots.setdefault(str(-WRITES_IDX_MAP.get(channel, 0)), []).append([channel, value])
        if not slots:
            return
        serialized = {slot: await self._serialize(thread, pairs) for slot, pairs in slots.items()}
        taken = len(as_list(slots[TAKEN][-1][1])) if TAKEN in slots else 0
        interrupts = [
            one.id for channel, value in writes if channel == INTERRUPT for one in as_list(value) if hasattr(one, "id")
        ]
        askers = {interrupt: self._askers.setdefault(interrupt, (ns, id or "", task_id)) for interrupt in interrupts}
        async with self._commits.writing(thread) as writer:
            for slot, data in serialized.items():
                version = await writer.add(data)
                values, pending = self._contents.setdefault((thread, ns), ([], []))
                pending.append(version)
                self._check_size(thread, ns, values + pending, _WRITE_SLACK_BYTES)
                entry = Writes(
                    **vars(version.blob),
                    path=task_path,
                    taken=taken if slot == ASKED else None,
                    askers=askers if slot == ASKED else {},
                )
                target = writer.batch.defaults if slot == RESULT and task_id != COMMAND_TASK else writer.batch.entries
                target[f"{store.writes_prefix(thread, ns, id)}{task_id}/{slot}"] = store.to_entry(entry)
            if progress := self._runs.get(thread):
                run = progress.run
                progress.is_asking |= ASKED in slots and not ns
                progress.save(
                    writer.batch.entries,
                    updated=run.updated or task_id == COMMAND_TASK,
                    resumed=run.resumed or TAKEN in slots,
                )

    async def copy_checkpoint(self, saved: CheckpointTuple, values: dict[str, Any]) -> RunnableConfig:
        """Saves a checkpoint again as the latest, with a new id, some new values and no pending writes."""
        thread, ns, _ = place(saved.config)
        checkpoint = saved.checkpoint.copy()
        versions: ChannelVersions = {
            channel: self.get_next_version(str(checkpoint["channel_versions"][channel]), None) for channel in values
        }
        checkpoint["id"] = str(uuid6(clock_seq=saved.metadata.get("step", 0)))
        checkpoint["ts"] = datetime.now(UTC).isoformat()
        checkpoint["channel_values"] = {**checkpoint["channel_values"], **values}
        checkpoint["channel_versions"] = {**checkpoint["channel_versions"], **versions}
        parent = saved.parent_config or {"configurable": {"thread_id": thread, "checkpoint_ns": ns}}
        return await self.aput(parent, checkpoint, {**saved.metadata, "source": "fork"}, versions)

    async def adelete_thread(self, thread_id: str) -> None:
        """Deletes a thread. A call can delete up to 16 MiB, and a task any thread."""
        async with self._commits.turn:
            self._commits.forget(str(thread_id))
            await store.delete_thread(self._source, str(thread_id))

    async def aprune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest", keep: int = 1) -> None:
        """Deletes all but the latest `keep` checkpoints of some threads, or with the strategy "delete" the threads.

        A call can prune a thread of up to 16 MiB, and a task any thread. One with delta channels raises the AppError `delta_channels`.
        """
        if isinstance(thread_ids, str) or strategy not in ("keep_latest", "delete") or keep < 1:
            raise ValueError('pass a list of threads, the strategy "keep_latest" or "delete", and a positive `keep`')
        task = self._source.idempotency_key if isinstance(self._source, Task) else ""
        for thread in map(str, thread_ids):
            if strategy == "delete":
                await self.adelete_thread(thread)
                continue
            async with self._commits.turn:
                self._commits.forget(thread)
                await prune(self._loader, self.serde, thread, keep, lambda number: run_key(thread, task, number))

    async def aget_delta_channel_history(self, *, config: RunnableConfig, channels: Sequence[str]) -> Any:
        return await read_history(self._loader, self.serde, await self._find_record(config), channels)

    # LangGraph uses the blocking methods for a subgraph that a blocking node invokes, in another thread.

    def get_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        return self._wait(self.aget_tuple(config))

    def put(
        self,
        config: RunnableConfig,
        checkpoint: Checkpoint,
        metadata: CheckpointMetadata,
        new_versions: ChannelVersions,
    ) -> RunnableConfig:
        return self._wait(self.aput(config, checkpoint, metadata, new_versions))

    def put_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        self._wait(self.aput_writes(config, writes, task_id, task_path))

    def delete_thread(self, thread_id: str) -> None:
        self._wait(self.adelete_thread(thread_id))

    def prune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest", keep: int = 1) -> None:
        self._wait(self.aprune(thread_ids, strategy=strategy, keep=keep))

    def get_delta_channel_history(self, *, config: RunnableConfig, channels: Sequence[str]) -> Any:
        return self._wait(self.aget_delta_channel_history(config=config, channels=channels))

    def _wait(self, coroutine: Coroutine[Any, Any, T]) -> T:
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()
        coroutine.close()
        raise RuntimeError(
            "this would block the event loop: use the graph's async methods, such as ainvoke and aget_state"
        )

    async def _serialize(self, thread: str, value: Any) -> tuple[str, bytes]:
        """Does not yield before it has the bytes, because the graph may go on to change the value."""
        try:
            return self.serde.dumps_typed(value)
        except Exception:
            async with self._commits.writing(thread):  # fails all later writes
                raise

    def _check_size(self, thread: str, ns: str, contents: list[Version], slack: int) -> None:
        """Refuses what a handler could not read. A state that is too large already may shrink."""
        size = size_of(contents)
        values, _ = self._contents.get((thread, ns), ([], []))
        if self._max_bytes is not None and size > max(self._max_bytes, size_of(values)) + slack:
            raise AppError(
                "thread_too_large",
                f"the state of the thread {thread!r} would have {size} bytes, and may have {self._max_bytes}:"
                " remove messages, or keep large files elsewhere",
                permanent=True,
            )

    def _continue_run(self, config: RunnableConfig, record: Record, metadata: CheckpointMetadata) -> None:
        """Lets a graph that has just loaded a checkpoint go on as it would have without a crash or a retry. It changes the graph's config."""
        selected = config["configurable"]
        scope = find_scope(config)
        is_retry = bool(record.ns and scope and scope.is_retry)
        if is_retry:
            selected[_RESUMING] = metadata.get("parents") == selected.get("checkpoint_map")
        progress = self._runs.get(record.thread)
        if not progress or not (is_retry or (progress.is_repeated and record.id not in progress.checkpoints)):
            return
        if (
            record.ns
            and selected.get(_RESUMING)
            and progress.run.advanced
            and metadata.get("parents") != selected.get("checkpoint_map")
        ):
            selected[_RESUMING] = (
                False  # a subgraph with checkpointer=True has only the checkpoints of an earlier call, and must take its input
            )
        if record.run == progress.key and (not record.ns or selected.get(_RESUMING)) and "recursion_limit" in config:
            limit = config["recursion_limit"] = StepLimit(config["recursion_limit"])
            limit.used = progress.steps[record.ns] = record.steps

    async def _restore_origin(
        self, call: Call, config: RunnableConfig, record: Record, metadata: Mapping[str, Any]
    ) -> None:
        """Gives a subgraph that resumes the keys that it had, and one that forks new keys."""
        origin, call.states[record.id] = metadata.get(_ORIGIN, (record.id, record.id))
        if call.is_stateful and metadata.get("parents") != config["configurable"].get(
            "checkpoint_map"
        ):  # the checkpoint of an earlier call
            return
        latest = await store.find_latest(self._source, record.thread, record.ns) if place(config)[2] else None
        call.origin = fingerprint([origin, latest.id]) if latest and latest.id != record.id else origin

    async def _find_record(self, config: RunnableConfig) -> Record | None:
        thread, ns, id = place(config)
        self._commits.namespaces.add(ns)
        return await (
            store.find_record(self._source, thread, ns, id) if id else store.find_latest(self._source, thread, ns)
        )

    async def _list_records(self, config: RunnableConfig, before: str | None) -> AsyncIterator[Record]:
        """Yields the selected records, the latest first."""
        selected = config.get("configurable", {})
        thread, ns, id = selected.get("thread_id"), selected.get("checkpoint_ns"), selected.get("checkpoint_id")
        if thread is not None and ns is not None and not id:
            self._commits.namespaces.add(ns)
            prefix = f"{digest(str(thread))}/{digest(ns)}/"
            commit = await store.find_commit(self._source, str(thread), before) if before else None
            async for _, record in store.scan(
                self._source, store.checkpoints, prefix, prefix + store.rank(commit) if commit else "", limit=4
            ):
                if commit or not before or record.id < before:
                    yield record
            return
        prefix = "" if thread is None else digest(str(thread)) + "/"
        ranked = {
            key.rpartition("/")[2]: record async for key, record in store.scan(self._source, store.checkpoints, prefix)
        }
        bound = next((rank for rank, record in ranked.items() if record.id == before), None)
        for rank, record in sorted(ranked.items()):
            if (
                ns in (None, record.ns)
                and (not id or id == record.id)
                and (rank > bound if bound else not before or record.id < before)
            ):
                yield record

    async def _load_body(self, record: Record) -> tuple[Checkpoint, CheckpointMetadata]:
        checkpoint, metadata = await self._loader.decode(self.serde, record.thread, record.body)
        return checkpoint, metadata

    async def _load(self, record: Record, checkpoint: Checkpoint, metadata: CheckpointMetadata) -> CheckpointTuple:
        thread = record.thread
        ns = record.ns
        contents = []
        for channel in filter(checkpoint["channel_versions"].__contains__, record.channels):
            if entry := await store.entries.get(
                self._source, store.value_key(thread, ns, channel, checkpoint["channel_versions"][channel])
            ):
                version = self._commits.values.get((thread, ns, channel))
                if not version or version.blob != Blob(**entry):
                    version = self._commits.values[thread, ns, channel] = await self._loader.load(Blob(**entry))
                contents.append(version)
                checkpoint["channel_values"][channel] = await self._loader.decode(self.serde, thread, version)
        pending = []
        writes: list[tuple[str, str, Any]] = []
        for task, slots in (await store.find_writes(self._source, thread, ns, record.id)).items():
            pairs = {}
            for slot, blob in slots.items():
                pending.append(await self._loader.load(blob))
                pairs[slot] = await self._loader.decode(self.serde, thread, pending[-1])
            if GIVEN in pairs:
                pairs[TAKEN] = max(
                    pairs.pop(GIVEN), pairs.get(TAKEN, [[RESUME, []]]), key=lambda answers: len(as_list(answers[-1][1]))
                )
            writes += [(task, channel, value) for slot in pairs.values() for channel, value in slot]
        self._contents[thread, ns] = contents, pending
        self._commits.saved.add(record.id)
        parent = to_config(thread, ns, record.parent) if record.parent else None
        return CheckpointTuple(to_config(thread, ns, record.id), checkpoint, metadata, parent, writes)

    def list(self, config: RunnableConfig | None, **selection: Any) -> Iterator[CheckpointTuple]:
        """Blocks, as the methods above do. It comes last, because its name hides the type `list`."""
        found = self.alist(config, **selection)

        async def next_one() -> CheckpointTuple | None:
            return await anext(found, None)

        while saved := self._wait(next_one()):
            yield saved


def _check_writer(config: RunnableConfig) -> None:
    """A subgraph that a failed run has left running must not write beside its retry."""
    if scope := find_scope(config):
        scope.check_not_replaced()
