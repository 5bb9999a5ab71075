"""Imports and runs the package, and prints each attribute of another module or class that this has changed."""

import asyncio
import dataclasses
import sys
import types
import uuid
from typing import Annotated, Any

import httpx  # noqa: F401
import pydantic
import websockets.asyncio.client  # noqa: F401
from langchain_core.messages import AIMessage
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import Command, interrupt
from pydantic import BaseModel, Field, PrivateAttr, SecretStr, computed_field
from typing_extensions import TypedDict

PACKAGES = "__main__ asyncio copy dataclasses httpx json langchain_core langgraph pydantic pydantic_core websockets"
#: The caches of the interpreter, and the clock of LangGraph's ids.
IGNORED = {"__warningregistry__", "__slotnames__", "__annotations__", "_last_v6_timestamp"}


class Row(TypedDict):
    sku: str


@dataclasses.dataclass
class Line:
    sku: str = ""


@pydantic.dataclasses.dataclass(frozen=True, slots=True)
class Slotted:
    sku: str = ""


class Item(BaseModel):
    id: uuid.UUID = Field(default_factory=uuid.uuid4)
    key: SecretStr = SecretStr("")
    pin: Annotated[str, Field(exclude=True)] = ""
    _seen: tuple = PrivateAttr(default_factory=lambda: (1,))

    @computed_field
    def lines(self) -> Any:
        return [Line()]


@dataclasses.dataclass
class State:
    count: int = 0
    parts: tuple[Item, Line, Slotted, Row] | None = None


def ask(state):
    return {"messages": [AIMessage(interrupt("Go on?"))]}


def compile_graph(**options):
    return StateGraph(MessagesState).add_node(ask).add_edge(START, "ask").compile(**options)


async def use_libraries():
    """Lets the libraries import and set up whatever they do on first use."""
    graph = compile_graph(checkpointer=InMemorySaver())
    for input in [{"messages": ["Hello"]}, Command(resume="yes")]:
        async for _ in graph.astream(input, {"configurable": {"thread_id": "1"}}, stream_mode=["messages", "custom"]):
            pass


async def use_package():
    import baton
    from baton.langgraph import Agent
    from baton.testing import TestSession

    room = baton.SessionType("room", ttl=3600, state=State, state_version=1)
    items = baton.Map("items", Item)
    agent = Agent(room, compile_graph())

    @room.call
    async def change(tx, item: Item) -> State:
        tx.state.count += 1
        tx.state.parts[1].sku = "tea"
        items.set(tx, "key", item)
        tx.push("parts", [tx.state.parts, await items.get(tx, "key")])
        await agent.start(tx, {"messages": ["Hello"]})
        return tx.state

    @room.call
    async def answer(tx):
        await agent.answer(tx, (await agent.status(tx)).questions[0].id, "yes")

    session = TestSession(room)
    await session.migrate({"parts": [{"id": str(uuid.uuid4()), "z": 1}, *[{"sku": "", "z": 1}] * 3]}, 0)
    await session.call("change", Item(key="key", pin="pin"))
    await session.run_tasks()
    await session.call("answer")
    await session.run_tasks()
    assert [push.value["error"] for push in session.pushes if push.topic == "ended"] == [None, None]


def take_snapshot():
    """Returns the attributes of each module, and of each class and function that a module has."""
    snapshot = {}
    for name, module in list(sys.modules.items()):
        if name.partition(".")[0] in PACKAGES.split():
            snapshot[name] = dict(vars(module))
            for key, value in snapshot[name].items():
                if issubclass(type(value), type):
                    snapshot[f"{name}:{key}"] = dict(vars(value))
                elif type(value) is types.FunctionType:
                    snapshot[f"{name}:{key}"] = {"code": value.__code__, "defaults": value.__defaults__}
    snapshot["sys"] = {"profile": sys.getprofile(), "trace": sys.gettrace()}
    return snapshot


def main():
    asyncio.run(use_libraries())
    before = take_snapshot()
    sys.setprofile = sys.settrace = None  # any use fails
    asyncio.run(use_package())
    after = take_snapshot()
    for owner, old in before.items():
        new = after.get(owner, {})
        # A module gains what it imports lazily, but a class gains nothing.
        for name in sorted((old.keys() | new.keys() if ":" in owner else old.keys()) - IGNORED):
            if old.get(name) is not new.get(name):
                print(f"{owner}.{name} has changed")


main()
