"""The workflow of test/recorded in Python. cluster_test.go describes it."""

import asyncio
import os
import sys
import uuid
from dataclasses import dataclass

import baton

DAY = 86_400


@dataclass
class Order:
    receipt: str = ""
    shipped: str = ""


order = baton.SessionType("python", state=Order, ttl=90 * DAY)


@order.call
async def place(tx: baton.Tx[Order]) -> None:
    tx.start_task(checkout, 1)


@order.call
async def paid(tx: baton.Tx[Order], receipt: str) -> None:
    tx.state.receipt = receipt


@order.call
async def approve(tx: baton.Tx[Order]) -> None:
    tx.resolve(checkout, "approval", "yes")


@order.query
async def state(view: baton.View[Order]) -> Order:
    return view.state


@order.task
async def checkout(t: baton.Task[Order], _: int) -> str:
    async def charge(_: baton.Step) -> str:
        return str(uuid.uuid4())

    receipt = await t.step("charge", charge)
    await t.commit("paid", paid, receipt)
    return f"{receipt} {await t.wait_for('approval', timeout=30 * DAY)}"


@order.done(checkout)
async def shipped(tx: baton.Tx[Order], outcome: baton.Outcome[str]) -> None:
    tx.state.shipped = outcome.result or "failed"


async def main() -> None:
    async with baton.serve(order):
        await asyncio.to_thread(sys.stdin.read)
        os._exit(0)


asyncio.run(main())
