"""An agent for the SDK of this release or of 0.3. It pays, and notes each key in the file PAYMENTS.

The message says what happens after the payment while TROUBLE is set: the run goes on for ever, fails, or asks.
A message with "approval" asks before the payment.
"""

import asyncio
import contextlib
import inspect
import os

from langchain_core.messages import AIMessage
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.types import interrupt

import baton
from baton.langgraph import Agent, Status, idempotency_key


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


agent = baton.SessionType("former")
assistant = Agent(agent, StateGraph(MessagesState).add_node(pay).add_edge(START, "pay").compile(), history=1)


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
