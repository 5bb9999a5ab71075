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

pytestmark = pytest.mark.slow

POLICY = RetryPolicy(initial_interval=0, jitter=False, retry_on=ConnectionError)


def calling(tools, **options):
    """Returns an agent that calls the tool `pay` once. Its model makes a new id each time."""
    builder = (
        StateGraph(MessagesState)
        .add_node("tools", tools, **options)
        .add_edge(START, "model")
        .add_edge("model", "tools")
    )
    return builder.add_node(
        "model", lambda _: {"messages": [AIMessage("", tool_calls=[{"name": "pay", "args": {}, "id": uuid4().hex}])]}
    ).compile()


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
    call = {
        "subgraph": lambda: subgraph.ainvoke({"messages": []}),
        "blocking subgraph": lambda: asyncio.to_thread(subgraph.invoke, {"messages": []}),
        "task": task(effect),
        "tool with_retry": lambda: retrying.ainvoke({}),
    }[kind]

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
            await (
                (pay | RunnableLambda(lambda _: 1 / (len(keys) - 1)))
                .with_retry(wait_exponential_jitter=False)
                .ainvoke(call)
            )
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


@pytest.mark.parametrize(
    "make",
    [
        lambda n: Order(id=n),
        Line,
        Decimal,
        lambda n: datetime.date(2020, 1, n),
        lambda n: {n, "x"},
        lambda n: bytes([n]),
        lambda n: {(n,): [Decimal(n)]},
    ],
)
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

    builder = (
        StateGraph(MessagesState)
        .add_node("first", speak)
        .add_node("second", speak, retry_policy=None if nest else POLICY)
    )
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
        assert (
            await App(one_node(loop, retry_policy=POLICY).with_config(recursion_limit=6)).say("go") == "recursion_limit"
        )
        return len(runs)

    assert await count_runs(4) == await count_runs(None) + 1


def make_callee(kind, function):
    """Returns an async function of a text that runs `function` in a subgraph or a task."""
    if kind == "task":
        return task(function)

    async def step(state):
        return {"messages": [AIMessage(await function(state["messages"][-1].text))]}

    graph = (
        StateGraph(MessagesState)
        .add_node(function.__name__, step)
        .add_edge(START, function.__name__)
        .compile(checkpointer=kind == "stateful" or None)
    )
    graph = one_node(graph) if kind == "nested" else graph

    async def call(text):
        return (await graph.ainvoke({"messages": [text]}))["messages"][-1].text

    return call


def retrying(how, function):
    """Returns an app whose node answers with the result of a function, which is retried."""
    runnable = RunnableLambda(function)
    runnable = (
        runnable
        if how == "policy"
        else runnable.with_retry(retry_if_exception_type=(ConnectionError,), wait_exponential_jitter=False)
    )

    async def node(state):
        return {"messages": [AIMessage(await runnable.ainvoke(None))]}

    return App(one_node(node, retry_policy=POLICY if how == "policy" else None))


each_callee = pytest.mark.parametrize("kind", ["subgraph", "nested", "task"])
each_retry = pytest.mark.parametrize("how", ["policy", "with_retry"])


@each_callee
@each_retry
async def test_retry_that_skips_a_call_does_not_get_its_result(kind, how):
    keys = []
    paid = []

    async def pay(order):
        keys.append(await idempotency_key())
        if len(keys) == 2:
            raise ConnectionError
        return f"paid {order}"

    call = make_callee(kind, pay)

    async def pay_the_rest(_):
        if not paid:
            paid.append(await call("A"))
        results = [await call("B"), await call("C")]
        return f"{results} {interrupt('ok?')}"

    app = retrying(how, pay_the_rest)
    await app.say("go")
    await app.answer((await app.questions())["ok?"], "yes")
    assert (await app.run(), await app.texts()) == (None, ["go", "['paid B', 'paid C'] yes"])
    assert len(keys) == 4 and keys[1] == keys[2] and len(set(keys)) == 3


@each_callee
@each_retry
@pytest.mark.parametrize("change", ["nothing", "input", "callee"])
async def test_retry_runs_a_finished_call_anew(kind, how, change):
    keys = []

    async def draft(text):
        keys.append(await idempotency_key())
        return f"draft {len(keys)}"

    async def other(text):
        return await draft(text)

    first = make_callee(kind, draft)
    second = make_callee(kind, other) if change == "callee" else first

    async def validate(_):
        result = await (second("b" if change == "input" else "a") if keys else first("a"))
        if result == "draft 1":
            raise ConnectionError
        return result

    app = retrying(how, validate)
    assert (await app.say("go"), await app.texts()) == (None, ["go", "draft 2"])
    assert (keys[0] == keys[1]) == (change == "nothing")


async def test_agent_that_runs_anew_keeps_the_keys_of_its_tools():
    keys = []

    @tool
    async def pay() -> str:
        """Pays."""
        keys.append(await idempotency_key())
        return "paid"

    async def run(_):
        await calling(ToolNode([pay])).ainvoke({"messages": []})
        if len(keys) == 1:
            raise ConnectionError
        return "done"

    assert await retrying("policy", run).say("go") is None
    assert keys == [keys[0]] * 2


async def test_node_that_runs_anew_with_another_state_has_another_key():
    keys = []

    async def send(state):
        keys.append(await idempotency_key())

    builder = StateGraph(MessagesState).add_sequence([("draft", lambda _: {"messages": [str(len(keys))]}), send])
    graph = builder.add_edge(START, "draft").compile()

    async def run(_):
        await graph.ainvoke({"messages": []})
        if len(keys) == 1:
            raise ConnectionError
        return "done"

    assert await retrying("policy", run).say("go") is None
    assert len(set(keys)) == 2


async def test_subgraph_that_resumes_keeps_its_keys_whatever_its_input():
    keys = []

    async def pay(text):
        keys.append(await idempotency_key())
        return interrupt("ok?")

    call = make_callee("subgraph", pay)

    async def run(_):
        return await call(uuid4().hex)

    app = retrying("policy", run)
    await app.say("go")
    await app.answer((await app.questions())["ok?"], "yes")
    assert (await app.run(), keys) == (None, [keys[0]] * 2)


@each_callee
@each_retry
async def test_answer_goes_only_to_its_question(kind, how):
    drafts = []

    async def draft(text):
        drafts.append(f"draft {len(drafts)}")
        return drafts[-1]

    call = make_callee(kind, draft)

    async def review(_):
        text = await call("a")
        answer = interrupt(text)
        if len(drafts) < 3:
            raise ConnectionError
        return f"{text}: {answer}, {interrupt('more?')}"

    app = retrying(how, review)
    await app.say("go")
    for question in ["draft 0", "draft 1", "draft 2", "more?"]:
        await app.answer((await app.questions())[question], f"yes to {question}")
        assert await app.run() is None
    assert await app.texts() == ["go", "draft 2: yes to draft 2, yes to more?"]


@each_callee
async def test_later_attempt_does_not_get_a_result_of_the_failed_run(kind):
    runs = []

    async def echo(text):
        return text

    call = make_callee(kind, echo)

    async def run(_):
        runs.append(None)
        text = "old" if len(runs) == 1 else "new"
        first = await call(text)
        if len(runs) == 2:
            interrupt("ok?")
        second = await call(text + "er")
        if len(runs) == 1:
            raise ConnectionError
        return f"{first} {second}"

    app = retrying("policy", run)
    await app.say("go")
    await app.answer((await app.questions())["ok?"], "yes")
    assert (await app.run(), await app.texts()) == (None, ["go", "new newer"])


@pytest.mark.parametrize("kind", ["subgraph", "task", "chain", "graph"])
@pytest.mark.parametrize("how", ["abatch", "map", "batch"])
async def test_items_of_a_batch_keep_their_keys_and_results(kind, how):
    keys = {"A": [], "B": [], "C": []}

    def pay(order: str):
        keys[order].append(idempotency_key_blocking())
        return order

    def check(order):
        if order == "B" and len(keys[order]) == 1:
            raise ConnectionError
        return f"paid {order}"

    def both(order):
        return check(pay(order))

    graph = StateGraph(str).add_node(both).add_edge(START, "both").compile()
    job = task(both)
    runnable = {
        "graph": graph,
        "subgraph": RunnableLambda(lambda order: graph.invoke(order)),
        "task": RunnableLambda(lambda order: job(order).result()),
        "chain": tool(pay, description="-") | RunnableLambda(check),
    }[kind].with_retry(wait_exponential_jitter=False)

    async def node(state):
        orders = list(keys)
        results = {
            "abatch": runnable.abatch,
            "map": runnable.map().ainvoke,
            "batch": lambda orders: asyncio.to_thread(runnable.batch, orders),
        }[how]
        return {"messages": await results(orders)}

    app = App(one_node(node))
    assert (await app.say("go"), await app.texts()) == (None, ["go", "paid A", "paid B", "paid C"])
    assert keys["B"] == [keys["B"][0]] * 2
    assert len({key for some in keys.values() for key in some}) == 3


@pytest.mark.parametrize(
    "case, advice",
    [("stateful", "loop with an edge"), ("new callee", "create it once"), ("opaque", "arguments of its task")],
)
async def test_call_that_cannot_be_matched_is_refused(case, advice, caplog):
    keys = []

    def make():
        async def pay(order):
            keys.append(await idempotency_key())
            return "paid"

        return make_callee("stateful" if case == "stateful" else "task", pay)

    call = make()

    async def run(_):
        await (make()("a") if case == "new callee" else call(object() if case == "opaque" else str(len(keys))))
        raise ConnectionError

    assert await retrying("policy", run).say("go") == "handler_error"
    assert advice in caplog.text and len(keys) == (case != "opaque")
