"""The hooks of streams, with a scripted node."""

import asyncio
import json
from typing import Any

import pytest
from peer import connected
from pydantic import BaseModel, Json

import baton


class Meter(BaseModel):
    words: int = 0


def entry(id="a", **fields):
    return {"id": id, "name": "talk", "member": "ada", "tab": "~1", **fields}


async def run_hook(event, hook, *, data=Any, stream=None, **fields):
    """Returns the result of one run of a stream whose only hook, if any, is `hook`."""
    room = baton.SessionType("s", ttl=3600, state=Meter)
    talk = room.stream("talk", data=data)
    if hook:
        getattr(talk, event)(hook)
    async with connected(room) as peer:
        assert peer.hello["types"]["s"]["streams"] == {"talk": {"on_end": True} if event == "end" else {}}
        result = await peer.exchange("talk", kind=f"stream_{event}", state={}, stream=stream or entry(), **fields)
    return {name: value for name, value in result.items() if name not in ("type", "id")}


async def test_message_commits_with_state_data_and_answers():
    async def hear(tx, s, text: str):
        tx.state.words += 1
        for message in [text, b"\xff", s.data, [s.member.identity, tx.member.tab]]:
            s.send(message)
        s.close(4000, "bye")
        s.fail(baton.AppError("too_late"))
        s.data.words = s.sent  # the close hook must get this

    stream = entry(sent=3, data={"words": 1})
    assert await run_hook(
        "message", hear, data=Meter, stream=stream, input="hi", format="text", member="ada", tab="~1"
    ) == {
        "put": {"words": 1},
        "streams": [
            {"op": "send", "id": "a", "text": "hi"},
            {"op": "send", "id": "a", "bytes": "/w=="},
            {"op": "send", "id": "a", "value": {"words": 1}},
            {"op": "send", "id": "a", "value": ["ada", "~1"]},
            {"op": "data", "id": "a", "value": {"words": 7}},
            {"op": "close", "id": "a", "status": 4000, "text": "bye"},
        ],
    }


@pytest.mark.parametrize(
    "annotation, format, input, expected",
    [
        (Any, "bytes", "/w==", b"\xff"),
        (bytes, "bytes", "", b""),
        (str | bytes, "bytes", "aGk=", b"hi"),
        (str | bytes, "text", "hi", "hi"),
        (Meter, None, {"words": 2}, Meter(words=2)),
        (Json[Meter], "text", '{"words":2}', Meter(words=2)),
        (str, "bytes", "aGk=", None),
        (Meter, None, {"words": "many"}, None),
    ],
)
async def test_message_is_validated(annotation, format, input, expected):
    received = []

    async def hear(tx, s, message: annotation):
        received.append(message)

    result = await run_hook("message", hear, input=input, format=format)
    if expected is None:
        assert (received, result["error"]["code"]) == ([], "bad_payload")
    else:
        assert (received, result) == ([expected], {})


async def test_defaults_of_hooks():
    assert await run_hook("open", None) == {}
    assert (await run_hook("message", None))["error"]["code"] == "bad_payload"
    assert await run_hook("close", None, stream=entry(end={"reason": "lost"})) == {}


async def test_broadcast_carries_its_payload_once():
    async def hear(tx, s, message):
        assert tx.stream("a") is s and tx.stream("gone") is None
        tx.stream("b").fail(baton.Error("banned", "go away"))
        s.send(1)
        for other in tx.streams:
            other.send("1")

    assert (await run_hook("message", hear, streams=[entry(), entry("b"), entry("c", name="newer")]))["streams"] == [
        {"op": "send", "id": "a", "value": 1},
        {"op": "send", "id": "a", "text": "1"},
        {"op": "send", "id": "c", "same": 1},
        {"op": "close", "id": "b", "error": {"code": "banned", "message": "go away"}},
    ]


async def test_later_drops_the_run():
    async def wait(tx, s, message):
        tx.state.words += 1
        s.send("dropped")
        s.later()

    assert await run_hook("message", wait) == {"later": True}
    assert "only the message hook" in (await run_hook("open", wait))["error"]["message"]


@pytest.mark.parametrize(
    "data, stored, change, expected",
    [
        (Any, {}, lambda s: s.data, None),
        (Any, {"data": [1]}, lambda s: s.data, None),
        (Any, {"data": [1]}, lambda s: s.data.append(2), [1, 2]),
        (Any, {"data": [1]}, lambda s: setattr(s, "data", [True]), [True]),
        (Any, {"data": [1]}, lambda s: setattr(s, "data", (1,)), "tuple would come back as list"),
        (Any, {}, lambda s: setattr(s, "data", Meter()), "Meter would come back as dict"),
        (int, {}, lambda s: s.data, "assign it in the open hook"),
        (Meter, {}, lambda s: s.data, {"words": 0}),
        (Meter, {"data": {"words": 1, "new": 2}}, lambda s: s.data, None),
        (Meter, {"data": {"words": 1, "new": 2}}, lambda s: setattr(s.data, "words", 3), {"words": 3, "new": 2}),
        (Meter, {"data": {"words": 1, "new": 2}}, lambda s: setattr(s, "data", Meter()), "another version"),
    ],
)
async def test_data_comes_back_or_is_refused(data, stored, change, expected):
    async def hear(tx, s):
        change(s)

    result = await run_hook("message", hear, data=data, stream=entry(**stored))
    if isinstance(expected, str):
        assert result["error"]["code"] == "bad_payload" and expected in result["error"]["message"]
    else:
        operations = expected and [{"op": "data", "id": "a", "value": expected}]
        assert json.dumps(result.get("streams")) == json.dumps(operations)


async def test_close_hook_cannot_send_and_its_failure_has_the_stream():
    room = baton.SessionType("s", ttl=3600)

    @room.stream("talk", data=Meter).close
    async def closed(tx, s, end):
        assert (tx.streams, tx.stream(s.id)) == ([], None)
        assert end == baton.StreamEnd("failed", baton.Error("banned", "go away"))
        s.send("too late")

    @room.on_failure
    async def failed(tx, failure):
        tx.push("failed", [failure.kind, failure.name, failure.stream.data.words, failure.end.reason])

    stream = entry(data={"words": 2}, end={"reason": "failed", "error": {"code": "banned", "message": "go away"}})
    async with connected(room) as peer:
        error = (await peer.exchange("talk", kind="stream_close", state={}, stream=stream))["error"]
        assert error["code"] == "stream_ended"
        result = await peer.exchange("talk", kind="failure", state={}, stream=stream, error=error)
        assert result["pushes"] == [{"topic": "failed", "value": ["stream", "talk", 2, "failed"]}]


async def test_task_sends_with_its_checkpoint_until_the_stream_ends():
    room = baton.SessionType("s", ttl=3600)

    @room.task
    async def speak(t):
        for n, message in enumerate(["one", b"two"]):
            await t.stream("a").send(message, n)
        await asyncio.Future()

    @room.task
    async def flood(t):
        await t.stream("a").send(bytes(8 << 20), 0)

    async with connected(room) as peer:
        await peer.send(peer.task("speak"))
        assert await peer.receive() == {"type": "send", "id": 1, "stream": "a", "text": "one", "checkpoint": 0}
        await peer.send({"type": "ack", "id": 1})
        assert await peer.receive() == {"type": "send", "id": 1, "stream": "a", "bytes": "dHdv", "checkpoint": 1}
        await peer.send({"type": "ack", "id": 1, "error": {"code": "stream_ended", "message": ""}})
        assert (await peer.receive())["error"]["code"] == "stream_ended"
        await peer.send(peer.task("flood"))
        assert (await peer.receive())["error"]["code"] == "value_too_large"


def test_faulty_declarations_are_refused():
    room = baton.SessionType("s", ttl=3600)
    talk = room.stream("talk")

    async def without_stream(tx): ...

    async def hook(tx, s): ...

    talk.end(hook)
    with pytest.raises(TypeError, match="its stream"):
        talk.open(without_stream)
    with pytest.raises(ValueError, match="already"):
        talk.end(hook)
    with pytest.raises(ValueError, match="already"):
        room.stream("talk")
