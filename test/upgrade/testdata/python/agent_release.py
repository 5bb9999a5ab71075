"""The agent as the guide of release 0.2 has it."""

from typing import Any

from graph import builder
from langgraph.types import Command

import baton
from baton.langgraph import BatonSaver, keep_checkpoints

agent = baton.SessionType("agent")
keep_checkpoints(agent)


@agent.call
async def say(tx: baton.Tx[baton.NoState], text: str) -> None:
    tx.start_task(run, {"say": text})


@agent.call
async def answer(tx: baton.Tx[baton.NoState], text: str) -> None:
    tx.start_task(run, {"resume": text})


@agent.task
async def run(t: baton.Task[baton.NoState], turn: dict[str, str]) -> None:
    saver = BatonSaver(t)
    input: Any = Command(resume=turn["resume"]) if "resume" in turn else {"messages": [turn["say"]]}
    async for message in saver.stream_messages(builder.compile(checkpointer=saver), input):
        await t.emit(message.text)


@agent.done(run)
async def end(tx: baton.Tx[baton.NoState], outcome: baton.Outcome[None]) -> None:
    tx.push("ended", {"error": outcome.error and str(outcome.error)})


@agent.query
async def thread(view: baton.View[baton.NoState]) -> dict[str, list[str]]:
    saver = BatonSaver(view)
    state = await builder.compile(checkpointer=saver).aget_state(saver.config)
    return {"messages": [m.text for m in state.values.get("messages", [])], "questions": [i.value for i in state.interrupts]}


baton.serve(agent).run()
