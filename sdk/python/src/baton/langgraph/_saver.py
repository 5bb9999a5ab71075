"""Runs of a graph that outlast the attempts of a task."""

import asyncio
import dataclasses
import itertools
import uuid
from collections.abc import AsyncGenerator, Iterator, Mapping, Sequence
from contextlib import aclosing, contextmanager
from typing import Any

from langchain_core.messages import BaseMessage
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.types import Command

from baton import AppError, PermanentError, Reader, Task

from . import _failures, _watcher
from . import _store as store
from ._checkpoints import STATE_BYTES_MAX, Checkpoints
from ._messages import Event, Graph, name_node, read_added
from ._questions import Question, Questions
from ._refusals import BREAKPOINTS, find_refusal
from ._runs import Progress, Run, run_key
from ._store import digest, place, to_config
from ._watcher import Watcher

DEFAULT_THREAD = "main"
_END = object()


class BatonSaver(Checkpoints):
    """Keeps LangGraph's threads in a session. Create one in each run of a task or a handler.

    In a task it needs `keep_checkpoints`. In a call it writes with the transaction, and in a query it only reads. The
    latest checkpoint is the one that was committed last. A run fails with the AppError `thread_changed` if another
    has changed its thread meanwhile, and with `thread_too_large` if its state grows beyond `max_bytes`. `retry_on`
    has the types of errors that are worth another attempt, beside those of connections, timeouts and HTTP statuses.

    Use one task for each thread. Run the graph through `invoke`, `stream` or `stream_messages`, or it has no
    idempotency keys:

        keep_checkpoints(agent)

        @agent.task
        async def work(t: baton.Task[baton.NoState], text: str) -> None:
            saver = BatonSaver(t)
            graph = builder.compile(checkpointer=saver)
            async for update in saver.stream(graph, {"messages": [text]}, stream_mode="updates"):
                await t.emit(list(update))
    """

    def __init__(
        self,
        context: Reader,
        *,
        serde: SerializerProtocol | None = None,
        max_bytes: int | None = STATE_BYTES_MAX,
        retry_on: tuple[type[Exception], ...] = (),
    ) -> None:
        _failures.check_retry_on(retry_on)
        super().__init__(context, serde=serde, max_bytes=max_bytes)
        self._retry_on = retry_on
        #: Selects the session's default thread, as for `aget_state`.
        self.config: RunnableConfig = {"configurable": {"thread_id": DEFAULT_THREAD}}
        self._numbers = itertools.count(1)

    async def questions(self, config: RunnableConfig | None = None) -> Sequence[Question]:
        """Returns the open questions of a thread, also those of its subgraphs."""
        questions = await self._read_questions(self._complete(config))
        return [one.question for one in questions.open] if questions else []

    async def answer(self, id: str, value: Any, config: RunnableConfig | None = None) -> None:
        """Saves the answer to an open question, or raises the AppError `no_question`. Then run the graph with the input None."""
        config = self._complete(config)
        questions = await self._read_questions(config)
        if not questions or not any(one.question.id == id for one in questions.open):
            raise AppError(
                "no_question", "this question is not open: it has its answer, or was withdrawn", permanent=True
            )
        pairs = questions.match({id: value})
        async with self._commits.writing(place(config)[0], claims=False) as writer:
            await questions.save(writer, pairs)

    async def begin(self, input: Any, config: RunnableConfig | None = None) -> tuple[Any, RunnableConfig]:
        """Returns the input and config with which this attempt of the task runs the graph.

        Those are the arguments until the graph has saved its input. Later attempts continue from the last checkpoint, with
        the input None. That passes `interrupt_before` and `interrupt_after`, so ask for approvals with `interrupt()`.

        The config has a `thread_id` that is unique in the cluster, and that only this saver knows. Run the graph in the
        asyncio task that has called `begin`, so that it has idempotency keys.
        """
        progress, config = await self._find_run(config)
        input, config, watcher = await self._prepare(progress, None, input, config)
        _watcher.current.set(watcher)
        return input, config

    async def invoke(self, graph: Graph, input: Any, config: RunnableConfig | None = None, **options: Any) -> Any:
        """Is `graph.ainvoke` for a task. Each step is saved before the next begins, and a permanent failure ends the task."""
        check_graph(graph, options)
        progress, config = await self._find_run(config)
        input, config, watcher = await self._prepare(progress, graph, input, config)
        with self._running(config), watcher.watching():
            return await graph.ainvoke(input, config, **{**options, "durability": "sync"})

    async def stream(
        self, graph: Graph, input: Any, config: RunnableConfig | None = None, **options: Any
    ) -> AsyncGenerator[Any, None]:
        """Is `graph.astream` for a task, in the same way. A later attempt does not repeat what earlier ones have yielded."""
        check_graph(graph, options)
        progress, config = await self._find_run(config)
        input, config, _ = await self._prepare(progress, graph, input, config)
        async with aclosing(self._stream(graph, input, config, options)) as stream:
            async for item in stream:
                yield item

    async def stream_messages(
        self, graph: Graph, input: Any, config: RunnableConfig | None = None, **options: Any
    ) -> AsyncGenerator[BaseMessage, None]:
        """Is `stream` for the tokens and messages of the graph's nodes and subgraphs.

        A later attempt first yields the messages that earlier ones have saved, each as a whole, because the clients discard
        the outputs of an attempt that has failed.
        """
        async with aclosing(self.stream_outputs(graph, input, config, None, options)) as outputs:
            async for item, _ in outputs:
                if isinstance(item, BaseMessage):
                    yield item

    async def stream_outputs(
        self, graph: Graph, input: Any, config: RunnableConfig | None, turn: str | None, options: Mapping[str, Any]
    ) -> AsyncGenerator[tuple[BaseMessage | Event, str | None], None]:
        """Is `stream_messages` for an Agent, with custom events, and with the node of each message if that is known.

        If the run begins a turn, the turn gets the name `turn`, or else a name that derives from the task.
        """
        check_graph(graph, options)
        progress, config = await self._find_run(config)
        thread, ns, _ = place(config)
        base = to_config(thread, ns, progress.run.base) if progress.run.base else None
        if not progress.is_repeated and is_continuation(input):
            progress.run.earlier = [message.id for message in await read_added(graph, config, base) if message.id]
        input, run_config, _ = await self._prepare(progress, graph, input, config, turn)
        shown = set(progress.run.earlier)
        for message in await read_added(graph, config, base) if progress.is_repeated and is_continuation(input) else ():
            if message.id not in shown:
                shown.update([message.id] if message.id else [])
                yield message, None
        options = {**options, "stream_mode": ["messages", "custom"], "subgraphs": True}
        async with aclosing(self._stream(graph, input, run_config, options)) as stream:
            async for _, mode, data in stream:
                if mode == "custom":
                    yield Event(data), None
                elif data[0].id not in shown:  # the end of a subgraph repeats the messages of its earlier runs
                    yield data[0], name_node(data[1])

    async def is_stalled(self, config: RunnableConfig) -> bool:
        """Returns whether the run has stopped at a question, and yet none is open."""
        progress = self._runs.get(place(config)[0])
        return bool(progress and progress.is_asking) and not await self.questions(config)

    def _complete(self, config: RunnableConfig | None) -> RunnableConfig:
        selected = {**self.config["configurable"], **(config or {}).get("configurable", {})}
        selected["thread_id"] = self._place({"configurable": selected})[0]
        if not selected.get("checkpoint_id"):  # LangGraph takes even None for the wish to run finished nodes again
            selected.pop("checkpoint_id", None)
        return {**(config or {}), "configurable": selected}

    async def _read_questions(self, config: RunnableConfig) -> Questions | None:
        record = await self._find_record(config)
        return await Questions(self._loader, self._checked, record).read() if record else None

    async def _find_run(self, config: RunnableConfig | None) -> tuple[Progress, RunnableConfig]:
        if not isinstance(self._source, Task):
            raise TypeError("only a task has attempts: pass its context to BatonSaver")
        config = self._complete(config)
        thread, _, id = place(config)
        key = run_key(thread, self._source.idempotency_key, next(self._numbers))
        await self._commits.observe(thread)
        self._watchers.pop(thread, None)
        saved = await store.entries.get(self._source, key)
        if saved:
            run = Run(**saved)
        else:
            latest = None if id else await store.find_latest(self._source, thread, "")
            run = Run(latest.id if latest else id or "")
        progress = self._runs[thread] = Progress(key, run, is_repeated=bool(saved))
        if run.advanced:
            config["configurable"].pop("checkpoint_id", None)
        return progress, config

    async def _prepare(
        self, progress: Progress, graph: Graph | None, input: Any, config: RunnableConfig, new_turn: str | None = None
    ) -> tuple[Any, RunnableConfig, Watcher]:
        """Returns the arguments of the graph, and what must follow it."""
        thread = place(config)[0]
        turn = await self._find_turn(progress, input, config, new_turn or digest(progress.key))
        input = await self._take_input(progress, input, config)
        continues = is_continuation(input)
        # At a selected checkpoint, LangGraph begins the subgraphs anew, so their nodes get other tasks.
        questions = await self._read_questions(config) if continues and not place(config)[2] else None
        watcher = self._watchers[thread] = Watcher(
            f"{self._source.session} {turn}",
            questions.askers if questions else {},
            questions.unapproved if questions else set(),
            graph if continues else None,
        )
        id = await self._make_thread_id(thread)
        return input, {**config, "configurable": {**config["configurable"], "thread_id": id}}, watcher

    async def _find_turn(self, progress: Progress, input: Any, config: RunnableConfig, new_turn: str) -> str:
        """Returns the name of the run's turn. A new turn is stored with the run's first write, whichever that is."""
        thread, ns, selected = place(config)
        self._commits.new_turns.pop(thread, None)
        latest = await store.find_latest(self._source, thread, ns)
        continues = latest and is_continuation(input) and selected in (None, latest.id)
        if progress.is_repeated or continues:
            if turn := store.turn_of(await store.find_writer(self._source, thread)):
                return turn
            if latest:  # no run has saved it, as after update_state; a retry must find the same name
                new_turn = digest(latest.id)
        self._commits.new_turns[thread] = new_turn
        return new_turn

    async def _make_thread_id(self, thread: str) -> str:
        """Returns the id of a thread in the cluster. A later session with the same id has another salt."""
        while not (salt := await store.entries.get(self._source, store.SALT)):
            async with self._commits.writing(thread, claims=False) as writer:
                writer.batch.defaults[store.SALT] = str(uuid.uuid4())  # the run of another thread may come first
        id = str(uuid.uuid5(uuid.UUID(salt), thread))
        self._names[id] = thread
        return id

    async def _take_input(self, progress: Progress, input: Any, config: RunnableConfig) -> Any:
        """Returns what the graph has not yet saved of its input. It saves the answers in a Command itself."""
        if progress.run.advanced:
            return None
        if input is None:
            await self._prepare_replay(progress, config)
        if not isinstance(input, Command):
            return input
        if input.resume is not None:
            await self._save_answers(progress, input.resume, config)
        resume = {} if progress.run.resumed else input.resume  # with an empty map, LangGraph uses the saved answers
        if progress.run.updated:
            return None if resume is None else Command(resume=resume)
        return dataclasses.replace(input, resume=resume)

    async def _prepare_replay(self, progress: Progress, config: RunnableConfig) -> None:
        """LangGraph 1.1 would ask again at the old checkpoint, which has its answers and is not the latest. So a copy takes its place."""
        thread, ns, id = place(config)
        questions = await self._read_questions(config) if id and not ns else None
        if not questions or not questions.were_asked:
            return
        latest = await store.find_latest(self._source, thread, ns)
        if latest and latest.id == id:
            del config["configurable"]["checkpoint_id"]
        elif saved := await self.aget_tuple(to_config(thread, ns, id or "")):
            progress.steps[ns] = -1  # the copy is no step
            config["configurable"]["checkpoint_id"] = place(await self._copy_checkpoint(saved))[2]

    async def _save_answers(self, progress: Progress, resume: Any, config: RunnableConfig) -> None:
        thread, ns, id = place(config)
        latest = await store.find_latest(self._source, thread, ns) if id else None
        if latest and latest.id == id:  # LangGraph would begin the subgraphs anew
            del config["configurable"]["checkpoint_id"]
        questions = None if progress.run.resumed else await self._read_questions(config)
        # If no question was asked, as after update_state, the first question that comes up takes the answer.
        if questions and questions.were_asked:
            pairs = questions.match(resume)
            async with self._commits.writing(thread) as writer:
                await questions.save(writer, pairs)
                progress.save(writer.batch.entries, resumed=True)

    async def _stream(
        self, graph: Graph, input: Any, config: RunnableConfig, options: Mapping[str, Any]
    ) -> AsyncGenerator[Any, None]:
        watcher = self._watchers[self._place(config)[0]]
        stream: Any = graph.astream(input, config, **{**options, "durability": "sync"})
        with self._running(config):
            async with aclosing(stream):
                while True:
                    with watcher.watching():  # not across a yield: the caller may be following another graph too
                        item = await anext(stream, _END)
                    if item is _END:
                        break
                    yield item

    @contextmanager
    def _running(self, config: RunnableConfig) -> Iterator[None]:
        """Surrounds the run of a graph, and makes each error permanent that another attempt would not mend."""
        thread = self._place(config)[0]
        watcher = self._watchers[thread]
        try:
            yield
            watcher.check()
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if watcher.failure and task and not task.cancelling():  # it is a node's own error
                raise watcher.failure
            raise
        except Exception as error:
            if watcher.failure:
                raise watcher.failure
            if _failures.is_transient(error, self._retry_on):
                raise
            raise _failures.make_permanent(error) from error
        finally:
            self._watchers.pop(thread, None)


def is_continuation(input: Any) -> bool:
    """Returns whether a graph continues from its checkpoint with this input, instead of beginning at its start."""
    return input is None or isinstance(input, Command)


def check_graph(graph: Graph, options: Mapping[str, Any]) -> None:
    if not isinstance(graph.checkpointer, BatonSaver):
        raise PermanentError("the graph does not use this saver: compile it with checkpointer=saver")
    if options.get("interrupt_before") or options.get("interrupt_after"):
        raise PermanentError(BREAKPOINTS)
    if refusal := find_refusal(graph):
        raise PermanentError(refusal)
