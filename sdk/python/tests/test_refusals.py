"""The refusals that end a task, and the messages that a node refuses when they are sent."""

import asyncio
import json
from dataclasses import dataclass, field
from typing import Any

import pytest

import baton
from baton._errors import error_from_body
from baton.testing import TestCluster, TestSession

TOO_LARGE = "x" * (1008 << 10)


@dataclass
class State:
    log: list[Any] = field(default_factory=list)
    text: str = ""


worker = baton.SessionType("worker", ttl=3600, state=State)
notes = baton.Map("notes", str)
attempts: list[int] = []


async def wrap(t):
    try:
        await t.emit(TOO_LARGE)
    except baton.AppError as error:
        raise RuntimeError("the export has failed") from error


async def rename(t):
    try:
        await wrap(t)
    except RuntimeError as error:
        raise baton.AppError("export_failed") from error


async def group(t):
    errors = await asyncio.gather(fail(baton.AppError("busy")), t.emit(TOO_LARGE), return_exceptions=True)
    raise ExceptionGroup("two steps", errors)


async def fall_back(t):
    try:
        await t.emit(TOO_LARGE)
    except baton.AppError:
        raise ConnectionError("the upload has failed")


async def overfill(t):
    await t.call(keep, "x" * 600_000)
    await t.checkpoint("x" * 600_000)


async def forget_await(t):
    t.emit(1).__qualname__ = "forgotten"


async def fail(error):
    raise error


def refused_call(code):
    """Fails as the call of a back end to another session does."""
    return lambda t: fail(error_from_body({"code": code, "message": ""}))


# The task, the number of its attempts, and the code that its done handler gets.
TASKS = {
    "large output": (lambda t: t.emit(TOO_LARGE), 1, "value_too_large"),
    "large checkpoint": (lambda t: t.checkpoint(TOO_LARGE), 1, "value_too_large"),
    "large input": (lambda t: t.call(keep, TOO_LARGE), 1, "value_too_large"),
    "large result": (lambda t: asyncio.sleep(0, TOO_LARGE * 9), 1, "value_too_large"),
    "invalid output": (lambda t: t.emit(object()), 1, "handler_error"),
    "invalid input": (lambda t: t.call("keep", 5), 1, "bad_payload"),
    "long key in a read": (lambda t: notes.get(t, "k" * 1025), 1, "handler_error"),
    "long key in a call": (lambda t: t.call(remember, "k" * 1025), 1, "bad_payload"),
    "changed value in a call": (lambda t: t.call(stamp), 1, "bad_payload"),
    "write in a task": (lambda t: notes.set(t, "k", ""), 1, "handler_error"),
    "full state": (overfill, 1, "state_too_large"),
    "forgotten await": (forget_await, 1, "handler_error"),
    "wrapped": (wrap, 1, "handler_error"),
    "wrapped twice": (rename, 1, "export_failed"),
    "group": (group, 1, "busy"),
    "error of a client": (refused_call("request_too_large"), 1, "handler_error"),
    "failed fallback": (fall_back, 3, "handler_error"),
    "unknown method": (lambda t: t.call("of_the_next_version"), 3, "unknown_method"),
    "full disk": (refused_call("budget_exceeded"), 3, "handler_error"),
    "own error": (lambda t: fail(baton.AppError("quota_exceeded")), 1, "quota_exceeded"),
}


@worker.call
async def begin(tx, name: str):
    tx.start_task(work, name)


@worker.task(attempts=3)
async def work(t, name: str):
    attempts.append(t.attempt)
    return await TASKS[name][0](t)


@worker.done(work)
async def worked(tx, outcome):
    tx.state.log.append(outcome.error.code)


@worker.call
async def keep(tx, text: str):
    tx.state.text = text


@worker.call
async def remember(tx, key: str):
    notes.set(tx, key, "")


@worker.call
async def stamp(tx):
    tx.state.log.append((1, 2))


@pytest.mark.filterwarnings("ignore:coroutine 'forgotten' was never awaited")
@pytest.mark.parametrize("name", TASKS)
async def test_permanent_refusal_ends_a_task(name):
    _, count, code = TASKS[name]
    attempts.clear()
    session = TestSession(worker)
    await session.call(begin, name)
    await session.run_tasks()
    assert (len(attempts), session.state.log) == (count, [code])


@worker.call
async def send(tx, text: str):
    tx.state.text = "sent"
    tx.send(tx.session, note, json.loads(text))


@worker.call
async def note(tx, value):
    tx.state.log.append(value)


@pytest.mark.parametrize("text", [str(2**53 + 1), '{"ids": [-9007199254740993]}', "[" * 101 + "]" * 101])
async def test_message_that_no_app_can_take_fails_its_sender(text):
    session = TestCluster(worker).open(worker, "worker:1")
    with pytest.raises(baton.BatonError, match='bad_payload: cannot send the message "note" to "worker:1"'):
        await session.call(send, text)
    assert session.state == State()

    await session.call(send, str(2**53))
    assert session.state.log == [2**53]


@worker.call
async def plan(tx, number: int):
    tx.set_alarm(ring, number + 1, after=1)


@worker.alarm
async def ring(tx, number: int):
    tx.start_task(carry, number)


@worker.task
async def carry(t, number: int) -> list[int]:
    if t.resume is None:
        await t.checkpoint(number)
        raise ConnectionError
    return [number, t.resume]


@worker.done(carry)
async def carried(tx, outcome):
    tx.state.log = outcome.result


async def test_large_integer_passes_through_an_alarm_a_task_and_a_checkpoint():
    session = TestSession(worker)
    await session.call(plan, 2**53)
    await session.advance(1)
    await session.run_tasks()
    assert session.state.log == [2**53 + 1] * 2
