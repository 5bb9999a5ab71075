"""The code of docs/guides/testing.md. Run it with `pytest testing.py`."""

import asyncio

from background_work import Payment, pay, touch, transfer, wallet
from baton.testing import TestCluster, TestSession
from live_clients import here
from users import invite
from workflows import DAY, order, place

from handlers import Item, add, cart


async def buy_tea() -> None:
    session = TestSession(cart, identity="ada")
    assert await session.call(add, Item(sku="tea", cents=350)) == 1
    await session.call(touch)
    await session.call(pay)
    await session.run_tasks()  # with retries and `done`
    await session.advance(3600)  # runs the alarms that are due
    assert session.state.receipt and not session.closed

    tab = await session.join_as("ada")  # asks `authorize`, and runs `on_join`
    assert [push.topic for push in tab.pushes] == ["joined"]
    assert await tab.call(here) == ["ada"]
    await tab.call(invite, "bob")
    assert session.state.guests == {"bob"}


def test_cart() -> None:
    asyncio.run(buy_tea())


async def pay_bob() -> None:
    """A test cluster delivers the messages between its sessions."""
    cluster = TestCluster(wallet)
    ada = cluster.open(wallet, "wallet:ada")
    bob = cluster.open(wallet, "wallet:bob")
    await ada.call(transfer, Payment(to="bob", coins=5))
    assert bob.state.coins == 105


def test_wallet() -> None:
    asyncio.run(pay_bob())


async def miss_the_deadline() -> None:
    """Three days of a workflow pass in a moment."""
    session = TestSession(order)
    await session.call(place, 350)
    await session.run_tasks()  # until the task waits
    assert session.state.status == "paid"
    await session.advance(3 * DAY)
    assert session.state.status == "refunded"


def test_order() -> None:
    asyncio.run(miss_the_deadline())
