"""Keys, questions and tokens of a graph when something is retried within the process."""

import asyncio
import dataclasses
import datetime
from decimal import Decimal
from typing import Any
from uuid import uuid4

import pytest
from langchain_core.language_models import GenericFakeChatModel
from langchain_core.messages import AIMessage
from langchain_core.runnables import RunnableLambda
from langchain_core.tools import ToolException, tool
from langgraph.func import task
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import RetryPolicy, interrupt
from pydantic import BaseModel
from test_turns import App, one_node

from baton.langgraph import idempotency_key, idempotency_key_blocking

POLICY = RetryPolicy(initial_interval=0, jitter=False, retry_on=ConnectionError)


def calling(tools, **options):
    """Returns an agent that calls the tool `pay` once. Its model makes a new id each time."""
    builder = StateGraph(MessagesState).add_node("tools", tools, **options).add_edge(START, "model").add_edge("model", "tools")
    return builder.add_node("model", lambda _: {"messages": [AIMessage("", tool_calls=[{"name": "pay", "args": {}, "id": uuid4().hex}])]}).compile()


async def twice(request, execute):
    try:
        return await execute(request)
    except ConnectionError:
        return await execute(request)


def make_routes(effect):
    @tool
    async def pay() -> str:
        """Pays."""
        return await effect()

    agent = calling(ToolNode([pay], handle_tool_errors=False))
    stateful = agent.builder.compile(checkpointer=True)

    @tool("pay")
    async def delegate() -> str:
        """Lets an agent pay."""
        await agent.ainvoke({"messages": []})
        return "done"

    @task
    async def job():
        return await effect()

    @task
    async def delegation():
        await agent.ainvoke({"messages": []})

    def node(function, **options):
        async def run(state):
            await function()

        return one_node(run, **options)

    return {
        "node": node(effect, retry_policy=POLICY),
        "tool": calling(ToolNode([pay], handle_tool_errors=False), retry_policy=POLICY),
        "agent as node": one_node(agent, retry_policy=POLICY),
        "stateful agent as node": one_node(stateful, retry_policy=POLICY),
        "agent in node": node(lambda: agent.ainvoke({"messages": []}), retry_policy=POLICY),
        "nested agent": one_node(one_node(agent), retry_policy=POLICY),
        "task in node": node(job, retry_policy=POLICY),
        "agent in task": node(delegation, retry_policy=POLICY),
        "wrapped tool": calling(ToolNode([pay], awrap_tool_call=twice, handle_tool_errors=False)),
        "wrapped agent": calling(ToolNode([delegate], awrap_tool_call=twice, handle_tool_errors=False)),
        "agent with_retry": node(lambda: agent.with_retry(wait_exponential_jitter=False).ainvoke({"messages": []})),
    }


@pytest.mark.parametrize("route", make_routes(None))
@pytest.mark.parametrize("mode", ["plain", "asks", "fork"])
async def test_retry_has_the_key_and_the_answers_of_its_call(route, mode):
    runs = []

    async def effect():
        answers = [interrupt("first"), interrupt("second")] if mode == "asks" else []
        runs.append((await idempotency_key(), answers))
        if len(runs) % 2:
            raise ConnectionError
        return "paid"

    app = App(make_routes(effect)[route])
    checkpoint = None
    for _ in range(2):
        await app.start({"messages": ["go"]}, checkpoint=checkpoint)
        for question in ["first", "second"] if mode == "asks" else []:
            assert await app.run() is None
            await app.answer((await app.questions())[question], question)
        assert (await app.run(), await app.questions()) == (None, {})
        checkpoint = (await app.checkpoints())[0] if mode == "fork" else None
    assert len(runs) == 4
    assert runs[0] == runs[1] != runs[2] == runs[3]


@pytest.mark.parametrize("kind", ["subgraph", "blocking subgraph", "task", "tool with_retry"])
async def test_two_calls_keep_two_keys_through_a_retry(kind):
    keys = []

    def effect():
        keys.append(idempotency_key_blocking())
        if len(keys) == 2:
            raise ConnectionError

    subgraph = one_node(lambda state: effect())
    retrying = tool(effect, description="-").with_retry(stop_after_attempt=1)
    call = {"subgraph": lambda: subgraph.ainvoke({"messages": []}), "blocking subgraph": lambda: asyncio.to_thread(subgraph.invoke, {"messages": []}),
            "task": task(effect), "tool with_retry": lambda: retrying.ainvoke({})}[kind]

    async def node(state):
        await call()
        await call()

    assert await App(one_node(node, retry_policy=POLICY)).say("go") is None
    assert len(set(keys)) == 2 and keys[-1] == keys[1]


async def test_task_that_fails_before_its_question_keeps_the_answer():
    runs = []

    @task
    async def ask():
        runs.append(None)
        if len(runs) == 2:
            raise ConnectionError
        return interrupt("ok?")

    async def node(state):
        return {"messages": [AIMessage(await ask())]}

    app = App(one_node(node, retry_policy=POLICY))
    await app.say("go")
    await app.answer((await app.questions())["ok?"], "yes")
    assert (await app.run(), await app.texts()) == (None, ["go", "yes"])


async def test_subgraph_that_a_failed_run_has_left_running_has_no_effect():
    keys = []
    began = asyncio.Event()
    retried = asyncio.Event()
    left = []

    async def wait(state):
        began.set()
        await retried.wait()

    async def pay(state):
        keys.append(await idempotency_key())

    subgraph = StateGraph(MessagesState).add_sequence([wait, pay]).add_edge(START, "wait").compile()

    async def node(state):
        if not left:
            left.append(asyncio.create_task(subgraph.ainvoke(state)))
            await began.wait()
            raise ConnectionError
        retried.set()
        await asyncio.gather(subgraph.ainvoke(state), *left, return_exceptions=True)

    assert await App(one_node(node, retry_policy=POLICY)).say("go") is None
    assert len(keys) == 1


@pytest.mark.parametrize("failure", ["cancelled", "handled", "later in a chain"])
async def test_tool_keeps_its_key_after_a_failure_that_it_does_not_raise(failure):
    keys = []

    @tool
    async def pay() -> str:
        """Pays."""
        keys.append(await idempotency_key())
        if len(keys) == 1 and failure != "later in a chain":
            raise asyncio.CancelledError if failure == "cancelled" else ToolException
        return "paid"

    pay.handle_tool_error = True

    async def node(state):
        call = {"name": "pay", "args": {}, "id": "1", "type": "tool_call"}
        if failure == "later in a chain":
            await (pay | RunnableLambda(lambda _: 1 / (len(keys) - 1))).with_retry(wait_exponential_jitter=False).ainvoke(call)
            return
        await asyncio.gather(pay.ainvoke(call), return_exceptions=True)
        await pay.ainvoke(call)

    assert await App(one_node(node)).say("go") is None
    assert keys == [keys[0]] * 2


class Order(BaseModel):
    id: int


@dataclasses.dataclass
class Line:
    id: int


@pytest.mark.parametrize("make", [lambda n: Order(id=n), Line, Decimal, lambda n: datetime.date(2020, 1, n), lambda n: {n, "x"}, lambda n: bytes([n]),
                                  lambda n: {(n,): [Decimal(n)]}])
async def test_key_stands_for_the_values_of_the_arguments(make):
    keys = []

    @tool
    async def charge(order: Any) -> str:
        """Charges."""
        keys.append(await idempotency_key())
        raise TimeoutError

    async def node(state):
        for n in (2, 1) if keys else (1, 2):
            await asyncio.gather(charge.ainvoke({"order": make(n)}), return_exceptions=True)
        if len(keys) == 2:
            raise ConnectionError

    assert await App(one_node(node)).say("go") is None
    assert keys[0] == keys[3] != keys[1] == keys[2]


async def test_key_for_an_argument_without_a_value_is_refused(caplog):
    @tool
    async def charge(order: Any) -> str:
        """Charges."""
        return await idempotency_key()

    async def node(state):
        await charge.ainvoke({"order": object()})

    assert await App(one_node(node)).say("go") == "handler_error"
    assert "InjectedToolArg" in caplog.text


@pytest.mark.parametrize("nest", [False, True])
async def test_retry_removes_the_tokens_of_the_failed_run(nest):
    replies = iter(["kept", "a b", "c d"])

    async def speak(state):
        message = await GenericFakeChatModel(messages=replies).ainvoke("x")
        if message.text == "a b":
            raise ConnectionError
        return {"messages": [message]}

    builder = StateGraph(MessagesState).add_node("first", speak).add_node("second", speak, retry_policy=None if nest else POLICY)
    graph = builder.add_edge(START, "first").add_edge("first", "second").compile()
    app = App(one_node(graph, retry_policy=POLICY) if nest else graph)
    assert await app.say("go") is None
    texts = {}
    for output in [push.value["value"] for push in app.session.pushes if push.topic == "turn"]:
        texts[output["id"]] = texts.get(output["id"], "") + output["text"]
        if output["type"] == "remove":
            del texts[output["id"]]
    assert list(texts.values()) == ["kept", "c d"]


async def test_retry_does_not_renew_the_limit_of_steps():
    async def count_runs(failing):
        runs = []

        async def step(state):
            runs.append(None)
            if len(runs) == failing:
                raise ConnectionError

        loop = StateGraph(MessagesState).add_node(step).add_edge(START, "step").add_edge("step", "step").compile()
        assert await App(one_node(loop, retry_policy=POLICY).with_config(recursion_limit=6)).say("go") == "recursion_limit"
        return len(runs)

    assert await count_runs(4) == await count_runs(None) + 1
