"""baton.langgraph.Agent on sessions in memory: what the random scripts in graphs/ do not reach."""

import asyncio
import base64
import json
import random
from typing import Any

import httpx
import pytest
from langchain_core.language_models import GenericFakeChatModel
from langchain_core.messages import AIMessage, RemoveMessage, ToolMessage
from langchain_core.tools import tool
from langgraph.config import get_stream_writer
from langgraph.errors import GraphInterrupt
from langgraph.func import entrypoint
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import Interrupt, RetryPolicy, Send, interrupt

import baton
from baton._exchange import Exchange
from baton.langgraph import Agent, _store, default_show
from baton.testing import TestSession

pytestmark = pytest.mark.slow


class App:
    """`await app.start(input)` runs that method of an Agent in a call, and returns its reply as a client gets it."""

    def __init__(self, graph, **options):
        self.session = TestSession(self._declare(graph, options))

    def deploy(self, graph, **options):
        self.session._driver.replace_app([self._declare(graph, options)])

    def _declare(self, graph, options):
        type = baton.SessionType("s", ttl=3600)
        self.agent = Agent(type, graph, **options)

        @type.call
        async def handle(tx) -> Any:
            return await self.function(tx)

        @type.query
        async def read(view) -> Any:
            return await self.function(view)

        return type

    def __getattr__(self, name):
        return lambda *args, **options: self.call(lambda tx: getattr(self.agent, name)(tx, *args, **options))

    async def call(self, function):
        self.function = function
        return await self.session.call("handle")

    async def messages(self, **options):
        """A page of messages may be too large for the reply of a call."""
        self.function = lambda view: self.agent.messages(view, **options)
        return await self.session.call("read")

    async def run(self):
        """Runs the tasks, and returns the last error."""
        await self.session.run_tasks()
        return self.session.pushes[-1].value["error"]

    async def say(self, text):
        await self.start({"messages": [text]})
        return await self.run()

    async def questions(self):
        return {question["value"]: question["id"] for question in (await self.status())["questions"]}

    async def texts(self):
        return [message["text"] for message in await self.messages()]

    async def checkpoints(self):
        async def read(tx):
            states = self.agent.graph(tx).aget_state_history({"configurable": {"thread_id": "main"}})
            return [state.config["configurable"]["checkpoint_id"] async for state in states]

        return await self.call(read)

    def stored_bytes(self):
        return sum(map(len, self.session.items(_store.pieces).values()))


def one_node(node, **options):
    return StateGraph(MessagesState).add_node("node", node, **options).add_edge(START, "node").compile()


def with_tool(function, *orders):
    """Returns a graph that calls a tool for each order, all with one id."""
    calls = [
        {"name": function.__name__, "args": {"order": order}, "id": "call_0", "type": "tool_call"} for order in orders
    ]
    builder = StateGraph(MessagesState).add_node("model", lambda state: {"messages": [AIMessage("", tool_calls=calls)]})
    builder.add_node("tools", ToolNode([tool(function, description="-")], handle_tool_errors=False)).add_edge(
        START, "model"
    )
    return builder.add_conditional_edges("model", lambda _: [Send("tools", [call]) for call in calls]).compile()


def http_error(status):
    return httpx.HTTPStatusError("refused", request=None, response=httpx.Response(status))


def wrapped(cause):
    error = Exception("the provider has failed")
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    "error, retry_on, expected",
    [
        (ValueError(), (), 1),
        (Exception("the budget is spent"), (), 1),
        (http_error(400), (), 1),
        (baton.PermanentError(), (Exception,), 1),
        (ExceptionGroup("", [KeyError(), TimeoutError()]), (), 1),
        (http_error(429), (), 5),
        (wrapped(http_error(503)), (), 5),
        (wrapped(httpx.ReadTimeout("")), (), 5),
        (TimeoutError(), (), 5),
        (KeyError(), (LookupError,), 5),
    ],
)
@pytest.mark.parametrize("nest", [False, True])
async def test_only_a_transient_failure_is_retried(error, retry_on, expected, nest):
    runs = []

    async def fail(state):
        runs.append(None)
        raise error

    graph = one_node(fail)
    app = App(one_node(graph) if nest else graph, retry_on=retry_on)
    assert await app.say("go") == "handler_error"
    assert len(runs) == expected
    assert await app.status() == {"running": False, "questions": [], "error": "handler_error"}


@pytest.mark.parametrize(
    "result, code",
    [
        ({"messages": [AIMessage("", artifact=object())]}, "unstorable_value"),
        ({"messages": [RemoveMessage("unknown")]}, "handler_error"),
    ],
)
async def test_thread_goes_on_after_a_result_that_cannot_be_saved(result, code):
    runs = []
    app = App(
        one_node(lambda state: runs.append(None) or (result if len(runs) == 1 else {"messages": [AIMessage("fine")]}))
    )
    assert await app.say("first") == code
    assert await app.texts() == ["first"]
    assert await app.say("second") is None
    assert await app.texts() == ["first", "second", "fine"]


async def test_answer_arrives_while_another_is_running():
    began = asyncio.Event()
    may_end = asyncio.Event()

    async def refund(order: str):
        answer = interrupt(order)
        began.set()
        await may_end.wait()
        return f"{order} {answer}"

    app = App(with_tool(refund, "A", "B"))
    await app.say("go")
    ids = await app.questions()
    await app.answer(ids["A"], None)
    running = asyncio.create_task(app.run())
    await began.wait()
    assert await app.questions() == {"B": ids["B"]}
    await app.answer(ids["B"], {"ok": True})
    with pytest.raises(baton.ApplicationError, match="busy"):
        await app.start({"messages": ["more"]})
    may_end.set()
    assert await running is None
    assert await app.texts() == ["go", "", "A None", "B {'ok': True}"]


@pytest.mark.parametrize("goes_on", ["retry", "say"])
async def test_stop_keeps_answers_and_results(goes_on):
    began = asyncio.Event()

    async def refund(order: str):
        if order == "B" and interrupt(order) and not began.is_set():
            began.set()
            await asyncio.Future()
        return f"{order} paid"

    app = App(with_tool(refund, "A", "B"))
    await app.say("go")
    await app.answer((await app.questions())["B"], True)
    running = asyncio.create_task(app.run())
    await began.wait()
    assert await app.stop()
    assert await running == "stopped"
    assert await app.status() == {"running": False, "questions": [], "error": "stopped"}
    await (app.retry() if goes_on == "retry" else app.start({"messages": ["next"]}))
    assert await app.run() is None
    expected = (
        ["B paid"]
        if goes_on == "retry"
        else ["This call was interrupted. It may or may not have taken effect.", "next"]
    )
    assert (await app.texts())[: 3 + len(expected)] == ["go", "", "A paid", *expected]


async def test_edit_ends_an_unfinished_run_and_leaves_no_copy():
    async def refund(order: str):
        return f"{order} paid" if order == "A" else interrupt(order)

    app = App(with_tool(refund, "A", "B"))
    await app.say("my secret")
    await app.edit({"messages": [RemoveMessage((await app.messages())[0]["id"])]})
    assert (await app.run(), await app.questions()) == (None, {})
    inline = [
        base64.b64decode(entry["head"])
        for entry in app.session.items(_store.entries).values()
        if isinstance(entry, dict) and "head" in entry
    ]
    assert not any(b"my secret" in data for data in [*inline, *app.session.items(_store.pieces).values()])
    await app.retry()
    assert (await app.run(), await app.texts()) == (None, ["", "A paid"])
    await app.say("next")
    assert (await app.texts())[:4] == [
        "",
        "A paid",
        "This call was interrupted. It may or may not have taken effect.",
        "next",
    ]


async def test_failed_edit_changes_nothing_and_its_error_goes():
    app = App(one_node(lambda state: {"messages": [AIMessage(interrupt("ok?"))]}))
    await app.say("go")
    questions = await app.questions()
    for mend in app.prune, lambda: app.answer(questions["ok?"], "yes"), lambda: app.edit({"messages": ["more"]}):
        before = await app.questions()
        await app.edit({"messages": [RemoveMessage("unknown")]})
        assert await app.run() == (await app.status())["error"] == "handler_error"
        assert await app.questions() == before
        await mend()
        assert await app.run() is (await app.status())["error"] is None
    assert await app.texts() == ["go", "yes", "more"]


@pytest.mark.parametrize("end", ["stopped", "handler_error"])
@pytest.mark.parametrize("earlier", [[], ["ask"]])
async def test_retry_has_an_input_that_no_checkpoint_has(end, earlier):
    faults = []

    async def context(t):
        if faults:
            raise faults.pop()

    app = App(
        one_node(lambda state: interrupt("ok?") if state["messages"][-1].text == "ask" else None), context=context
    )
    for text in earlier:
        await app.say(text)
    await app.start({"messages": ["kept"]})
    if end == "stopped":
        await app.stop()
    else:
        faults.append(KeyError())
    assert (await app.run(), await app.questions()) == (end, {})
    await app.prune()
    await app.run()
    assert (await app.status())["error"] == end
    for _ in range(2):
        await app.retry()
        assert (await app.run(), await app.texts()) == (None, [*earlier, "kept"])
    assert _store.input_key("main") not in app.session.items(_store.entries)


@pytest.mark.parametrize("nest", [False, True])
async def test_replay_asks_again(nest):
    graph = one_node(lambda state: {"messages": [AIMessage(interrupt("ok?"))]})
    app = App(one_node(graph) if nest else graph)
    await app.say("go")
    checkpoint = (await app.checkpoints())[0]
    for answer in "no", "yes", "maybe":
        await app.start(None, checkpoint=checkpoint)
        assert await app.run() is None
        await app.answer((await app.questions())["ok?"], answer)
        assert (await app.run(), await app.texts()) == (None, ["go", answer])


async def test_question_that_cannot_be_answered_is_an_error():
    def node(state):
        raise GraphInterrupt([Interrupt("ok?", id="0" * 32)])  # takes no answer

    app = App(one_node(node))
    await app.say("go")
    await app.answer((await app.questions())["ok?"], "yes")
    assert await app.run() == "question_lost"


@pytest.mark.parametrize("nest", [False, True])
async def test_cancelled_error_of_a_node_is_an_error(nest):
    faults = [asyncio.CancelledError]

    async def node(state):
        if faults:
            raise faults.pop()
        return {"messages": [AIMessage("done")]}

    app = App(one_node(one_node(node)) if nest else one_node(node))
    assert await app.say("go") == "handler_error"
    await app.retry()
    assert (await app.run(), await app.texts()) == (None, ["go", "done"])


async def test_node_may_cancel_its_subgraph():
    began = asyncio.Event()

    async def wait(state):
        began.set()
        await asyncio.Future()

    inner = one_node(wait)

    async def node(state):
        running = asyncio.create_task(inner.ainvoke(state))
        await began.wait()
        running.cancel()
        await asyncio.wait([running])

    assert await App(one_node(node)).say("go") is None


async def test_clients_get_events_and_show_knows_the_node():
    async def work(state):
        get_stream_writer()({"percent": 50})
        return {"messages": [await GenericFakeChatModel(messages=iter(["done"])).ainvoke("go")]}

    async def route(state):
        await GenericFakeChatModel(messages=iter(["hidden"])).ainvoke("go")

    def show(item, node):
        return None if node == "node/route" else {**default_show(item), "id": None, "node": node}

    app = App(
        one_node(StateGraph(MessagesState).add_sequence([route, work]).add_edge(START, "route").compile()), show=show
    )
    assert await app.say("go") is None
    assert [push.value["value"] for push in app.session.pushes[:-1]] == [
        {"type": "custom", "data": {"percent": 50}, "id": None, "node": None},
        {"type": "ai", "text": "done", "id": None, "node": "node/work"},
    ]
    assert [message["node"] for message in await app.messages()] == [None, None]


@pytest.mark.parametrize("options", [{}, {"show": lambda message, node: [message.text]}])
async def test_reply_may_have_a_lone_surrogate(options):
    app = App(one_node(lambda state: {"messages": [AIMessage("smile \ud83d")]}), **options)
    assert await app.say("go") is None
    assert "smile \ufffd" in str(app.session.pushes[0].value)
    assert len(await app.messages()) == 2


async def test_large_thread_is_stored_once_stays_readable_and_can_shrink(monkeypatch):
    chance = random.Random(1)
    app = App(
        one_node(
            lambda state: {
                "messages": [ToolMessage("x" * 2_000_000, artifact=chance.randbytes(3_000_000), tool_call_id="1")]
            }
        )
    )
    assert [await app.say("draw") for _ in range(5)] == [None] * 4 + ["thread_too_large"]
    assert app.stored_bytes() < 14_100_000

    sizes = []
    deliver = Exchange.deliver
    monkeypatch.setattr(
        Exchange, "deliver", lambda self, page: sizes.append(len(json.dumps(page)) * 3 // 4) or deliver(self, page)
    )

    async def count_history(tx):
        return len(
            [state async for state in app.agent.graph(tx).aget_state_history({"configurable": {"thread_id": "main"}})]
        )

    assert await app.call(count_history) == 14
    assert sum(sizes) < 15_000_000

    messages = await app.messages()
    assert [message.get("cut", False) for message in messages] == [False, True] * 4 + [False]
    assert await app.messages(before=messages[3]["id"], limit=2) == messages[1:3]
    await app.edit({"messages": [RemoveMessage(message["id"]) for message in messages[:6]]})
    assert await app.run() is None
    assert app.stored_bytes() < 5_100_000
    assert await app.say("draw") is None


async def test_history_bounds_a_trimmed_thread():
    def reply(state):
        return {
            "messages": [*(RemoveMessage(message.id) for message in state["messages"][:-3]), AIMessage("y" * 10_000)]
        }

    app = App(one_node(reply), history=1)
    sizes = []
    for _ in range(12):
        await app.say("x" * 10_000)
        sizes.append((app.stored_bytes() // 1000, len(app.session.items(_store.entries))))
    assert sizes[-1] == sizes[4] and sizes[-1][0] < 45


async def test_threads_context_and_hook():
    async def context(t):
        return {"thread": t.key}

    app = App(
        one_node(lambda state, runtime: {"messages": [AIMessage(runtime.context["thread"])]}),
        context=context,
        show=lambda message, node: message.text,
    )

    @app.agent.on_end
    async def ended(tx, end):
        tx.push("billed", {"error": end.error})

    for thread in "ab":
        await app.start({"messages": ["hi"]}, thread=thread)
    await app.run()
    await app.delete(thread="a")
    await app.run()
    assert [await app.messages(thread=thread) for thread in "ab"] == [[], ["hi", "b"]]
    assert [push.topic for push in app.session.pushes].count("billed") == 3


async def test_destroy_ends_the_runs_of_all_threads():
    app = App(one_node(lambda state: None))

    @app.agent.on_end
    async def ended(tx, end):
        tx.send("account:1", "bill", end.thread)

    for thread in "ab":
        await app.start({"messages": ["hi"]}, thread=thread)
    await app.destroy()
    assert app.session.closed and [message["input"] for message in app.session.messages] == ["a", "b"]


async def test_hook_that_raises_does_not_block_the_thread(caplog):
    app = App(one_node(lambda state: None))

    @app.agent.on_end
    async def ended(tx, end):
        raise KeyError("no tariff")

    assert await app.say("a") is None
    assert await app.status() == {"running": False, "questions": [], "error": "on_end_failed"}
    assert "no tariff" in caplog.text
    await app.start({"messages": ["b"]})
    assert await app.stop()
    await app.start({"messages": ["c"]})
    await app.delete()
    assert (await app.run(), await app.texts()) == (None, [])


def test_what_cannot_be_supported_is_refused_at_once():
    builder = one_node(lambda state: None).builder
    retried = one_node(lambda state: None, retry_policy=RetryPolicy())
    for graph, options, advice in [
        (builder, {}, "compiled"),
        (builder.compile(checkpointer=True), {}, "without a checkpointer"),
        (one_node(builder.compile(interrupt_before=["node"])), {}, r"interrupt\(\)"),
        (one_node(builder.compile(checkpointer=True)), {}, "checkpointer=True"),
        (retried, {}, "retry_on"),
        (one_node(retried), {}, "retry_on"),
        (entrypoint(retry_policy=RetryPolicy())(lambda input: None), {}, "retry_on"),
        (builder.compile(), {"retry_on": KeyError}, "tuple"),
        (builder.compile(), {"show": lambda message: None}, r"show\(item, node\)"),
    ]:
        with pytest.raises(TypeError, match=advice):
            App(graph, **options)


async def test_subgraph_with_a_state_of_its_own_is_refused_in_a_tool(caplog):
    graphs = [one_node(lambda state: None).builder.compile(checkpointer=True)]

    async def delegate(order: str):
        await graphs[0].ainvoke({"messages": [order]})

    assert await App(with_tool(delegate, "A")).say("go") == "handler_error"
    assert "checkpointer=True" in caplog.text


def test_clients_do_not_see_the_error_of_a_tool():
    results = [ToolMessage("private", tool_call_id="1", status=status) for status in ("success", "error")]
    assert [default_show(result)["text"] for result in results] == ["private", "The tool has failed."]
