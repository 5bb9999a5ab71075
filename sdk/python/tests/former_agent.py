"""An agent for the SDK of this release or of 0.3. It pays, and notes each key in the file PAYMENTS.

The message says what happens after the payment while TROUBLE is set: the run goes on for ever, fails, or asks.
A message with "approval" asks before the payment. GRAPH says how the graph is built.
"""

import asyncio
import contextlib
import inspect
import os

from langchain_core.messages import AIMessage, HumanMessage
from langgraph.channels import EphemeralValue
from langgraph.func import entrypoint
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.pregel import NodeBuilder, Pregel
from langgraph.types import interrupt

import baton
from baton.langgraph import Agent, BatonSaver, Status, idempotency_key


async def pay(state):
    order = state["messages"][-1].text
    if "approval" in order:
        interrupt("pay?")
    with contextlib.suppress(baton.AppError):  # as a middleware for retries does
        key = (
            idempotency_key("pay", order) if inspect.signature(idempotency_key).parameters else await idempotency_key()
        )
        with open(os.environ["PAYMENTS"], "a") as payments:
            print(order, key, file=payments)
    if "asking" in order:
        interrupt("go on?")
    if os.environ["TROUBLE"] and "running" in order:
        await asyncio.Future()
    if os.environ["TROUBLE"] and "failed" in order:
        raise ValueError("the mail has no address")
    return {"messages": [AIMessage("paid")]}


async def pay_input(input):
    await pay({"messages": [HumanMessage(input["messages"][-1])]})


GRAPHS = {
    "state": StateGraph(MessagesState).add_node(pay).add_edge(START, "pay").compile(),
    "entrypoint": entrypoint()(pay_input),
    "pregel": Pregel(
        nodes={"pay": NodeBuilder().subscribe_only("in").do(pay_input).write_to("out")},
        channels={"in": EphemeralValue(dict), "out": EphemeralValue(object)},
        input_channels="in",
        output_channels=["out"],
    ),
}
if os.environ["GRAPH"] == "entrypoint" and os.environ["TROUBLE"]:
    BatonSaver.aput = lambda *_: asyncio.Future()  # the app dies before its first checkpoint is committed

ttl = {"ttl": 3600} if hasattr(baton.SessionType, "on_create") else {}  # the types of 0.3 have none
agent = baton.SessionType("former", **ttl)
assistant = Agent(agent, GRAPHS[os.environ["GRAPH"]], history=1)


@agent.call
async def say(tx, text: str) -> None:
    await assistant.start(tx, {"messages": [text]})


@agent.call
async def go_on(tx) -> None:
    status = await assistant.status(tx)
    if status.questions:
        await assistant.answer(tx, status.questions[0].id, True)
    elif status.error:
        await assistant.retry(tx)


@agent.call
async def prune(tx) -> None:
    await assistant.prune(tx)


@agent.query
async def status(view) -> Status:
    return await assistant.status(view)


@agent.query
async def texts(view) -> list[str]:
    return [message["text"] for message in await assistant.messages(view)]


baton.serve(agent).run()
