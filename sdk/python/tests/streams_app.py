"""The session type talk of sdk/typescript/test/streams-app.js, for e2e-streams.js in that folder."""

import asyncio
import contextlib
from typing import Any

from pydantic import BaseModel

import baton


class Talk(BaseModel):
    counted: int = 0
    ends: list[dict[str, Any]] = []
    outcomes: list[str] = []
    is_finished: bool = False
    is_busy: bool = False
    banned: str = ""


class Count(BaseModel):
    counted: int = 0


talk = baton.SessionType("talk", ttl=3600, state=Talk)
meter = talk.stream("meter", data=Count)
tokens = talk.stream("tokens")
cut = talk.stream("cut")
echo = talk.stream("echo")
broken = talk.stream("broken")


@talk.authorize_open
async def may_open(applicant):
    return True


@talk.authorize
async def admit(login):
    return None if login.user == login.state.banned else "call"


@meter.open
async def open_meter(tx, s, is_refused: bool = False):
    if is_refused:
        raise baton.AppError("refused")


@meter.message
async def count(tx, s, message: int | str):
    """Counts each message in the state and in the stream's data, and answers with both counts."""
    tx.state.counted += 1
    s.data.counted += 1
    s.send({"message": message, "inState": tx.state.counted, "inData": s.data.counted})
    if message == "fail":
        raise baton.AppError("bad_word")
    if message == "hang":
        await asyncio.Future()
    if tx.state.is_busy:
        s.later()


@tokens.open
async def open_tokens(tx, s, padding: int = 0):
    tx.start_task(write, padding, key=s.id)


@tokens.message
async def answer_beside_the_task(tx, s, message):
    s.send({"echo": message})


@talk.task(attempts=20, backoff=0.1)
async def write(t, padding: int):
    """Sends numbers until the call finish. With padding it sends as fast as it can.

    If its attempt is cut off, it returns as if its work were complete.
    """
    n = (t.resume or 0) + 1
    with contextlib.suppress(asyncio.CancelledError):
        while n % 10 or not (await t.state()).is_finished:
            await t.stream(t.key).send({"n": n, "padding": "x" * padding}, n)
            await asyncio.sleep(0 if padding else 0.01)
            n += 1


@cut.open
async def open_cut(tx, s):
    tx.start_task(stall, key=s.id)


@talk.task(attempts=2, timeout=5, backoff=0.1)
async def stall(t):
    """Sends five more numbers, and returns when its attempt is cut off.

    It stops at ten, because each new checkpoint restarts the count of attempts.
    """
    first = (t.resume or 0) + 1
    for n in range(first, min(first + 5, 11)):
        await t.stream(t.key).send({"n": n}, n)
    with contextlib.suppress(asyncio.CancelledError):
        await asyncio.Future()


@talk.done(stall)
@talk.done(write)
async def written(tx, outcome):
    tx.state.outcomes.append(outcome.error.code if outcome.error else "ok")
    if s := tx.stream(outcome.key):
        s.fail(outcome.error) if outcome.error else s.close()


@echo.message
async def repeat(tx, s, message):
    s.send(message)


@meter.end
@echo.end
@broken.end
async def close(tx, s):
    s.close()


@meter.close
@tokens.close
@cut.close
@echo.close
async def record_end(tx, s, end):
    code = {"code": end.error.code} if end.error else {}
    tx.state.ends.append({"id": s.id, "reason": end.reason, "sent": s.sent, **code})


@broken.close
async def refuse_to_bill(tx, s):
    raise baton.AppError("unbillable", permanent=True)


@talk.on_failure
async def failed(tx, failure):
    await record_end(tx, failure.stream, baton.StreamEnd(failure.end.reason, failure.error))


@talk.call
async def finish(tx):
    tx.state.is_finished = True


@talk.call(name="setBusy")
async def set_busy(tx, is_busy: bool):
    tx.state.is_busy = is_busy


@talk.call
async def broadcast(tx, length: int):
    for s in tx.streams:
        s.send("x" * length)
    tx.push("sent")


@talk.call
async def ban(tx, user: str):
    tx.state.banned = user
    tx.expel(user)


@talk.call
async def sent(tx, id: str):
    return tx.stream(id).sent


@talk.query
async def state(view):
    return view.state


if __name__ == "__main__":
    baton.serve(talk, grace=1).run()
