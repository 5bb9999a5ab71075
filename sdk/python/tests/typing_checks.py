"""Checked by mypy, not run. mypy reports an ignore comment that hides no error."""

from dataclasses import dataclass
from typing import Any, assert_type

from fastapi import FastAPI

import baton
from baton.testing import TestSession


def blocking(session: baton.Session) -> int:
    session.call("add", opn=True)  # type: ignore[call-arg]
    baton.Keys(session).incr("n", "1")  # type: ignore[arg-type]
    return baton.Keys(session).incr("n", by=2)


async def awaitable(session: baton.AsyncBackEndSession) -> str:
    session.destroy()  # type: ignore[unused-coroutine]
    return await session.open_token(ttl=60)


@dataclass
class Cart:
    total: int = 0


cart, plain = baton.SessionType("cart", ttl=3600, state=Cart), baton.SessionType("plain", ttl=3600)
prices = baton.Map("prices", int)


@cart.call(internal=True)
async def add(tx: baton.Tx[Cart], cents: int) -> int:
    tx.state.totl = 1  # type: ignore[attr-defined]
    tx.start_task(charge, "350")  # type: ignore[arg-type]
    tx.start_task(charge)  # type: ignore[arg-type]
    tx.start_task(charge, cents, key="a")
    tx.send("cart:2", add, "350")  # type: ignore[arg-type]
    prices.set(tx, "tea", "350")  # type: ignore[arg-type]
    return await prices.get(tx, "tea") or 0


@cart.query
async def read(view: baton.View[Cart]) -> None:
    prices.delete(view, "tea")  # type: ignore[arg-type]


@cart.query  # type: ignore[arg-type]
async def write(tx: baton.Tx[Cart]) -> None: ...


@plain.call  # type: ignore[arg-type]
async def of_another_type(tx: baton.Tx[Cart]) -> None: ...


@cart.task(attempts=3)
async def charge(t: baton.Task[Cart], cents: int) -> str:
    return await t.call(add, cents)  # type: ignore[arg-type]


@cart.done(charge)  # type: ignore[arg-type]
async def charged(tx: baton.Tx[Cart], outcome: baton.Outcome[int]) -> None: ...


async def pay(step: baton.Step) -> Cart:
    return Cart(len(step.idempotency_key))


@cart.task
async def checkout(t: baton.Task[Cart]) -> None:
    assert_type(await t.step("pay", pay), Cart)
    assert_type(await t.step("pay again", lambda step: pay(step)), Cart)
    assert_type(await t.step("key", lambda step: step.idempotency_key), str)
    await t.step("called too early", pay(baton.Step("")))  # type: ignore[call-overload]
    t.step("forgotten", pay)  # type: ignore[unused-coroutine]
    await t.all({"a": pay, "b": lambda step: step.idempotency_key})
    assert_type(await t.commit("add", add, 1), int)
    await t.commit("add text", add, "1")  # type: ignore[arg-type]
    assert_type(await t.wait_for("approval", bool, timeout=60), bool | None)
    assert_type(await t.wait_for("anything", timeout=60), Any)
    await t.wait_for("forever")  # type: ignore[call-overload]


@cart.query
async def is_paid(view: baton.View[Cart]) -> bool:
    view.resolve(checkout, "approval", True)  # type: ignore[attr-defined]
    return (await view.steps(checkout))["pay"].ok


talk = cart.stream("talk", data=Cart)


@talk.message
async def hear(tx: baton.Tx[Cart], s: baton.Stream[Cart], text: str) -> None:
    s.data.totl = 1  # type: ignore[attr-defined]
    s.send(text)


@talk.close  # type: ignore[arg-type]
async def with_other_data(tx: baton.Tx[Cart], s: baton.Stream[int], end: baton.StreamEnd) -> None: ...


@cart.task
async def speak(t: baton.Task[Cart], id: str) -> None:
    await t.stream(id).send("without a checkpoint")  # type: ignore[call-arg]


async def in_a_test() -> int:
    session = TestSession(cart)
    return await session.call(add, 1) + session.state.total + session.items(prices)["tea"]


app = FastAPI(lifespan=baton.serve(cart, plain))
