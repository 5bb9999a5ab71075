"""The test vectors of the app protocol, with their session types."""

import asyncio
import json
from dataclasses import asdict, dataclass
from datetime import datetime, timezone
from pathlib import Path
from typing import Annotated

import pytest
from peer import listen
from pydantic import PlainValidator
from pydantic_core import PydanticCustomError

import baton

VECTORS = json.loads((Path(__file__).parents[3] / "docs" / "app-protocol.json").read_text(encoding="utf-8"))


def check_integer(value):
    if not isinstance(value, int):
        raise PydanticCustomError("integer", "expected an integer")
    return value


@dataclass
class Counter:
    count: int = 0


counter, table = baton.SessionType("counter", ttl=3600, state=Counter), baton.SessionType("table", ttl=3600)
notes, files = baton.List("notes", str), baton.Map("files", bytes)


@counter.call
async def add(tx, n: Annotated[int, PlainValidator(check_integer)]):
    tx.state.count += n
    if tx.state.count < 0:
        raise baton.AppError("negative", "the count cannot be negative")
    tx.push("count", tx.state.count)
    return tx.state.count


@counter.call(internal=True)
async def reset(tx):
    del tx.state.count


@counter.call
async def crash(tx):
    tx.state.count += 1
    raise ValueError("broken")


@counter.call
async def who(tx):
    return {
        "session": tx.session,
        "identity": tx.identity,
        "epoch": str(tx.fence.epoch),
        "request": tx.fence.idempotency_key,
    }


@counter.call
async def start(tx, n):
    tx.set_alarm(tick, n, after=1, every=5)
    tx.start_task(add_up, n, key="a")


@counter.call
async def stop(tx):
    tx.cancel_alarm(tick)
    return tx.cancel_task(add_up, key="a")


@counter.call
async def close(tx):
    tx.destroy()


@counter.call
async def note(tx, text):
    number = notes.append(tx, text)
    page = await notes.read(tx, limit=2, reverse=True)
    notes.trim(tx, number - 2)
    files.set(tx, "last", text.encode())
    return list(page.items.values())


@counter.query
async def get(view):
    return view.state.count


@counter.query
async def progress(view):
    return view.task(add_up, key="a")


@counter.alarm
async def tick(tx, n):
    if n == 0:
        raise baton.PermanentError("nothing to add")
    await add(tx, n)


@counter.task(name="sum", attempts=3, timeout=60, backoff=0.1)
async def add_up(t, n: int) -> int:
    if n < 0:
        raise baton.AppError("negative", "cannot count down", permanent=True)
    for i in range((t.resume or 0) + 1, n + 1):
        await t.emit(i)
        await t.checkpoint(i)
    return n * (n + 1) // 2


@counter.done(add_up)
async def added_up(tx, outcome):
    tx.push("failed", outcome.error.code) if outcome.error else await add(tx, outcome.result)


@counter.on_failure
@table.on_failure
async def failed(tx, failure):
    tx.push(
        "failure",
        asdict(failure, dict_factory=lambda fields: {name: value for name, value in fields if value is not None}),
    )


@table.call
async def deal(tx):
    tx.push_to(tx.member, "hand", tx.members)
    tx.push_to(tx.member.tab, "dealt")


@table.call
async def invite(tx, id):
    tx.send(id, "seat", tx.sender, open=True)


@table.call
async def plan(tx, ms):
    tx.set_alarm(turn, key="ada", at=datetime.fromtimestamp(ms / 1000, timezone.utc))
    tx.cancel_alarm(turn, key="bob")


@table.alarm
async def turn(tx):
    tx.push("turn", tx.key)


@table.on_join
async def joined(tx, member):
    tx.push("joined", member)


@table.on_leave
async def left(tx, member):
    tx.push("left", member)


@table.on_expiry
async def expired(tx):
    tx.send("lobby:main", "ended")


chat = baton.SessionType("chat", ttl=3600)
talk = chat.stream("talk")


@talk.open
async def greet(tx, s, argument):
    s.data = argument


@talk.message
async def hear(tx, s, message):
    s.later() if message == "wait" else s.send(message)


@talk.end
async def finish(tx, s):
    s.close()


@talk.close
async def part(tx, s, end):
    tx.push("closed", [s.sent, s.data, end.reason])


@chat.call
async def dismiss(tx, text):
    first, second = tx.streams
    for s in tx.streams:
        s.send(text)
    first.close(4000, "bye")
    second.fail(baton.AppError("dismissed", "bye"))


@chat.task(attempts=3, timeout=60, backoff=0.1)
async def write(t):
    for n in range(t.resume + 1, 256):
        await t.stream(t.key).send(bytes([n]), n)


@pytest.mark.parametrize("messages", [v["messages"] for v in VECTORS], ids=[v["name"] for v in VECTORS])
async def test_vector(messages):
    greets = messages[0]["message"]["type"] == "hello"
    async with (
        listen() as node,
        baton.serve(
            counter, table, chat, nodes=node.url, token="secret", name="vectors", version="1.0.0", grace=60 * greets
        ) as app,
    ):
        peer = await node.accept()
        if not greets:
            await peer.greet()
        for sender, message in [(step["from"], step["message"]) for step in messages]:
            if message["type"] == "leaving":
                await app.connected()
                leaving = asyncio.create_task(app.__aexit__())
            if message["type"] == "hello":
                assert {**await peer.receive(), "process": message["process"]} == {**message, "language": "python"}
            elif sender == "app":
                assert await peer.receive() == message
            else:
                await peer.send(
                    {**message, "nodes": [{"name": "n1", "url": node.url}]} if message["type"] == "nodes" else message
                )
            if message["type"] in ("drained", "error"):
                await peer.socket.wait_closed()
        if greets:
            await leaving
