"""The agent, for the SDK of either release."""

from graph import builder

import baton
from baton.langgraph import Agent

ttl = {"ttl": 3600} if hasattr(baton.SessionType, "on_create") else {}  # the types of 0.3 have none
agent = baton.SessionType("agent", state_version=1, **ttl)
assistant = Agent(agent, builder.compile())


@agent.call
async def say(tx: baton.Tx[baton.NoState], text: str) -> None:
    await assistant.start(tx, {"messages": [text]})


@agent.call
async def answer(tx: baton.Tx[baton.NoState], text: str) -> None:
    status = await assistant.status(tx)
    await assistant.answer(tx, status.questions[0].id, text)


@agent.query
async def thread(view: baton.View[baton.NoState]) -> dict[str, list[str]]:
    messages = await assistant.messages(view, limit=10_000)
    status = await assistant.status(view)
    return {"messages": [m["text"] for m in messages], "questions": [q.value for q in status.questions]}


baton.serve(agent).run()
