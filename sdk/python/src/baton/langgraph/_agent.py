"""A graph as a part of a session type."""

import base64
import dataclasses
import inspect
import json
import logging
import secrets
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Literal

from langchain_core.messages import BaseMessage
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.pregel import Pregel
from langgraph.types import Command

from baton import AppError, Outcome, Reader, SessionType, Task, Tx, View

from . import _edits, _failures
from . import _store as store
from ._checkpoints import STATE_BYTES_MAX
from ._deltas import has_deltas
from ._messages import Event, Graph, close_tool_calls, default_show, find_messages, mend_text, read_state
from ._prune import refuse_deltas
from ._questions import Question
from ._refusals import find_refusal
from ._saver import DEFAULT_THREAD, BatonSaver
from ._serializer import CheckedSerializer

log = logging.getLogger("baton")

# The names of the task, which is also the topic of its outputs, and of the push at its end.
_TASK = "turn"
_ENDED = "ended"
# Below the 1023 KiB of a query's reply.
_PAGE_BYTES_MAX = 900 << 10
# Lets an edit take in the pending writes of a thread that is full.
_EDIT_SLACK_BYTES = 768 << 10


@dataclass(frozen=True)
class Status:
    """What a thread is doing."""

    running: bool
    questions: Sequence[Question]
    #: The code with which its last run has failed, or "stopped". An edit or a pruning that has failed since comes first.
    error: str | None


@dataclass(frozen=True)
class Ended:
    """The end of a run, an edit, a pruning or a deletion."""

    thread: str
    #: The code with which it has failed, or "stopped". The text of an error may hold secrets, and is only in the log.
    error: str | None
    #: An answer has arrived meanwhile, so that the next run has begun.
    running: bool = False


@dataclass
class _Work:
    """The input of the task."""

    kind: Literal["start", "resume", "edit", "prune", "delete"]
    #: The serialized input or update: its type, and its bytes in base64.
    value: tuple[str, str] | None = None
    checkpoint: str | None = None
    keep: int = 1
    #: The name of the turn that it begins.
    turn: str | None = None


@dataclass
class _Note:
    """What the handlers know of a thread's task. Its entry has one size, so that a task can end in a session that is full."""

    #: The kind of the work that runs, or "again" if it must resume once more for an answer.
    work: str = ""
    #: How the last run has ended.
    error: str = ""
    #: How the last edit, pruning or deletion since then has ended.
    upkeep_error: str = ""
    #: The last run has ended before a checkpoint had its input.
    has_input: bool = False

    def save(self, tx: Tx[Any], thread: str) -> None:
        store.entries.set(
            tx, store.agent_key(thread), f"{self.work:8}{self.error:64}{self.upkeep_error:64}{self.has_input:d}"
        )

    @staticmethod
    async def read(source: Reader, thread: str) -> "_Note | None":
        text = await store.entries.get(source, store.agent_key(thread))
        return _Note(text[:8].strip(), text[8:72].strip(), text[72:136].strip(), text[136:] == "1") if text else None


class _Input:
    """The input of a run, which is kept so that `retry` has it if the run ends before its first checkpoint."""

    @staticmethod
    async def save(tx: Tx[Any], thread: str, work: _Work) -> None:
        assert work.value
        latest = await _find_latest_id(tx, thread)
        entry = {"value": list(work.value), "checkpoint": work.checkpoint, "turn": work.turn, "latest": latest}
        store.entries.set(tx, store.input_key(thread), entry)

    @staticmethod
    async def read(tx: Tx[Any], thread: str) -> _Work | None:
        """Returns nothing if the thread has got a checkpoint since."""
        entry = await store.entries.get(tx, store.input_key(thread))
        if not entry or entry["latest"] != await _find_latest_id(tx, thread):
            return None
        return _Work("start", (entry["value"][0], entry["value"][1]), entry["checkpoint"], turn=entry["turn"])

    @staticmethod
    def delete(tx: Tx[Any], thread: str) -> None:
        store.entries.delete(tx, store.input_key(thread))


class Agent:
    """Runs a compiled graph in the sessions of a type. Call its methods from your handlers: it adds none that a client can call.

    It adds the task `turn`, whose outputs are the graph's tokens, messages and events, and pushes an Ended with the topic `ended`.
    A thread does one thing at a time. Meanwhile `start`, `retry`, `edit` and `prune` raise the AppError `busy`.
    A method's `thread` is "main" by default.
    `start` and `edit` drop an input that the graph has not yet put into its state: call `retry` first to keep it.
    A session type can have one agent.

    history: how many checkpoints a thread keeps after a run that has not failed. By default it keeps all.
    context: gets the task, whose `key` is the thread, and returns the context of a run.
    show: returns what clients get of a token, a message or an Event, or None to hide it. Its second argument is the node,
        such as "model", or "tools/model" in a subgraph. That is None for an Event, and for a message read from the thread.
        A result without a JSON form fails the run. Events are not stored, so clients discard them after a crash.
        Return `default_show(item)` for the usual form, or your own JSON.
    retry_on: the types of errors that are worth another attempt, beside these: an OSError, a transport error of httpx,
        a NodeTimeoutError, an AppError that is not `permanent`, the HTTP statuses 408, 409, 425, 429 and 5xx, and errors
        raised `from` any of them.
    serde: the serializer, by default LangGraph's.
    max_bytes: the limit of a thread's state. The default is 14 MiB, because a handler reads at most 16 MiB.
    attempts, timeout: those of the task, by default 5 and 600 seconds.

    Raises TypeError for a graph that has one of these:

    - `interrupt_before` or `interrupt_after`, because a later attempt would pass them. Use `interrupt()`.
    - A node's RetryPolicy, because it would ask answered questions again. Use `retry_on`.
    - A subgraph with checkpointer=True, because a later attempt would ignore its input. Use the outer graph's state.
    """

    def __init__(
        self,
        type: SessionType[Any],
        graph: Graph,
        *,
        history: int | None = None,
        context: Callable[[Task[Any]], Awaitable[Any]] | None = None,
        show: Callable[[BaseMessage | Event, str | None], Any] = default_show,
        retry_on: tuple[type[Exception], ...] = (),
        serde: SerializerProtocol | None = None,
        max_bytes: int | None = STATE_BYTES_MAX,
        attempts: int = 5,
        timeout: float | None = None,
    ) -> None:
        if not isinstance(graph, Pregel) or graph.checkpointer:
            raise TypeError("pass a graph that is compiled without a checkpointer, such as builder.compile()")
        if refusal := find_refusal(graph):
            raise TypeError(refusal)
        _check_show(show)
        _failures.check_retry_on(retry_on)
        if history is not None and history < 1:
            raise ValueError(f"history must be at least 1, not {history}")
        if history and has_deltas(graph):
            raise TypeError(refuse_deltas().message)
        self._graph = graph
        self._history = history
        self._context = context
        self._show = show
        self._retry_on = retry_on
        self._serde = serde
        self._max_bytes = max_bytes
        self._on_end: Callable[[Tx[Any], Ended], Awaitable[None]] | None = None

        async def turn(t: Task[Any], work: _Work) -> str:
            await self._perform(t, work)
            return work.kind

        async def done(tx: Tx[Any], outcome: Outcome[str]) -> None:
            await self._end(
                tx, outcome.key, outcome.error.code if outcome.error else None, has_edited=outcome.result == "edit"
            )

        store.keep_checkpoints(type)
        self._task = type.task(name=_TASK, attempts=attempts, timeout=timeout)(turn)
        type.done(self._task)(done)

    def on_end(self, hook: Callable[[Tx[Any], Ended], Awaitable[None]]) -> Callable[[Tx[Any], Ended], Awaitable[None]]:
        """Declares a function that runs in the transaction that pushes `ended`. If it raises, the run ends all the same."""
        self._on_end = hook
        return hook

    async def start(
        self, tx: Tx[Any], input: Any, *, thread: str = DEFAULT_THREAD, checkpoint: str | None = None
    ) -> None:
        """Runs the graph with an input, which withdraws the open questions. With a `checkpoint` it forks the thread there.

        `graph(view).aget_state_history(config)` has the ids of the checkpoints.
        """
        await _check_checkpoint(tx, thread, checkpoint)
        work = _Work("start", self._pack(tx, input), checkpoint, turn=secrets.token_hex(16))
        self._begin(tx, thread, work)
        # These continue a run, and may take effect without a checkpoint.
        if isinstance(input, Command) or (input is None and not checkpoint):
            _Input.delete(tx, thread)
        else:
            await _Input.save(tx, thread, work)

    async def answer(self, tx: Tx[Any], id: str, value: Any, *, thread: str = DEFAULT_THREAD) -> None:
        """Saves the answer to an open question and continues, or raises the AppError `no_question`. Other answers may still be running."""
        if not await self._takes_answers(tx, thread):
            raise (
                _busy()
                if tx.task(_TASK, key=thread)
                else AppError("no_question", "a new input has withdrawn this question", permanent=True)
            )
        await self._saver(tx).answer(id, value, _select(thread))
        if tx.task(_TASK, key=thread):
            _Note("again").save(tx, thread)
        else:
            self._begin(tx, thread, _Work("resume"))

    async def retry(self, tx: Tx[Any], *, thread: str = DEFAULT_THREAD) -> None:
        """Continues a run that has failed or was stopped, with the answers that it had."""
        if tx.task(_TASK, key=thread):
            raise _busy()
        if work := await _Input.read(tx, thread):
            await _check_checkpoint(tx, thread, work.checkpoint)
        elif not await store.find_latest(tx, thread, ""):
            raise AppError("no_checkpoint", "the thread has no run to continue")
        self._begin(tx, thread, work or _Work("resume"))

    async def stop(self, tx: Tx[Any], *, thread: str = DEFAULT_THREAD) -> bool:
        """Cancels the run of the graph, and returns whether there was one. The finished steps stay."""
        note = await _Note.read(tx, thread)
        if not (note and note.work and tx.cancel_task(_TASK, key=thread)):
            return False
        _Note("resume").save(tx, thread)  # not again
        await self._end(tx, thread, "stopped")
        return True

    async def edit(self, tx: Tx[Any], update: Mapping[str, Any], *, thread: str = DEFAULT_THREAD) -> None:
        """Applies an update with the state's reducers, and deletes all earlier checkpoints. So what the update removes is gone.

        It ends an unfinished run, and withdraws its questions. If it fails, it changes nothing.
        With RemoveMessage, remove a tool call together with its results, or providers reject the history.
        """
        if not update or not update.keys() <= self._graph.channels.keys():
            raise ValueError("an update needs one or more keys of the graph's state")
        self._check_prunable()
        self._begin(tx, thread, _Work("edit", self._pack(tx, dict(update))))

    async def prune(self, tx: Tx[Any], *, keep: int = 1, thread: str = DEFAULT_THREAD) -> None:
        """Deletes all but the latest `keep` checkpoints."""
        if keep < 1:
            raise ValueError(f"keep must be at least 1, not {keep}")
        self._check_prunable()
        self._begin(tx, thread, _Work("prune", keep=keep))

    async def delete(self, tx: Tx[Any], *, thread: str = DEFAULT_THREAD) -> None:
        """Stops the thread's run, and deletes the thread."""
        await self.stop(tx, thread=thread)
        self._begin(tx, thread, _Work("delete"))

    async def destroy(self, tx: Tx[Any]) -> None:
        """Stops the runs of all threads, so that `on_end` runs for each, and deletes the session."""
        for thread in tx.task_keys(_TASK):
            await self.stop(tx, thread=thread)
        for thread in tx.task_keys(_TASK):  # or they would be listed as dead letters
            tx.cancel_task(_TASK, key=thread)
        tx.destroy()

    async def status(self, view: View[Any], *, thread: str = DEFAULT_THREAD) -> Status:
        """Lists the questions that `answer` would take. It does not read the state of the graph."""
        note = await _Note.read(view, thread) or _Note()
        questions = (
            await self._saver(view).questions(_select(thread)) if await self._takes_answers(view, thread) else []
        )
        return Status(view.task(_TASK, key=thread) is not None, questions, note.upkeep_error or note.error or None)

    async def messages(
        self, source: Reader, *, before: str | None = None, limit: int = 100, thread: str = DEFAULT_THREAD
    ) -> list[Any]:
        """Returns the last messages before the one with an id, as `show` has them: up to `limit`, and as many as fit in a query's reply."""
        messages = find_messages(await read_state(self.graph(source), _select(thread)))
        end = (
            next((index for index, message in enumerate(messages) if message.id == before), 0)
            if before
            else len(messages)
        )
        page: list[Any] = []
        size = 0
        for message in reversed(messages[:end]):
            shown = self._show(message, None)
            if shown is None:
                continue
            size += len(json.dumps(shown, default=str))
            if len(page) >= limit or (page and size > _PAGE_BYTES_MAX):
                break
            page.append(shown)
        return page[::-1]

    def graph(self, source: Reader) -> Graph:
        """Returns the graph with a saver for a handler, as for `aget_state` and `aget_state_history`."""
        return self._attach(self._saver(source))

    def _saver(self, source: Reader) -> BatonSaver:
        return BatonSaver(source, serde=self._serde, max_bytes=self._max_bytes, retry_on=self._retry_on)

    def _attach(self, saver: BatonSaver) -> Graph:
        return self._graph.copy({"checkpointer": saver})

    def _pack(self, tx: Tx[Any], value: Any) -> tuple[str, str]:
        parts = value.items() if isinstance(value, dict) else ()
        type, data = CheckedSerializer(self._saver(tx).serde).dumps_typed(value, parts)
        return type, base64.b64encode(data).decode()

    def _check_prunable(self) -> None:
        if has_deltas(self._graph):
            raise refuse_deltas()

    async def _takes_answers(self, view: View[Any], thread: str) -> bool:
        """Other work than a resumed run may withdraw the questions."""
        note = await _Note.read(view, thread) or _Note()
        return note.work in ("resume", "again") if view.task(_TASK, key=thread) else not note.has_input

    def _begin(self, tx: Tx[Any], thread: str, work: _Work) -> None:
        if tx.task(_TASK, key=thread):
            raise _busy()
        if work.kind in ("start", "resume"):  # the other kinds make room, and must not need any
            _Note(work.kind).save(tx, thread)
        tx.start_task(self._task, work, key=thread)

    async def _end(self, tx: Tx[Any], thread: str, error: str | None, *, has_edited: bool = False) -> None:
        note = await _Note.read(tx, thread)
        if note and (note.work or has_edited):
            has_input = bool(error and await _Input.read(tx, thread))
            if not has_input:
                _Input.delete(tx, thread)
            _Note(error=error or "", has_input=has_input).save(tx, thread)
        elif note:
            dataclasses.replace(note, upkeep_error=error or "").save(tx, thread)
        ended = Ended(thread, error, running=note is not None and note.work == "again")
        if ended.running:
            self._begin(tx, thread, _Work("resume"))
        tx.push(_ENDED, dataclasses.asdict(ended))
        await self._call_hook(tx, ended)

    async def _call_hook(self, tx: Tx[Any], ended: Ended) -> None:
        """A hook that failed the transaction would keep the thread busy for good."""
        try:
            if self._on_end:
                await self._on_end(tx, ended)
        except Exception:
            log.exception("on_end has failed for the thread %r of %s", ended.thread, tx.session)
            if not ended.error and (note := await _Note.read(tx, ended.thread)):
                dataclasses.replace(note, upkeep_error="on_end_failed").save(tx, ended.thread)

    async def _perform(self, t: Task[Any], work: _Work) -> None:
        saver = self._saver(t)
        serde = CheckedSerializer(saver.serde)
        try:
            value = None
            if work.value:
                type, data = work.value
                value = serde.loads_typed((type, base64.b64decode(data)))
            if work.kind == "delete":
                await saver.adelete_thread(t.key)
            elif work.kind == "prune":
                await saver.aprune([t.key], keep=work.keep)
            elif work.kind == "edit":
                await self._edit(t, value or {})
            else:
                await self._run(t, saver, value, work)
        except Exception as error:
            if isinstance(error, AppError):  # clients get only its code, and the SDK logs only other exceptions
                log.warning("the thread %r of %s has failed: %s", t.key, t.session, error)
            if _failures.is_transient(error, self._retry_on):
                raise
            raise _failures.make_permanent(error) from error

    async def _run(self, t: Task[Any], saver: BatonSaver, input: Any, work: _Work) -> None:
        if not t.resume:
            graph = self._attach(saver)
            config = _select(t.key, work.checkpoint)
            options = {"context": await self._context(t)} if self._context else {}
            input = await close_tool_calls(graph, config, input)
            async with aclosing(saver.stream_outputs(graph, input, config, work.turn, options)) as outputs:
                async for item, node in outputs:
                    if (shown := self._show(item, node)) is not None:
                        await t.emit(mend_text(shown))
            # The note is read last, because an answer that closes the question changes it too.
            if await saver.is_stalled(_select(t.key)) and (await _Note.read(t, t.key) or _Note()).work != "again":
                raise AppError(
                    "question_lost",
                    "a node has asked a question that cannot be answered: continue with retry, or begin anew",
                    permanent=True,
                )
        if self._history:
            await t.checkpoint("ran")  # keeps the outputs, which no later attempt could repeat
            await saver.aprune([t.key], keep=self._history)

    async def _edit(self, t: Task[Any], update: dict[str, Any]) -> None:
        saver = BatonSaver(t, serde=self._serde, max_bytes=self._max_bytes and self._max_bytes + _EDIT_SLACK_BYTES)
        unsaved, _ = await saver.begin(update, _select(t.key))
        if unsaved:
            await _edits.edit(saver, self._graph, _select(t.key), update)
        await saver.aprune([t.key])


def _check_show(show: Callable[..., Any]) -> None:
    try:
        inspect.signature(show).bind(None, None)
    except TypeError:
        raise TypeError("show gets a message or an Event, and its node: declare it as show(item, node)") from None


def _select(thread: str, checkpoint: str | None = None) -> RunnableConfig:
    return {"configurable": {"thread_id": thread, **({"checkpoint_id": checkpoint} if checkpoint else {})}}


async def _find_latest_id(source: Reader, thread: str) -> str:
    latest = await store.find_latest(source, thread, "")
    return latest.id if latest else ""


async def _check_checkpoint(source: Reader, thread: str, checkpoint: str | None) -> None:
    if checkpoint and not await store.find_record(source, thread, "", checkpoint):
        raise AppError("no_checkpoint", "the thread has no such checkpoint: it may have been pruned")


def _busy() -> AppError:
    return AppError("busy", "the agent is still working on this thread: wait for the push `ended`, or stop it")
