"""The idempotency keys and the thread ids of graphs."""

import asyncio
import itertools
from uuid import UUID

import pytest
from graphs.crashes import crash_at
from graphs.scripts import Model
from langchain.agents import create_agent
from langchain.agents.middleware import ToolRetryMiddleware
from langchain_core.messages import AIMessage
from langchain_core.tools import tool
from langgraph.constants import START
from langgraph.func import entrypoint, task
from langgraph.types import interrupt
from test_langgraph import in_task
from test_turns import App, one_node, with_tool

import baton
from baton.langgraph import Agent, BatonSaver, idempotency_key
from baton.testing import TestCluster

pytestmark = pytest.mark.slow


async def test_key_lasts_through_answers_and_retries_and_not_beyond_its_turn():
    keys = []
    faults = [KeyError(), ConnectionError()]

    def pay(order: str):  # runs in another thread
        keys.append(idempotency_key("pay", order))
        interrupt("go on?")
        if faults:
            raise faults.pop()

    app = App(with_tool(pay, "A"), history=1)
    await app.say("go")
    await app.answer((await app.questions())["go on?"], True)
    assert await app.run() == "handler_error"
    await app.prune()
    await app.run()
    await app.retry()
    assert await app.run() is None
    assert keys == keys[:1] * 4
    await app.say("go")
    await app.start({"messages": ["go"]}, checkpoint=(await app.checkpoints())[0])
    await app.run()
    assert len(set(keys)) == 3


async def test_model_that_repeats_a_call_gets_its_key_again():
    keys = []

    @tool
    async def refund(order: str) -> str:
        """Refunds an order."""
        keys.append(idempotency_key("refund", order))
        if len(keys) <= 3:
            raise TimeoutError
        return "refunded"

    def reply(messages):
        calls = [{"name": "refund", "args": {"order": "A"}, "id": f"call_{len(messages)}"}]
        return AIMessage("", tool_calls=[] if messages[-1].text == "refunded" else calls)

    graph = create_agent(Model(reply=reply), [refund], middleware=[ToolRetryMiddleware(initial_delay=0)])
    assert await App(graph).say("go") is None
    assert keys == keys[:1] * 4


async def test_entrypoint_keeps_its_keys_through_a_crash_at_any_commit():
    for n in itertools.count(1):
        keys = set()
        commits = itertools.count(1)

        @task
        async def ask(order):
            answer = interrupt(order)
            keys.add((order, idempotency_key("pay", order)))
            return answer

        @entrypoint()
        async def flow(input):
            keys.add(("flow", idempotency_key("begin")))
            answers = [await ask("A"), interrupt("own"), await ask("B")]
            assert answers == ["to A", "to own", "to B"]

        app = App(flow)
        crash_at(app.session, lambda type: type == "call" and next(commits) == n and "before")
        await app.start("go")
        for question in "A", "own", "B":
            assert await app.run() is None
            await app.answer((await app.questions())[question], f"to {question}")
        assert (await app.run(), await app.questions()) == (None, {})
        assert len(keys) == len({key for _, key in keys}) == 3
        if next(commits) <= n:
            break


async def test_retry_of_a_replay_keeps_its_key_without_a_checkpoint():
    keys = []

    def pay(state):
        keys.append(idempotency_key("pay"))
        if len(keys) == 2:
            raise KeyError

    app = App(one_node(pay))
    await app.say("go")
    await app.start(None, checkpoint=(await app.checkpoints())[1])
    assert await app.run() == "handler_error"
    await app.retry()
    assert await app.run() is None
    assert keys[0] != keys[1] == keys[2]


async def test_turn_that_update_state_has_begun_keeps_its_key():
    keys = []

    def pay(state):
        keys.append(idempotency_key("pay"))
        raise KeyError

    async def run(t):
        def attach():
            saver = BatonSaver(t)
            return saver, one_node(pay).copy({"checkpointer": saver})

        saver, graph = attach()
        await graph.aupdate_state(saver.config, {"messages": ["go"]}, START)
        for saver, graph in attach(), attach():
            with pytest.raises(baton.PermanentError):
                await saver.invoke(graph, None)

    await in_task(run)
    assert keys[0] == keys[1]


async def test_parts_of_a_key():
    async def node(state):
        names = [("a",), ("a", ""), ("a", "b"), ("ab",), ("a", "b", "c"), ("a", "bc"), ("a", 7), ("a", UUID(int=7))]
        assert len({idempotency_key(*name) for name in names}) == len(names)
        assert idempotency_key("a", 7) == idempotency_key("a", "7")
        with pytest.raises(TypeError, match=r'idempotency_key\("refund", order\)'):
            idempotency_key("")
        for part in None, 1.5, object(), {"a"}:
            with pytest.raises(TypeError, match="pass an id"):
                idempotency_key("a", part)

    assert await App(one_node(node)).say("go") is None
    with pytest.raises(baton.PermanentError, match="Agent"):
        idempotency_key("a")


async def test_graphs_of_one_task_keep_their_own_turns():
    seen = []

    async def note(state, config):
        seen.append((config["configurable"]["thread_id"], idempotency_key("pay")))

    async def work(t):
        saver = BatonSaver(t)
        builder = one_node(note).builder.add_node("later", note).add_edge("node", "later")
        graph = builder.compile(checkpointer=saver)
        streams = [saver.stream(graph, {"messages": []}, {"configurable": {"thread_id": name}}) for name in "ab"]
        for stream in streams * 3:
            await anext(stream, None)
        await graph.ainvoke(*await saver.begin({"messages": []}), durability="sync")

    await in_task(work)
    assert len(seen) == 6 and len(set(seen)) == 3
    assert len({id for id, _ in seen}) == len({key for _, key in seen}) == 3


async def test_thread_id_is_unique_in_the_cluster_and_lasts():
    ids = []
    type = baton.SessionType("s", ttl=3600)
    agent = Agent(type, one_node(lambda state, config: ids.append(config["configurable"]["thread_id"])), history=1)

    @type.call
    async def say(tx, thread: str):
        await agent.start(tx, {"messages": []}, thread=thread)

    @type.call
    async def close(tx):
        tx.destroy()

    cluster = TestCluster(type)
    ada, bob = cluster.open(type, "s:ada"), cluster.open(type, "s:bob")
    await asyncio.gather(ada.call(say, "main"), ada.call(say, "other"), bob.call(say, "main"))
    await cluster.run_tasks()
    await ada.call(say, "main")
    await cluster.run_tasks()
    assert len(set(ids)) == 3 and ids[3] in ids[:3]
    await ada.call(close)
    await cluster.open(type, "s:ada").call(say, "main")
    await cluster.run_tasks()
    assert len({UUID(id) for id in ids}) == 4
