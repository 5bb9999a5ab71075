"""LangGraph's interface of a checkpointer."""

import asyncio
import secrets
from collections.abc import AsyncIterator, Container, Coroutine, Iterator, Sequence
from datetime import UTC, datetime
from typing import Any, TypeVar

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
from langgraph.checkpoint.serde.types import ERROR, INTERRUPT, RESUME, TASKS
from langgraph.constants import START

from baton import AppError, PermanentError, Reader, Task, Tx

from . import _store as store
from ._blobs import Loader, Version, size_of
from ._commits import Commits
from ._deltas import read_history
from ._prune import prune
from ._questions import as_list
from ._refusals import STATEFUL_SUBGRAPH, TRIGGER
from ._runs import Progress, run_key
from ._serializer import CheckedSerializer
from ._store import ASKED, COMMAND_TASK, GIVEN, RESULT, TAKEN, Blob, Record, Writes, digest, place, to_config
from ._watcher import Watcher

T = TypeVar("T")

#: Leaves room for the rest of the 16 MiB that a handler may read.
STATE_BYTES_MAX = 14 << 20
# A thread that is full still takes some pending writes, as for an update that shortens it.
_WRITE_SLACK_BYTES = 512 << 10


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
        #: What follows the graph that is running, by thread.
        self._watchers: dict[str, Watcher] = {}
        #: The name of a thread in the session, by the id that its running graph has for it.
        self._names: dict[str, str] = {}
        #: The values and the pending writes of the last checkpoint that was read or written, by thread and namespace.
        self._contents: dict[tuple[str, str], tuple[list[Version], list[Version]]] = {}
        #: The namespace, checkpoint and task that have raised an interrupt, by its id. Outer tasks pass it on later.
        self._askers: dict[str, tuple[str, str, str]] = {}

    @property
    def _checked(self) -> CheckedSerializer:
        """The attribute `serde` itself is not wrapped, because LangGraph replaces it in its strict mode, by its type."""
        return CheckedSerializer(self.serde)

    def _place(self, config: RunnableConfig) -> tuple[str, str, str | None]:
        thread, ns, id = place(config)
        return self._names.get(thread, thread), ns, id

    def get_next_version(self, current: str | None, channel: None) -> str:
        """Versions are unique, so that the branches of a thread do not replace each other's values."""
        return f"{int(str(current or 0).partition('.')[0]) + 1:012}.{secrets.token_hex(8)}"

    async def aget_tuple(self, config: RunnableConfig) -> CheckpointTuple | None:
        thread, ns, id = self._place(config)
        if ns and ":" not in ns and config["configurable"].get("checkpoint_map"):  # other subgraphs have a task's id
            raise PermanentError(STATEFUL_SUBGRAPH)
        async with self._commits.lock:
            if not ns and isinstance(self._source, (Task, Tx)):
                await self._commits.observe(thread)
            record = await self._find_record(config)
            if not id:
                self._commits.latest[thread, ns] = record.id if record else ""
            if not record:
                return None
            saved = await self._load(record, *await self._load_body(record))
            if place(config)[0] in self._names:
                await self._continue_run(config, record, saved)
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
        thread, ns, parent = self._place(config)
        values = checkpoint["channel_values"]
        commits = self._commits
        progress = self._runs.get(thread)
        is_step = metadata.get("source") == "loop"
        if is_step and (watcher := self._watchers.get(thread)):
            watcher.check_step(ns)
        counters = {
            channel: value
            for channel, value in (progress.counters.get(ns, {}) if progress else {}).items()
            if channel in checkpoint["channel_versions"] and channel not in values
        }
        changed = {
            channel: await self._serialize(thread, values[channel], [(channel, values[channel])])
            for channel in new_versions
            if channel in values
        }
        body = await self._serialize(
            thread, [{**checkpoint, "channel_values": {}}, get_checkpoint_metadata(config, metadata)]
        )
        async with commits.writing(thread) as writer:
            for channel, serialized in changed.items():
                version = commits.values[thread, ns, channel] = await writer.add(
                    serialized, commits.values.get((thread, ns, channel)), has_sends=channel == TASKS
                )
                writer.batch.entries[store.value_key(thread, ns, channel, new_versions[channel])] = store.to_entry(
                    version.blob
                )
            for channel in new_versions.keys() - values.keys():
                commits.values.pop((thread, ns, channel), None)
            contents = [
                commits.values[thread, ns, channel]
                for channel in _list_channels(checkpoint, values)
                if (thread, ns, channel) in commits.values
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
                counters=counters,
            )
            writer.batch.record = record
            if (thread, ns) in commits.latest:
                writer.batch.latest = commits.latest[thread, ns]
                commits.latest[thread, ns] = record.id
            if progress:
                record.run = progress.key
                record.steps = progress.steps[ns] = (
                    1 if metadata.get("source") == "input" else progress.steps.get(ns, 0) + 1
                )
                progress.is_asking &= bool(ns)
                progress.save(writer.batch.entries, advanced=progress.run.advanced or not ns)
        if progress and is_step:
            progress.check_steps(record.steps, config)
        return to_config(thread, ns, checkpoint["id"])

    async def aput_writes(
        self, config: RunnableConfig, writes: Sequence[tuple[str, Any]], task_id: str, task_path: str = ""
    ) -> None:
        thread, ns, id = self._place(config)
        if task_id == COMMAND_TASK:  # the Command's copy of an answer would also answer the node's next question
            writes = [write for write in writes if write[0] != RESUME]
        slots: dict[str, list[Any]] = {}
        for channel, value in writes:
            if channel == ERROR and isinstance(value, BaseException):
                value = repr(value)  # as LangGraph's serializer would return it
            slots.setdefault(str(-WRITES_IDX_MAP.get(channel, 0)), []).append([channel, value])
        progress = self._runs.get(thread)
        counters = {}
        if progress and (watcher := self._watchers.get(thread)):
            if RESULT in slots:
                watcher.check_result(task_id, took_answers=TAKEN in slots)
            # LangGraph has taken the updates of untracked channels out of the writes.
            tracked = {channel for channel, _ in writes}
            counters = {key: value for key, value in watcher.counters.pop(task_id, {}).items() if key not in tracked}
            progress.counters.setdefault(ns, {}).update(counters)
        if not slots:
            return
        serialized = {slot: await self._serialize(thread, pairs, pairs) for slot, pairs in slots.items()}
        taken = len(as_list(slots[TAKEN][-1][1])) if TAKEN in slots else 0
        interrupts = [
            one.id for channel, value in writes if channel == INTERRUPT for one in as_list(value) if hasattr(one, "id")
        ]
        askers = {interrupt: self._askers.setdefault(interrupt, (ns, id or "", task_id)) for interrupt in interrupts}
        async with self._commits.writing(thread) as writer:
            for slot, data in serialized.items():
                version = await writer.add(data, has_sends=any(channel == TASKS for channel, _ in slots[slot]))
                values, pending = self._contents.setdefault((thread, ns), ([], []))
                pending.append(version)
                self._check_size(thread, ns, values + pending, _WRITE_SLACK_BYTES)
                entry = Writes(
                    **vars(version.blob),
                    path=task_path,
                    taken=taken if slot == ASKED else None,
                    askers=askers if slot == ASKED else {},
                )
                if progress and counters and slot == RESULT:
                    entry.counters = counters
                    entry.run = progress.key
                target = writer.batch.defaults if slot == RESULT and task_id != COMMAND_TASK else writer.batch.entries
                target[f"{store.writes_prefix(thread, ns, id)}{task_id}/{slot}"] = store.to_entry(entry)
            if progress:
                run = progress.run
                progress.is_asking |= ASKED in slots and not ns
                progress.save(
                    writer.batch.entries,
                    updated=run.updated or task_id == COMMAND_TASK,
                    resumed=run.resumed or TAKEN in slots,
                )

    async def _copy_checkpoint(self, saved: CheckpointTuple) -> RunnableConfig:
        """Saves a checkpoint again as the latest, with a new id and no pending writes."""
        thread, ns, _ = place(saved.config)
        checkpoint = saved.checkpoint.copy()
        checkpoint["id"] = str(uuid6(clock_seq=saved.metadata.get("step", 0)))
        checkpoint["ts"] = datetime.now(UTC).isoformat()
        parent = saved.parent_config or {"configurable": {"thread_id": thread, "checkpoint_ns": ns}}
        return await self.aput(parent, checkpoint, {**saved.metadata, "source": "fork"}, {})

    async def adelete_thread(self, thread_id: str) -> None:
        """Deletes a thread. A call can delete up to 16 MiB, and a task any thread."""
        thread = self._names.get(str(thread_id), str(thread_id))
        async with self._commits.lock:
            self._commits.forget(thread)
            await store.delete_thread(self._source, thread)

    async def aprune(self, thread_ids: Sequence[str], *, strategy: str = "keep_latest", keep: int = 1) -> None:
        """Deletes all but the latest `keep` checkpoints of some threads, or with the strategy "delete" the threads.

        A call can prune a thread of up to 16 MiB, and a task any thread. One with delta channels raises the AppError `delta_channels`.
        """
        if isinstance(thread_ids, str) or strategy not in ("keep_latest", "delete") or keep < 1:
            raise ValueError('pass a list of threads, the strategy "keep_latest" or "delete", and a positive `keep`')
        task = self._source.idempotency_key if isinstance(self._source, Task) else ""
        for thread in [self._names.get(id, id) for id in map(str, thread_ids)]:
            if strategy == "delete":
                await self.adelete_thread(thread)
                continue
            async with self._commits.lock:
                self._commits.forget(thread)
                await prune(self._loader, self._checked, thread, keep, lambda number: run_key(thread, task, number))

    async def aget_delta_channel_history(self, *, config: RunnableConfig, channels: Sequence[str]) -> Any:
        return await read_history(self._loader, self._checked, await self._find_record(config), channels)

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

    async def _serialize(self, thread: str, value: Any, parts: Sequence[Sequence[Any]] = ()) -> tuple[str, bytes]:
        """Does not yield before it has the bytes, because the graph may go on to change the value."""
        try:
            return self._checked.dumps_typed(value, parts)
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

    async def _continue_run(self, config: RunnableConfig, record: Record, saved: CheckpointTuple) -> None:
        """Gives a graph that has loaded a checkpoint the steps and the counters of the run's earlier attempts."""
        progress = self._runs[record.thread]
        ns = record.ns
        if watcher := self._watchers.get(record.thread):
            watcher.check_checkpoint(saved)
        if not progress.is_repeated or ns in progress.steps:
            return
        writes: list[tuple[str, str, Any]] = []
        if record.run == progress.key:
            progress.check_steps(record.steps, config)
            progress.steps[ns] = record.steps
            # A checkpoint cannot fill an untracked channel, but the update of a Command can.
            writes += [(COMMAND_TASK, channel, value) for channel, value in record.counters.items()]
        for task, slots in (await store.find_writes(self._source, record.thread, ns, record.id)).items():
            for slot in slots.values():
                if slot.run == progress.key:
                    writes += [(task, channel, value) for channel, value in slot.counters.items()]
        progress.counters[ns] = {channel: value for _, channel, value in writes}
        assert saved.pending_writes is not None
        saved.pending_writes.extend(writes)

    async def _find_record(self, config: RunnableConfig) -> Record | None:
        thread, ns, id = self._place(config)
        return await (
            store.find_record(self._source, thread, ns, id) if id else store.find_latest(self._source, thread, ns)
        )

    async def _list_records(self, config: RunnableConfig, before: str | None) -> AsyncIterator[Record]:
        """Yields the selected records, the latest first."""
        selected = config.get("configurable", {})
        thread, ns, id = selected.get("thread_id"), selected.get("checkpoint_ns"), selected.get("checkpoint_id")
        thread = self._names.get(str(thread), thread)
        if thread is not None and ns is not None and not id:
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
        checkpoint, metadata = await self._loader.decode(self._checked, record.thread, record.body)
        return checkpoint, metadata

    async def _load(self, record: Record, checkpoint: Checkpoint, metadata: CheckpointMetadata) -> CheckpointTuple:
        thread = record.thread
        ns = record.ns
        contents = []
        for channel in _list_channels(checkpoint, record.channels):
            if entry := await store.entries.get(
                self._source, store.value_key(thread, ns, channel, checkpoint["channel_versions"][channel])
            ):
                version = self._commits.values.get((thread, ns, channel))
                if not version or version.blob != Blob(**entry):
                    version = self._commits.values[thread, ns, channel] = await self._loader.load(Blob(**entry))
                contents.append(version)
                checkpoint["channel_values"][channel] = await self._loader.decode(self._checked, thread, version)
            else:
                self._commits.values.pop((thread, ns, channel), None)
        pending = []
        writes: list[tuple[str, str, Any]] = []
        for task, slots in (await store.find_writes(self._source, thread, ns, record.id)).items():
            pairs = {}
            for slot, blob in slots.items():
                pending.append(await self._loader.load(blob))
                pairs[slot] = await self._loader.decode(self._checked, thread, pending[-1])
            if GIVEN in pairs:
                pairs[TAKEN] = max(
                    pairs.pop(GIVEN), pairs.get(TAKEN, [[RESUME, []]]), key=lambda answers: len(as_list(answers[-1][1]))
                )
            writes += [(task, channel, value) for slot in pairs.values() for channel, value in slot]
        self._contents[thread, ns] = contents, pending
        parent = to_config(thread, ns, record.parent) if record.parent else None
        return CheckpointTuple(to_config(thread, ns, record.id), checkpoint, metadata, parent, writes)

    def list(self, config: RunnableConfig | None, **selection: Any) -> Iterator[CheckpointTuple]:
        """Blocks, as the methods above do. It comes last, because its name hides the type `list`."""
        found = self.alist(config, **selection)

        async def next_one() -> CheckpointTuple | None:
            return await anext(found, None)

        while saved := self._wait(next_one()):
            yield saved


def _list_channels(checkpoint: Checkpoint, filled: Container[str]) -> list[str]:
    """Returns the channels that may have a value in a checkpoint. Its graph has had values for those in `filled`.

    A graph passes on the versions of the channels that it does not know, so they keep their values for a graph that
    does. The trigger of an unknown node is not kept: its turn was abandoned.
    """
    return [
        channel
        for channel in checkpoint["channel_versions"]
        if channel in filled or not (channel == START or channel.startswith(TRIGGER))
    ]
