"""Runs of a graph that outlast the attempts of a task."""

import dataclasses
import itertools
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager
from typing import Any

from langchain_core.messages import BaseMessage
from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.types import Command

from baton import AppError, PermanentError, Reader, Task

from . import _failures
from . import _store as store
from ._checkpoints import STATE_BYTES_MAX, Checkpoints
from ._messages import Graph, Retractions, read_added
from ._questions import Question, Questions
from ._runs import Progress, Run, run_key
from ._store import place, to_config

DEFAULT_THREAD = "main"
BREAKPOINTS = "a later attempt would pass interrupt_before and interrupt_after unasked: call interrupt() in a node"


class BatonSaver(Checkpoints):
    """Keeps LangGraph's threads in a session. Create one in each run of a task or a handler.

    In a task it needs `keep_checkpoints`. In a call it writes with the transaction, and in a query it only reads. The
    latest checkpoint is the one that was committed last. A run fails with the AppError `thread_changed` if another
    has changed its thread meanwhile, and with `thread_too_large` if its state grows beyond `max_bytes`.
    """

    def __init__(
        self, context: Reader, *, serde: SerializerProtocol | None = None, max_bytes: int | None = STATE_BYTES_MAX
    ) -> None:
        super().__init__(context, serde=serde, max_bytes=max_bytes)
        #: Selects the session's default thread.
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
        """
        progress, config = await self._find_run(config)
        return await self._take_input(progress, input, config), config

    async def invoke(self, graph: Graph, input: Any, config: RunnableConfig | None = None, **options: Any) -> Any:
        """Is `graph.ainvoke` for a task. Each step is saved before the next begins, and a permanent failure ends the task."""
        check_graph(graph, options)
        input, config = await self.begin(input, config)
        async with self._failing(graph, config):
            return await graph.ainvoke(input, config, **{**options, "durability": "sync"})

    async def stream(
        self, graph: Graph, input: Any, config: RunnableConfig | None = None, **options: Any
    ) -> AsyncGenerator[Any, None]:
        """Is `graph.astream` for a task, in the same way. A later attempt does not repeat what earlier ones have yielded."""
        check_graph(graph, options)
        input, config = await self.begin(input, config)
        async with aclosing(self._stream(graph, input, config, options)) as stream:
            async for item in stream:
                yield item

    async def stream_messages(
        self, graph: Graph, input: Any, config: RunnableConfig | None = None, **options: Any
    ) -> AsyncGenerator[BaseMessage, None]:
        """Is `stream` for the tokens and messages of the graph's nodes and subgraphs.

        A later attempt first yields the messages that earlier ones have saved, each as a whole, because the clients discard
        the outputs of an attempt that has failed. If a node runs again within an attempt, a RemoveMessage voids each of its earlier messages.
        """
        check_graph(graph, options)
        progress, config = await self._find_run(config)
        thread, ns, _ = place(config)
        base = to_config(thread, ns, progress.run.base) if progress.run.base else None
        if not progress.is_repeated and (input is None or isinstance(input, Command)):
            progress.run.earlier = [message.id for message in await read_added(graph, config, base) if message.id]
        input = await self._take_input(progress, input, config)
        shown = set(progress.run.earlier)
        has_begun = progress.run.advanced or input is None or isinstance(input, Command)
        for message in await read_added(graph, config, base) if progress.is_repeated and has_begun else ():
            if message.id not in shown:
                shown.update([message.id] if message.id else [])
                yield message
        retractions = Retractions()
        async with aclosing(
            self._stream(graph, input, config, {**options, "stream_mode": "messages", "subgraphs": True})
        ) as stream:
            async for _, (message, metadata) in stream:
                if message.id not in shown:  # the end of a subgraph repeats the messages of its earlier runs
                    for one in retractions.add(message, metadata):
                        yield one

    async def is_stalled(self, config: RunnableConfig) -> bool:
        """Returns whether the run has stopped at a question, and yet none is open."""
        progress = self._runs.get(place(config)[0])
        return bool(progress and progress.is_asking) and not await self.questions(config)

    def _complete(self, config: RunnableConfig | None) -> RunnableConfig:
        selected = {**self.config["configurable"], **(config or {}).get("configurable", {})}
        selected["thread_id"] = str(selected["thread_id"])
        if not selected.get("checkpoint_id"):  # LangGraph takes even None for the wish to run finished nodes again
            selected.pop("checkpoint_id", None)
        return {**(config or {}), "configurable": selected}

    async def _read_questions(self, config: RunnableConfig) -> Questions | None:
        record = await self._find_record(config)
        return await Questions(self._loader, self.serde, record).read() if record else None

    async def _find_run(self, config: RunnableConfig | None) -> tuple[Progress, RunnableConfig]:
        if not isinstance(self._source, Task):
            raise TypeError("only a task has attempts: pass its context to BatonSaver")
        config = self._complete(config)
        thread, _, id = place(config)
        key = run_key(thread, self._source.idempotency_key, next(self._numbers))
        await self._commits.observe(thread)
        if saved := await store.entries.get(self._source, key):
            run = Run(**saved)
        else:
            latest = None if id else await store.find_latest(self._source, thread, "")
            run = Run(latest.id if latest else id or "")
        progress = self._runs[thread] = Progress(key, run, is_repeated=bool(saved))
        if run.advanced:
            config["configurable"].pop("checkpoint_id", None)
        return progress, config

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
            config["configurable"]["checkpoint_id"] = place(await self.copy_checkpoint(saved, {}))[2]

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
        stream: Any = graph.astream(input, config, **{**options, "durability": "sync"})
        async with self._failing(graph, config), aclosing(stream):
            async for item in stream:
                yield item

    @asynccontextmanager
    async def _failing(self, graph: Graph, config: RunnableConfig) -> AsyncIterator[None]:
        try:
            yield
        except Exception as error:
            latest: RunnableConfig = {"configurable": {"thread_id": place(config)[0]}}
            if _failures.is_permanent(error) or _failures.has_own_retries(
                graph, await graph.aget_state(latest, subgraphs=True), error
            ):
                raise _failures.make_permanent(error) from error
            raise


def check_graph(graph: Graph, options: Mapping[str, Any]) -> None:
    if not isinstance(graph.checkpointer, BatonSaver):
        raise PermanentError("the graph does not use this saver: compile it with checkpointer=saver")
    if has_breakpoints(graph) or options.get("interrupt_before") or options.get("interrupt_after"):
        raise PermanentError(BREAKPOINTS)


def has_breakpoints(graph: Graph) -> bool:
    graphs = [graph, *(inner for _, inner in graph.get_subgraphs(recurse=True))]
    return any(
        getattr(one, "interrupt_before_nodes", None) or getattr(one, "interrupt_after_nodes", None) for one in graphs
    )
