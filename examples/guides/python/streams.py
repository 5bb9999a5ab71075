"""The code of docs/guides/streams.md."""

from collections.abc import AsyncIterator

import baton
from pydantic import BaseModel


class Chat(BaseModel):
    heard: int = 0
    billed: int = 0


chat = baton.SessionType("chat", ttl=3600, state=Chat)
talk = chat.stream("talk")


@talk.message
async def hear(tx: baton.Tx[Chat], s: baton.Stream[None], text: str) -> None:
    tx.state.heard += 1
    s.send(text)


@talk.end
async def finish(tx: baton.Tx[Chat], s: baton.Stream[None]) -> None:
    s.close()


# Produce tokens in a task


async def generate(prompt: str, skip: int) -> AsyncIterator[str]:
    for word in prompt.split()[skip:]:  # stands in for your language model
        yield word


answer = chat.stream("answer")


@answer.open
async def ask(tx: baton.Tx[Chat], s: baton.Stream[None], prompt: str) -> None:
    tx.start_task(write, prompt, key=s.id)


@chat.task
async def write(t: baton.Task[Chat], prompt: str) -> None:
    sent = t.resume or 0
    async for token in generate(prompt, sent):  # skips that many tokens
        sent += 1
        await t.stream(t.key).send(token, sent)


@chat.done(write)
async def written(tx: baton.Tx[Chat], outcome: baton.Outcome[None]) -> None:
    if s := tx.stream(tx.key):
        if outcome.error:
            s.fail(outcome.error)
        else:
            s.close()


# How a stream ends


@answer.close
async def bill(tx: baton.Tx[Chat], s: baton.Stream[None], end: baton.StreamEnd) -> None:
    tx.state.billed += s.sent
    if end.reason != "done":
        tx.cancel_task(write, key=s.id)
