"""The code of docs/guides/workflows.md."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import baton
from services import Receipt, bank, depot, mailer

DAY = 86_400


@dataclass
class Order:
    status: str = "new"


order = baton.SessionType("order", state=Order, ttl=DAY)


@order.call
async def place(tx: baton.Tx[Order], cents: int) -> None:
    if tx.state.status == "new":
        tx.start_task(checkout, cents)
        tx.state.status = "placed"


@order.call(internal=True)
async def approve(tx: baton.Tx[Order], ok: bool) -> None:
    tx.resolve(checkout, "approval", ok)


@order.call(internal=True)
async def mark_paid(tx: baton.Tx[Order]) -> None:
    tx.state.status = "paid"


@order.task
async def checkout(t: baton.Task[Order], cents: int) -> str:
    async def charge(s: baton.Step) -> Receipt:
        receipt = await bank.charge(cents, s.idempotency_key)
        if receipt.declined:
            raise baton.PermanentError("the card was declined")
        return receipt

    async def refund(s: baton.Step) -> None:
        await bank.refund(receipt, s.idempotency_key)

    async def ship(s: baton.Step) -> None:
        await depot.ship(t.session, s.idempotency_key)

    receipt = await t.step("charge", charge)
    await t.commit("paid", mark_paid)

    ok = await t.wait_for("approval", timeout=3 * DAY)
    if not ok:  # rejected, or None after the timeout
        await t.step("refund", refund)
        return "refunded"
    await t.step("ship", ship)
    return "shipped"


@order.done(checkout)
async def checked_out(tx: baton.Tx[Order], outcome: baton.Outcome[str]) -> None:
    tx.state.status = outcome.result or "failed"


# Handle a step that fails

Action = Callable[[baton.Step], Awaitable[None]]


async def ship_or_refund(t: baton.Task[Order], ship: Action, refund: Action) -> str:
    try:
        await t.step("ship", ship)
    except baton.AppError:
        await t.step("refund", refund)
        return "refunded"
    return "shipped"


async def ship_and_remind(t: baton.Task[Order], ship: Action) -> None:
    """Runs two steps together, and then sleeps between reminders."""

    async def mail(s: baton.Step) -> None:
        await mailer.send("News of your order", s.idempotency_key)

    await t.all({"ship": ship, "mail": mail})
    for week in range(1, 5):
        await t.sleep(f"week-{week}", 7 * DAY)
        await t.step(f"remind-{week}", mail)
