"""What LangGraph would lose in silence: budgets in a crash, and objects and nodes in a deploy."""

import collections
import dataclasses
import datetime
import enum
import itertools
import operator
import random
from decimal import Decimal
from typing import Annotated, Any, Generic, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from graphs.crashes import crash_at
from graphs.scripts import Model
from langchain.agents import create_agent
from langchain.agents.middleware import HumanInTheLoopMiddleware, ModelCallLimitMiddleware
from langchain_core.documents import Document
from langchain_core.messages import AIMessage, AIMessageChunk, ChatMessage, HumanMessage, RemoveMessage, ToolMessage
from langchain_core.tools import tool
from langgraph.channels import UntrackedValue
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.checkpoint.serde.encrypted import EncryptedSerializer
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.func import task
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import Command, Interrupt, Overwrite, Send, interrupt
from pydantic import AfterValidator, BaseModel, Field, SecretStr, computed_field, create_model, field_validator
from test_turns import App, one_node, with_tool

import baton
from baton.langgraph import _store
from baton.langgraph._serializer import CheckedSerializer


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("place", ["agent", "tool"])
async def test_limit_of_calls_holds_through_a_crash_at_any_commit(place, moment):
    orders = set()

    @tool
    async def refund(order: int) -> str:
        """Refunds an order."""
        orders.add(order)
        return "refunded"

    def reply(messages):
        return AIMessage(
            "", tool_calls=[{"name": "refund", "args": {"order": len(messages)}, "id": str(len(messages))}]
        )

    limit = ModelCallLimitMiddleware(run_limit=2, exit_behavior="error")
    agent = create_agent(Model(reply=reply), [refund], middleware=[limit])

    async def delegate(order: str):
        await agent.ainvoke({"messages": [order]})

    for n in itertools.count(1):
        orders.clear()
        commits = itertools.count(1)
        app = App(agent if place == "agent" else with_tool(delegate, "A"))
        crash_at(app.session, lambda type: type == "call" and next(commits) == n and moment)
        assert (await app.say("go"), len(orders)) == ("handler_error", 2), n
        if next(commits) <= n:
            break


class Budget(MessagesState):
    spent: Annotated[int, UntrackedValue]
    password: Annotated[str, UntrackedValue]


async def test_untracked_counter_lasts_for_its_run_and_other_values_are_not_stored():
    seen = []

    def spend(state):
        return {"spent": state.get("spent", 0) + 1, "password": "hunter2"}

    def report(state):
        seen.append((state["spent"], state.get("password")))
        if len(seen) == 1:
            raise ConnectionError

    app = App(StateGraph(Budget).add_sequence([spend, report]).add_edge(START, "spend").compile())
    assert [await app.say("go"), await app.say("go")] == [None, None]
    assert seen == [(1, "hunter2"), (1, None), (1, "hunter2")]
    assert "hunter2" not in str([app.session.items(_store.entries), app.session.items(_store.checkpoints)])


@dataclasses.dataclass(frozen=True)
class Item:
    sku: str


class Line(BaseModel):
    sku: str


class Order(BaseModel):
    lines: list[Line] = []
    note: Any = None


class Size(enum.Enum):
    LARGE = 1


@dataclasses.dataclass
class Derived:
    total: int = dataclasses.field(init=False, default=0)


class Account(BaseModel):
    user_id: int = Field(0, alias="userId")
    cost: int = Field(0, exclude=True)
    _visits: int = 0


class NamedAccount(Account, validate_by_name=True):
    pass


class Gift(Line):
    wrapped: bool = False


class Taxed(BaseModel):
    cents: int

    @field_validator("cents")
    @classmethod
    def add_tax(cls, cents):
        return cents * 2


T = TypeVar("T")


class Box(BaseModel, Generic[T]):
    content: T


class Parcel(BaseModel, extra="allow"):
    box: Box[int] = Box(content=1)
    weight: float = 0
    code: SecretStr = SecretStr("1234")

    @computed_field
    def postage(self) -> float:
        return self.weight * 2


@dataclasses.dataclass(eq=False)
class Ticket:
    number: int


class Ring:
    """Only pickle stores it."""

    def __init__(self):
        self.next = self


def changed(value, **attributes):
    for name, part in attributes.items():
        setattr(value, name, part)
    return value


CALL = {"name": "refund", "args": {"order": 1}, "id": "1"}
RAW_CALLS = {"tool_calls": [{"id": "1", "type": "function", "function": {"name": "refund", "arguments": "{}"}}]}
USAGE = {"input_tokens": 1, "output_tokens": 1, "total_tokens": 2, "input_token_details": {"flex_cache_read": 1}}


def make_local():
    @dataclasses.dataclass(frozen=True)
    class Local:
        sku: str

    return Local("tea")


class Cart(MessagesState):
    cart: Annotated[list, operator.add]


def with_cart(node):
    return StateGraph(Cart).add_node("node", node).add_edge(START, "node").compile()


class Reversal:
    """A cipher."""

    def encrypt(self, plaintext):
        return "reversal", plaintext[::-1]

    def decrypt(self, name, ciphertext):
        return ciphertext[::-1]


@pytest.mark.parametrize(
    "value",
    [
        Item("tea"),
        Order(lines=[Line(sku="tea")], note={"by": ("post", None)}),
        {Item("tea"), None},
        [Size.LARGE, Decimal("1.5"), UUID(int=1), datetime.datetime.now(datetime.UTC), float("nan"), b"", {1: {}}],
        Send("node", {"messages": [AIMessage("smile \ud83d")], "item": Item("tea")}),
        [NamedAccount(userId=7), Account(), Parcel(label="fragile"), Ticket(1), {Ticket(1)}, Document("text")],
        [Decimal("NaN"), collections.Counter("tea"), collections.deque([(1, 2)]), AIMessage("tea").text],
        datetime.datetime(2025, 10, 26, 2, 30, tzinfo=ZoneInfo("Europe/Berlin")),
        [Command(update={"a": (1,)}, goto=Send("node", 1), resume={}), (Interrupt("ok?"),), Overwrite([1])],
        [HumanMessage([{"type": "text", "text": "hi"}]), ChatMessage("", role="critic"), RemoveMessage("1")],
        ToolMessage("", tool_call_id="1", artifact={"score": float("nan")}, status="error"),
        AIMessage("", additional_kwargs=RAW_CALLS, response_metadata={"logprobs": None}, usage_metadata=USAGE),
        [cls("", additional_kwargs={"parsed": Order(lines=[Line(sku="tea")])}) for cls in (AIMessage, AIMessageChunk)],
        AIMessage("", additional_kwargs={"parsed": Item("tea"), "refusal": None}),
        changed(AIMessage(""), tool_calls=[CALL], usage_metadata=USAGE, id="1"),
        [AIMessageChunk("", tool_calls=[CALL]), AIMessageChunk("a", usage_metadata=USAGE) + AIMessageChunk("b")],
        AIMessageChunk("", tool_call_chunks=[{**CALL, "args": '{"or', "index": 0}], chunk_position="last"),
    ],
)
def test_value_that_comes_back_is_stored(value):
    serde = CheckedSerializer(JsonPlusSerializer())
    assert serde.loads_typed(serde.dumps_typed(value)) is not None


def test_object_without_equality_is_compared_by_its_state():
    serde = CheckedSerializer(JsonPlusSerializer(pickle_fallback=True))
    ring = serde.loads_typed(serde.dumps_typed(Ring()))
    assert ring.next is ring


@pytest.mark.parametrize(
    "value, change",
    [
        ([make_local()], "Local as None"),
        ({"a": Derived()}, "Derived as None"),
        ({(1, 2)}, "set as None"),
        ({make_local()}, "set with other elements"),
        (Item(make_local()), "Item.sku as None"),
        (Order(note=[Item("tea")]), r"Order.note\[0\] as dict"),
        (ToolMessage("", tool_call_id="1", artifact=Line(sku="tea")), "ToolMessage.artifact as dict"),
        (AIMessage("", additional_kwargs={"parsed": None, "own": Line(sku="tea")}), r"kwargs\[1\] as dict"),
        (Send("node", make_local()), "Send.arg as None"),
        (Account(userId=7), "Account.user_id with another value"),
        ({"a": [Account(cost=7)]}, "Account.cost with another value"),
        (changed(Account(), _visits=7), "Account with another private attribute"),
        (Order(lines=[Gift(sku="tea")]), r"Order.lines\[0\] as Line"),
        (Interrupt(Taxed(cents=7)), "Interrupt.value.cents with another value"),
        (changed(AIMessage("", additional_kwargs=RAW_CALLS), tool_calls=[]), "tool_calls with another length"),
        ({UUID(int=1): 1}, "a dict with other keys"),
        (collections.deque([1], maxlen=3), "deque.maxlen as None"),
        ({"error": ValueError()}, "ValueError as str"),
    ],
)
def test_value_that_would_not_come_back_is_refused(value, change):
    with pytest.raises(baton.AppError, match=f"unstorable_value.*{change}: use plain data"):
        CheckedSerializer(JsonPlusSerializer()).dumps_typed(value)


@pytest.mark.parametrize("value", [{("secret", 1)}, object()])
async def test_refused_value_is_logged_with_its_key(value, caplog):
    app = App(with_cart(lambda state: {"messages": ["fine"], "cart": [value]}))
    assert await app.say("go") == "unstorable_value"
    assert "the key 'cart'" in caplog.text and "secret" not in caplog.text
    caplog.clear()
    with pytest.raises(baton.ApplicationError, match="unstorable_value"):
        await app.start({"messages": ["fine"], "cart": [value]})
    assert "the key 'cart'" in caplog.text


async def test_each_way_into_a_thread_is_checked():
    def node(state):
        text = state["messages"][-1].text
        if text != "result":
            interrupt(make_local() if text == "question" else "ok?")
        return {"cart": [make_local()]}

    app = App(with_cart(node))
    assert [await app.say(text) for text in ("result", "question", "ask")] == ["unstorable_value"] * 2 + [None]
    id = (await app.questions())["ok?"]
    update = {"cart": [make_local()]}
    for request in app.start(update), app.edit(update), app.answer(id, make_local()):
        with pytest.raises(baton.ApplicationError, match="unstorable_value"):
            await request


@pytest.mark.parametrize("serde", [None, EncryptedSerializer(Reversal())])
@pytest.mark.parametrize(
    "value, name, replacement",
    [
        (Item("tea"), "Item", None),
        (Item("tea"), "Item", dataclasses.make_dataclass("Item", ["name"])),
        (Item(Size.LARGE), "Size", enum.Enum("Size", {"SMALL": 0})),
        (Order(), "Order", None),
        (Order(lines=[Line(sku="tea")]), "Order", create_model("Order", lines=(list[Line], ...), due=(int, ...))),
        (Order(note="paid"), "Order", create_model("Order", lines=(list[Line], []))),
        (Order(note="paid"), "Order", create_model("Order", lines=(list, []), note=(Any, Field(None, alias="n")))),
        (Line(sku="tea"), "Line", create_model("Line", sku=(Annotated[str, AfterValidator(str.upper)], ...))),
        (Order(lines=[Line(sku="tea")]), "Order", create_model("Order", lines=(list[Account], []), note=(Any, None))),
    ],
)
async def test_object_that_a_deploy_cannot_build_is_refused_and_stays(value, name, replacement, serde, monkeypatch):
    carts = []
    app = App(with_cart(lambda state: carts.append(state["cart"]) or {"cart": [value]}), history=1, serde=serde)
    await app.say("add")
    with monkeypatch.context() as deploy:
        deploy.setitem(globals(), name, replacement)
        assert await app.say("add") == "unreadable_value"
        await app.edit({"messages": ["more"]})
        assert await app.run() == "unreadable_value"
    assert await app.say("add") is None
    assert carts == [[], [value]]


def test_model_that_allows_extra_fields_keeps_a_removed_field_until_it_is_deleted(monkeypatch):
    serde = CheckedSerializer(JsonPlusSerializer())
    stored = serde.dumps_typed(Order(note="paid"))
    strict = create_model("Order", lines=(list[Line], []))
    monkeypatch.setitem(globals(), "Order", strict)
    with pytest.raises(baton.AppError, match=r'unreadable_value.*Order\.note.*extra="allow"'):
        serde.loads_typed(stored)

    monkeypatch.setitem(globals(), "Order", create_model("Order", __base__=strict, __cls_kwargs__={"extra": "allow"}))
    order = serde.loads_typed(stored)
    assert serde.dumps_typed(order) == stored
    del order.note
    stored = serde.dumps_typed(order)
    monkeypatch.setitem(globals(), "Order", strict)
    assert serde.loads_typed(stored) == strict()


@pytest.mark.parametrize("history", [None, 1])
async def test_key_that_a_graph_does_not_know_is_kept(history):
    carts = []
    newer = with_cart(lambda state: carts.append(state["cart"]) or {"cart": ["tea" * 1000]})
    app = App(newer, history=history)
    await app.say("add")
    app.deploy(one_node(lambda state: None), history=history)
    assert await app.say("older") is None
    await app.edit({"messages": ["more"]})
    assert [await app.run(), await app.say("older")] == [None, None]
    app.deploy(newer, history=history)
    assert await app.say("add") is None
    assert carts == [[], ["tea" * 1000]]


async def test_key_that_a_graph_does_not_know_counts_towards_the_size():
    app = App(with_cart(lambda state: {"cart": ["x" * 6000]}), max_bytes=10_000)
    assert await app.say("add") is None
    app.deploy(one_node(lambda state: {"messages": ["x" * 6000]}), max_bytes=10_000)
    assert await app.say("older") == "thread_too_large"


async def test_saved_result_for_a_key_that_is_gone_fails_and_is_kept():
    carts = []

    def make(state):
        builder = StateGraph(state).add_node("add", lambda _: {"cart": ["tea"]}).add_edge(START, "add")
        builder.add_node("ask", lambda _: interrupt("ok?")).add_edge(START, "ask")
        return builder.add_node("ship", lambda state: carts.append(state.get("cart"))).add_edge("ask", "ship").compile()

    app = App(make(Cart))
    await app.say("go")
    app.deploy(make(MessagesState))
    await app.answer((await app.questions())["ok?"], {})
    assert await app.run() == "graph_changed"
    app.deploy(make(Cart))
    await app.retry()
    assert (await app.run(), carts) == (None, [["tea"]])


async def test_node_of_an_abandoned_turn_is_not_kept():
    app = App(make_failing("refund"))
    await app.say("go")
    app.deploy(one_node(lambda state: interrupt("ok?")))
    await app.say("again")
    await app.answer((await app.questions())["ok?"], {})
    assert await app.run() is None


def make_shop(effects, name, how):
    """Returns a graph in which the node with that name asks, and another node runs beside it."""

    def refund(state):
        effects.append(interrupt("refund?"))

    builder = StateGraph(MessagesState).add_node(name, refund).add_node("beside", lambda state: None)
    builder.add_node("ship", lambda state: effects.append("shipped")).add_edge("beside", "ship")
    builder.add_conditional_edges(START, lambda state: [Send(name, state) if how == "sent" else name, "beside"])
    graph = builder.compile()

    async def delegate(order: str):
        await graph.ainvoke({"messages": []})

    return {"subgraph": one_node(graph), "tool": with_tool(delegate, "A")}.get(how, graph)


@pytest.mark.parametrize("how", ["edge", "sent", "subgraph", "tool"])
async def test_answer_to_a_node_that_is_gone_fails_and_is_kept(how):
    effects = []
    app = App(make_shop(effects, "refund", how))
    await app.say("go")
    app.deploy(make_shop(effects, "approve_refund", how))
    await app.answer((await app.questions())["refund?"], "yes")
    assert (await app.run(), effects) == ("graph_changed", [])
    app.deploy(make_shop(effects, "refund", how))
    await app.retry()
    assert (await app.run(), effects) == (None, ["yes", "shipped"])


async def test_answer_to_the_only_node_of_a_subgraph_fails_if_that_is_gone():
    def make(name):
        return one_node(
            StateGraph(MessagesState).add_node(name, lambda _: interrupt("?")).add_edge(START, name).compile()
        )

    app = App(make("refund"))
    await app.say("go")
    app.deploy(make("approve_refund"))
    await app.answer((await app.questions())["?"], {})
    assert await app.run() == "graph_changed"


async def test_turn_whose_next_node_is_gone_fails_and_a_new_turn_runs():
    app = App(one_node(lambda state: 1 / 0))
    await app.say("go")
    app.deploy(StateGraph(MessagesState).add_node("other", lambda state: None).add_edge(START, "other").compile())
    await app.retry()
    assert await app.run() == "graph_changed"
    assert await app.say("again") is None


def make_failing(name):
    return StateGraph(MessagesState).add_node(name, lambda state: 1 / 0).add_edge(START, name).compile()


async def test_next_node_of_a_subgraph_fails_if_it_is_gone():
    app = App(one_node(one_node(make_failing("refund"))))
    await app.say("go")
    for name, error in ("approve_refund", "graph_changed"), ("refund", "handler_error"):
        app.deploy(one_node(one_node(make_failing(name))))
        await app.retry()
        assert await app.run() == error


async def test_next_node_of_a_graph_that_a_function_calls_is_skipped_as_in_plain_langgraph():
    def make(name):
        async def delegate(state):
            await make_failing(name).ainvoke(state)

        return one_node(delegate)

    plain = {"checkpointer": InMemorySaver()}
    config = {"configurable": {"thread_id": "main"}}
    with pytest.raises(ZeroDivisionError):
        await make("refund").copy(plain).ainvoke({"messages": ["go"]}, config)
    await make("approve_refund").copy(plain).ainvoke(None, config)

    app = App(make("refund"))
    assert await app.say("go") == "handler_error"
    app.deploy(make("approve_refund"))
    await app.retry()
    assert await app.run() is None


def calling(*names):
    """Returns a model that calls tools after the message "go"."""

    def reply(messages):
        calls = [{"name": name, "args": {}, "id": f"call_{index}"} for index, name in enumerate(names)]
        return AIMessage("", tool_calls=calls if messages[-1].text == "go" else [])

    return Model(reply=reply)


async def test_rejected_tool_does_not_run_after_a_deploy_has_removed_its_approval():
    paid = []
    refund = tool("refund", description="-")(lambda: paid.append(1))

    def make(name):
        return create_agent(calling("refund"), [refund], middleware=[HumanInTheLoopMiddleware({name: True})])

    app = App(make("refund"))
    await app.say("go")
    app.deploy(make("other"))
    [question] = (await app.status())["questions"]
    await app.answer(question["id"], {"decisions": [{"type": "reject"}]})
    assert await app.run() == "graph_changed"
    await app.retry()
    assert await app.run() == "graph_changed"
    app.deploy(make("refund"))
    await app.retry()
    assert (await app.run(), paid) == (None, [])


@pytest.mark.parametrize("way", ["directly", "subgraph", "task"])
async def test_tool_that_need_not_ask_again_runs_once(way):
    connected = []
    paid = []

    async def ask(state):
        interrupt("connect your bank")

    async def pay():
        if not connected:
            await {"directly": ask, "subgraph": one_node(ask).ainvoke, "task": task(ask)}[way]({"messages": []})
        paid.append(1)

    app = App(create_agent(calling("pay"), [tool("pay", description="-")(pay)]))
    await app.say("go")
    connected.append(1)
    [question] = (await app.status())["questions"]
    await app.answer(question["id"], "done")
    assert (await app.run(), paid) == (None, [1])


async def test_new_input_keeps_no_result_of_a_tool_without_its_update():
    def add():
        return Command(update={"cart": ["tea"], "messages": [ToolMessage("added", tool_call_id="call_0")]})

    functions = {"add": add, "look": lambda: "seen", "ask": lambda: interrupt("ok?")}
    tools = [tool(name, description="-")(function) for name, function in functions.items()]
    app = App(create_agent(calling(*functions), tools, state_schema=Cart))
    await app.say("go")
    assert await app.say("never mind") is None
    texts = await app.texts()
    assert "seen" in texts and "added" not in texts


async def test_calls_of_tools_share_the_messages_that_they_get():
    look = tool("look", description="-")(lambda: "seen")
    app = App(create_agent(calling(*["look"] * 8), [look]), max_bytes=800_000)
    chance = random.Random(1)
    history = [HumanMessage(chance.randbytes(2000).hex(), id=str(index)) for index in range(50)]
    await app.start({"messages": history})
    assert [await app.run(), await app.say("go")] == [None, None]
    before = app.stored_bytes()
    assert await app.say("go") is None
    assert app.stored_bytes() - before < 200_000  # its Sends have 3,200,000 bytes
    assert (await app.texts()).count("seen") == 16
