"""On each way through an older app, the fields of a newer one stay, or the work fails visibly."""

import contextlib
from typing import Any, Literal

import pytest
from pydantic import create_model

import baton
from baton.testing import TestCluster

ORDER = {"cents": 5, "note": "keep me", "kind": "open"}
raw = baton.Map("orders", Any)


class Shop:
    """One version of an app. Only the newer one knows the note of an order."""

    def __init__(self, *, is_newer):
        base = create_model("Base", cents=(int, 0), **({"note": (str, "")} if is_newer else {}))
        self.Open = create_model("Open", __base__=base, kind=(Literal["open"], "open"))
        self.Paid = create_model("Paid", __base__=base, kind=(Literal["paid"], "paid"))
        Order = self.Open | self.Paid
        self.orders = baton.Map("orders", Order)
        self.type = shop = baton.SessionType("shop", ttl=3600, state=create_model("State", order=(Order | None, None)))
        self.effects = []
        self.errors = []

        @shop.call
        async def run(tx):
            await self.function(tx)

        async def take(tx, order: Order):
            self.orders.set(tx, "k", self.convert(order))

        async def wake(tx, order: Order):
            await take(tx, order)

        async def work(t, order: Order) -> Order:
            self.effects.append("paid")
            return order

        async def relay(t):
            self.effects.append("paid")
            await t.call(take, await self.orders.get(t, "k"))

        async def done(tx, outcome):
            if outcome.error:
                self.errors.append(outcome.error.message)
            else:
                await take(tx, outcome.result)

        self.take = shop.call(take)
        self.wake = shop.alarm(wake)
        self.work = shop.task(attempts=5)(work)
        self.relay = shop.task(attempts=5)(relay)
        shop.done(work)(done)
        shop.done(relay)(done)

    def convert(self, order):
        return order

    def pay(self, order):
        return self.Paid(**order.model_dump(exclude={"kind"}))

    async def call(self, session, function):
        self.function = function
        await session.call("run")


async def roll_back():
    """Returns the older app, and a session whose state and item the newer one has written."""
    new = Shop(is_newer=True)
    old = Shop(is_newer=False)
    session = TestCluster(new.type).open(new.type, "shop:1")

    async def seed(tx):
        tx.state.order = new.Open(**ORDER)
        new.orders.set(tx, "k", tx.state.order)

    await new.call(session, seed)
    session._driver.replace_app([old.type])
    return old, session


@pytest.mark.parametrize(
    "change",
    [
        lambda old, tx, order: old.orders.set(tx, "k", old.pay(order)),
        lambda old, tx, order: setattr(tx.state, "order", old.pay(tx.state.order)),
        lambda old, tx, order: delattr(tx.state, "order"),
        lambda old, tx, order: old.orders.delete(tx, "k"),
        lambda old, tx, order: old.orders.clear(tx),
        lambda old, tx, order: (old.orders.set(tx, "moved", order), old.orders.clear(tx)),
        lambda old, tx, order: tx.send("shop:1", old.take, order),
        lambda old, tx, order: tx.send("shop:1", "take", {"order": order}),
        lambda old, tx, order: tx.set_alarm(old.wake, order, after=1),
        lambda old, tx, order: tx.start_task(old.work, order.model_copy()),
    ],
)
async def test_call_that_would_lose_a_field_is_refused(change):
    old, session = await roll_back()

    async def run(tx):
        change(old, tx, await old.orders.get(tx, "k"))

    with pytest.raises(baton.InvalidRequestError, match="would lose data of another version"):
        await old.call(session, run)
    assert session.items(raw) == {"k": ORDER}


@pytest.mark.parametrize("stored", [ORDER, {"kind": "refunded"}])
async def test_set_checks_the_item_that_it_has_not_read(stored):
    old, session = await roll_back()

    async def seed(tx):
        raw.set(tx, "k", stored)

    async def replace(tx):
        old.orders.set(tx, "new", old.Paid())
        old.orders.set(tx, "k", old.Paid())
        await old.orders.size(tx)

    async def replace_on_purpose(tx):
        old.orders.delete(tx, "k")
        await replace(tx)

    await old.call(session, seed)
    with pytest.raises(baton.InvalidRequestError, match="would lose data of another version.*delete it first"):
        await old.call(session, replace)
    assert session.items(raw) == {"k": stored}
    await old.call(session, replace_on_purpose)
    await old.call(session, replace)
    assert session.items(raw)["k"] == {"cents": 0, "kind": "paid"}


async def test_older_app_edits_moves_deletes_unread_and_closes():
    old, session = await roll_back()

    async def move(tx):
        for source, target in ("k", "k"), ("k", "a"), ("a", "b"):
            order = await old.orders.get(tx, source)
            order.cents += 1
            old.orders.delete(tx, source)
            old.orders.set(tx, target, order)

    async def delete(tx):
        old.orders.delete(tx, "b")

    async def close(tx):
        tx.state.order = None
        tx.destroy()

    await old.call(session, move)
    assert session.items(raw) == {"b": {**ORDER, "cents": 8}}
    await old.call(session, delete)
    assert session.items(raw) == {}
    await old.call(session, close)


@pytest.mark.parametrize("converts", [False, True])
@pytest.mark.parametrize("way", ["alarm", "message", "result"])
async def test_stored_input_is_stored_whole_or_waits_for_code_that_can(way, converts):
    new = Shop(is_newer=True)
    old = Shop(is_newer=False)
    session = TestCluster(new.type).open(new.type, "shop:1")
    if converts:
        old.convert = old.pay
    order = new.Open(**ORDER)

    async def begin(tx):
        if way == "alarm":
            tx.set_alarm(new.wake, order, after=1)
        elif way == "message":
            tx.send("shop:1", "take", ORDER)
        else:
            tx.start_task(old.work, old.Open())

    if way == "result":  # the attempt returns what the newer version would
        handler = baton._handlers.handler_of(old.work)
        handler.reply.encode = lambda _: order.model_dump_json().encode()
    if way == "alarm":
        await new.call(session, begin)
    session._driver.replace_app([old.type])
    with pytest.raises(baton.BatonError, match="would lose") if converts else contextlib.nullcontext():
        if way != "alarm":
            await old.call(session, begin)
        await session.run_tasks()
        await session.advance(120)
    old.convert = lambda order: order
    await session.advance(600)
    assert session.items(raw) == {"k": ORDER}
    assert len(old.effects) == (way == "result")


async def test_task_does_not_begin_with_an_input_that_it_does_not_understand():
    new = Shop(is_newer=True)
    old = Shop(is_newer=False)
    session = TestCluster(old.type).open(old.type, "shop:1")
    handler = baton._handlers.handler_of(old.work)
    handler.input.encode = lambda _, **options: new.Open(**ORDER).model_dump_json().encode()

    async def begin(tx):
        tx.start_task(old.work, old.Open())

    await old.call(session, begin)
    await session.run_tasks()
    assert old.effects == [] and "input.note: this would lose" in old.errors[0]


async def test_task_that_passes_on_such_an_object_ends_at_once():
    old, session = await roll_back()

    async def begin(tx):
        tx.start_task(old.relay)

    await old.call(session, begin)
    await session.run_tasks()
    assert old.effects == ["paid"] and "would lose" in old.errors[0]
    assert session.items(raw) == {"k": ORDER}
