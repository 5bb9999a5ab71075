"""An agent for the tests of the checkpointer. Its model is a script, which it streams word by word."""

import asyncio
import os
from collections import Counter
from pathlib import Path
from typing import Any

from langchain_core.language_models import BaseChatModel
from langchain_core.messages import AIMessageChunk, ToolMessage
from langchain_core.outputs import ChatGenerationChunk
from langgraph.graph import END, START, MessagesState, StateGraph
from langgraph.types import Command, interrupt
from pydantic import BaseModel

import baton
from baton.langgraph import Agent, BatonSaver, keep_checkpoints

#: How often a tool has run in this process, by the key that it would give to another system.
effects = Counter()


def answer_to(text):
    return f"Echo of {text} " + "word " * 3 + "x" * 1000


class Model(BaseChatModel):
    @property
    def _llm_type(self):
        return "script"

    def _generate(self, *args, **kwargs):
        raise NotImplementedError

    async def _astream(self, messages, *args, **kwargs):
        last = messages[-1]
        for i, word in enumerate(answer_to(last.text[:20]).split(" ")):
            while i == 3 and last.type == "tool" and Path(os.environ.get("HOLD", "/none")).exists():
                await asyncio.sleep(0.01)
            yield ChatGenerationChunk(message=AIMessageChunk(word + "|"))


async def think(state):
    return {"messages": [await Model().ainvoke(state["messages"][-1:])]}


async def act(state, config):
    question = state["messages"][-2].text
    result = (
        f"{interrupt('first?')} {interrupt('second?')}"
        if question == "ask twice"
        else "y" * 3_000_000
        if question == "fetch"
        else "done"
    )
    effects[config["configurable"]["checkpoint_ns"]] += 1
    if "EFFECTS" in os.environ:
        with open(os.environ["EFFECTS"], "a") as log:
            print(question, file=log)
    return {"messages": [ToolMessage(result, tool_call_id="1")]}


def route(state):
    return "act" if state["messages"][-2].text in ("act", "ask twice", "fetch") else END


builder = StateGraph(MessagesState).add_node(think).add_node(act)
builder.add_edge(START, "think").add_conditional_edges("think", route).add_edge("act", "think")
nested = StateGraph(MessagesState).add_node("inner", builder.compile()).add_edge(START, "inner")


class Turn(BaseModel):
    text: str
    resumes: bool = False
    #: The checkpoint from which the turn forks.
    fork: str | None = None


def build(context):
    saver = BatonSaver(context)
    return saver, (nested if "nested" in context.session else builder).compile(checkpointer=saver)


chat = baton.SessionType("chat", ttl=3600)
keep_checkpoints(chat)


@chat.call
async def ask(tx, turn: Turn):
    tx.start_task(answer, turn)


@chat.task(backoff=0.01)
async def answer(t, turn: Turn):
    saver, graph = build(t)
    input = Command(resume=turn.text) if turn.resumes else {"messages": [turn.text]}
    async for message in saver.stream_messages(
        graph, input, {"configurable": {"checkpoint_id": turn.fork}} if turn.fork else None
    ):
        await t.emit(message.text[:2000])


@chat.done(answer)
async def answered(tx, outcome):
    tx.push("answered", outcome.error)


@chat.query
async def show(view, checkpoint: str | None = None):
    saver, graph = build(view)
    state = await graph.aget_state(
        {"configurable": {"thread_id": "main", "checkpoint_id": checkpoint}} if checkpoint else saver.config
    )
    return {
        "checkpoint": state.config["configurable"].get("checkpoint_id"),
        "messages": [message.text[:2000] for message in state.values.get("messages", [])],
        "characters": sum(len(message.text) for message in state.values.get("messages", [])),
        "questions": [pending.value for pending in state.interrupts],
    }


turns = baton.SessionType("turns", ttl=3600)
assistant = Agent(turns, nested.compile(), history=1)


@turns.call
async def perform(tx, request: tuple[str, list[Any]]) -> Any:
    return await getattr(assistant, request[0])(tx, *request[1])


@turns.query
async def read(view) -> Any:
    return await assistant.messages(view)


def streamed(text):
    """Returns what the model says to a text."""
    return answer_to(text).replace(" ", "|") + "|"


def join_outputs(outputs):
    """Returns the text that a page shows after some pushes of the task."""
    values = []
    for output in outputs:
        assert output["index"] <= len(values)
        values[output["index"] :] = [] if output.get("discard") else [output["value"]]
    return "".join(values)


if __name__ == "__main__":
    baton.serve(chat, turns).run()
