"""The checkpointer with the real LangGraph, on sessions in memory."""

import asyncio
import itertools
import operator
from collections import Counter
from typing import Annotated, TypedDict

import pytest
from agent import Turn, ask, builder, chat, effects, join_outputs, show, streamed
from graphs.crashes import crash_at
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, StateGraph
from langgraph.types import Command, Send, interrupt

import baton
from baton.langgraph import Agent, BatonSaver, _blobs, _store, keep_checkpoints
from baton.testing import TestSession

pytestmark = pytest.mark.slow


async def converse(session, text, **fields):
    """Runs a turn, and returns the text that it has streamed."""
    session.pushes.clear()
    await session.call(ask, Turn(text=text, **fields))
    await session.run_tasks()
    assert session.pushes[-1].value is None
    return join_outputs(push.value for push in session.pushes[:-1])


async def in_task(function):
    """Runs a function as the task of a new session, and returns the session."""
    s, failures = baton.SessionType("s", ttl=3600), []
    keep_checkpoints(s)

    @s.task(attempts=1)
    async def work(t):
        try:
            await function(t)
        except BaseException as failure:
            failures.append(failure)

    @s.call
    async def begin(tx):
        tx.start_task(work)

    session = TestSession(s)
    await session.call(begin)
    await session.run_tasks()
    if failures:
        raise failures[0]
    return session


def crash(session, n):
    """Loses the app once the node has taken the n-th write of the session's tasks. Returns a list that says so."""
    writes, crashed = itertools.count(1), []

    def choose(type):
        if next(writes) == n:
            crashed.append(True)
            return "after"

    crash_at(session, choose)
    return crashed


@pytest.mark.parametrize("id", ["chat:flat", "chat:nested"])
async def test_crash_after_any_write_of_a_turn(id):
    repeated = []
    for n in itertools.count(1):
        session = TestSession(chat, id=id)
        await converse(session, "hello")
        effects.clear()
        crashed = crash(session, n)
        turn = [streamed("act"), "done", streamed("done")]
        assert await converse(session, "act") == "".join(turn)
        assert (await session.call(show))["messages"] == ["hello", streamed("hello"), "act", *turn]
        if not crashed:
            break
        [runs] = effects.values()  # each run has the same key
        repeated.append(runs > 1)
    assert n > 20 and not any(repeated[-10:])  # the last writes follow the result of the tool


@pytest.mark.parametrize("id", ["chat:flat", "chat:nested"])
async def test_crash_never_gives_an_answer_to_the_next_question(id):
    for n in itertools.count(1):
        session = TestSession(chat, id=id)
        await converse(session, "ask twice")
        assert (await session.call(show))["questions"] == ["first?"]
        crash(session, n)
        assert await converse(session, "yes", resumes=True) == ""
        assert (await session.call(show))["questions"] == ["second?"]
        crashed = crash(session, n)
        assert await converse(session, "no", resumes=True) == "yes no" + streamed("yes no")
        if not crashed:
            break


async def test_crash_in_a_fork():
    for n in itertools.count(1):
        session = TestSession(chat)
        await converse(session, "root")
        root = await session.call(show)
        await converse(session, "left")
        left, crashed = await session.call(show), crash(session, n)
        assert await converse(session, "right", fork=root["checkpoint"]) == streamed("right")
        assert (await session.call(show))["messages"] == [*root["messages"], "right", streamed("right")]
        assert await session.call(show, left["checkpoint"]) == left
        if not crashed:
            break


async def test_a_turn_stores_only_what_is_new():
    session, sizes = TestSession(chat), []
    for i in range(30):
        await converse(session, f"turn {i}")
        sizes.append(sum(map(len, session.items(_store.pieces).values())) + len(repr(session.items(_store.entries))))
    assert sizes[29] - sizes[28] < 1.1 * (sizes[3] - sizes[2])


async def test_values_above_a_megabyte():
    session = TestSession(chat)
    await converse(session, "fetch")
    await converse(session, "thanks")
    assert (await session.call(show))["characters"] > 3_000_000


class Log(TypedDict):
    log: Annotated[list[str], operator.add]


def one_node(node):
    return StateGraph(Log).add_node("node", node).add_edge(START, "node")


CONFIG = {"configurable": {"thread_id": "t"}}


async def test_latest_is_the_last_commit_whatever_the_clock(monkeypatch):
    async def work(t):
        for text, now in [("first", 2e18), ("from a slow clock", 1e18), ("third", 2e18)]:
            monkeypatch.setattr("time.time_ns", lambda: int(now))
            monkeypatch.setattr("langgraph.checkpoint.base.id._last_v6_timestamp", None)
            state = await one_node(lambda _: {}).compile(checkpointer=BatonSaver(t)).ainvoke({"log": [text]}, CONFIG)
        assert state["log"] == ["first", "from a slow clock", "third"]

    await in_task(work)


async def test_second_run_on_a_thread_fails():
    async def work(t):
        async def overtake(_):
            began.set()
            await finished.wait()

        began, finished = asyncio.Event(), asyncio.Event()
        slow = asyncio.create_task(
            one_node(overtake).compile(checkpointer=BatonSaver(t)).ainvoke({"log": ["slow"]}, CONFIG, durability="sync")
        )
        await began.wait()
        graph = one_node(lambda _: {}).compile(checkpointer=BatonSaver(t))
        await graph.ainvoke({"log": ["fast"]}, CONFIG)
        finished.set()
        with pytest.raises(baton.AppError, match="thread_changed"):
            await slow
        assert (await graph.aget_state(CONFIG)).values["log"] == ["slow", "fast"]

    await in_task(work)


async def test_history_equals_that_of_the_saver_in_memory():
    inner = one_node(lambda _: {"log": ["inner" * 500]}).compile()
    outer = (
        StateGraph(Log)
        .add_node("each", lambda n: {"log": [str(n)]})
        .add_node("blocking", lambda _: inner.invoke({"log": []}))
    )
    outer.add_node("wait", lambda _: {"log": [interrupt("?")]}).add_edge("each", "blocking").add_edge(
        "blocking", "wait"
    )
    outer.add_conditional_edges(START, lambda _: [Send("each", n) for n in range(3)])

    async def observe(saver):
        graph, other = outer.compile(checkpointer=saver), {"configurable": {"thread_id": 7}}
        await graph.ainvoke({"log": ["other"]}, other)
        await graph.ainvoke({"log": []}, CONFIG)
        await graph.ainvoke(Command(resume="yes", update={"log": ["updated"]}), CONFIG)
        middle = [state async for state in graph.aget_state_history(CONFIG)][2].config
        await graph.ainvoke(None, await graph.aupdate_state(middle, {"log": ["edited"]}, as_node="each"))
        await saver.adelete_thread("7")
        histories = []
        for selection in [{}, {"limit": 2}, {"before": middle}, {"filter": {"source": "update"}}]:
            histories.append(
                [(s.values, s.next, s.metadata) async for s in graph.aget_state_history(CONFIG, **selection)]
            )
        return histories, (await graph.aget_state(other)).values, len([saved async for saved in saver.alist(None)])

    async def work(t):
        assert await observe(BatonSaver(t)) == await observe(InMemorySaver())
        await BatonSaver(t).adelete_thread("t")

    session = await in_task(work)
    assert (list(session.items(_store.entries)), session.items(_store.pieces)) == (["commits"], {})


async def test_nothing_is_saved_after_a_failed_write(monkeypatch):
    async def work(t):
        write, calls = _store.write, itertools.count()

        async def fail_once(source, batch):
            if next(calls) == 0:
                raise baton.AppError("overloaded")
            await write(source, batch)

        monkeypatch.setattr(_store, "write", fail_once)
        with pytest.raises(baton.AppError):
            await one_node(lambda _: {}).compile(checkpointer=BatonSaver(t)).ainvoke({"log": ["a"]}, CONFIG)

    assert (await in_task(work)).items(_store.checkpoints) == {}


async def test_an_answer_outlives_its_failed_run():
    answers = []

    def pay(state):
        answers.append(interrupt("pay?"))
        if len(answers) == 1:
            raise ConnectionError("the bank has not replied")

    async def work(t):
        saver = BatonSaver(t)
        graph = one_node(pay).compile(checkpointer=saver)
        await saver.invoke(graph, {"log": []})
        with pytest.raises(ConnectionError):
            await saver.invoke(graph, Command(resume="yes"))
        assert await saver.questions() == []
        with pytest.raises(baton.AppError, match="no_question"):
            await saver.invoke(graph, Command(resume="no"))
        await saver.invoke(graph, Command(resume="yes"))

    await in_task(work)
    assert answers == ["yes", "yes"]


async def test_answer_after_an_update_of_the_state():
    async def work(t):
        saver = BatonSaver(t)
        graph = one_node(lambda _: {"log": [interrupt("?")]}).compile(checkpointer=saver)
        await saver.invoke(graph, {"log": []})
        await graph.aupdate_state(saver.config, {"log": ["edited"]})
        assert await saver.invoke(graph, Command(resume="yes")) == {"log": ["edited", "yes"]}

    await in_task(work)


async def test_fork_and_long_chain_do_not_add_to_what_a_handler_reads(monkeypatch):
    monkeypatch.setattr(_blobs, "_CHAIN_PIECES_MAX", 4)
    session = TestSession(chat)
    await converse(session, "root")
    root = (await session.call(show))["checkpoint"]
    for turn in range(8):
        await converse(session, f"turn {turn}", fork=root if turn < 4 else None)
    links = [
        (key.rpartition("/")[0], _blobs.split_piece(piece)[0]) for key, piece in session.items(_store.pieces).items()
    ]
    assert len(set(links)) == len(links)  # no chain branches
    assert max(Counter(chain for chain, _ in links).values()) == 4


async def test_pruning_beside_a_run_costs_the_run_one_attempt():
    async def work(t):
        async def prune(_):
            await BatonSaver(t).aprune(["t"])

        with pytest.raises(baton.AppError, match="thread_pruned") as raised:
            await one_node(prune).compile(checkpointer=BatonSaver(t)).ainvoke({"log": ["a"]}, CONFIG, durability="sync")
        assert not raised.value.permanent
        assert await one_node(lambda _: {"log": ["b"]}).compile(checkpointer=BatonSaver(t)).ainvoke(None, CONFIG) == {
            "log": ["a", "b"]
        }

    await in_task(work)


async def test_delta_channel_keeps_its_order_and_refuses_pruning():
    channel = pytest.importorskip("langgraph.channels.delta").DeltaChannel(
        lambda log, writes: sum(writes, log), snapshot_frequency=7
    )
    builder = StateGraph(TypedDict("Deltas", {"log": Annotated[list, channel]})).add_node(
        "each", lambda n: {"log": [n]}
    )
    builder.add_conditional_edges(START, lambda _: [Send("each", n) for n in range(5)])

    async def work(t):
        saver = BatonSaver(t)
        graph = builder.compile(checkpointer=saver)
        for turn in range(1, 6):
            await saver.invoke(graph, {"log": ["turn"]})
            assert (await graph.aget_state(saver.config)).values["log"] == ["turn", *range(5)] * turn
        with pytest.raises(baton.AppError, match="delta_channels"):
            await saver.aprune(["main"])

    await in_task(work)
    with pytest.raises(TypeError, match="delta channels"):
        Agent(baton.SessionType("s", ttl=3600), builder.compile(), history=1)


async def test_conformance_suite_of_langgraph():
    conformance = pytest.importorskip("langgraph.checkpoint.conformance")

    async def work(t):
        @conformance.checkpointer_test(name="BatonSaver")
        async def make():
            yield BatonSaver(t)

        report = await conformance.validate(make)
        assert report.passed_all_base() and report.results["prune"].tests_passed
        assert [failure for result in report.results.values() for failure in result.failures] == []

    await in_task(work)


async def test_cancelled_error_of_a_node_fails_invoke():
    async def node(state):
        raise asyncio.CancelledError

    async def work(t):
        saver = BatonSaver(t)
        with pytest.raises(baton.PermanentError, match="CancelledError"):
            await saver.invoke(one_node(node).compile(checkpointer=saver), {"log": []})

    await in_task(work)


async def test_graph_without_the_saver_is_refused():
    async def work(t):
        with pytest.raises(baton.PermanentError, match="checkpointer=saver"):
            await anext(BatonSaver(t).stream_messages(builder.compile(), {"messages": ["act"]}))

    await in_task(work)


async def test_static_breakpoints_are_refused():
    async def work(t):
        saver = BatonSaver(t)
        with pytest.raises(baton.PermanentError):
            await anext(
                saver.stream_messages(
                    builder.compile(checkpointer=saver, interrupt_before=["act"]), {"messages": ["act"]}
                )
            )

    await in_task(work)
