"""The code of docs/guides/background-work.md. It adds to the cart of handlers.py."""

from datetime import datetime

import baton
from pydantic import BaseModel

from handlers import Cart, add_note, cart, notes

# Alarms


@cart.call
async def touch(tx: baton.Tx[Cart]) -> None:
    tx.set_alarm(abandon, after=3600)


@cart.alarm
async def abandon(tx: baton.Tx[Cart]) -> None:
    if not tx.state.receipt:
        tx.destroy()


class Todo(BaseModel):
    id: str
    text: str
    due: datetime


todos = baton.SessionType("todos", ttl="never")


@todos.call
async def plan(tx: baton.Tx[baton.NoState], todo: Todo) -> None:
    tx.set_alarm(remind, todo.text, key=todo.id, at=todo.due)  # one alarm for each item


@todos.call
async def finish(tx: baton.Tx[baton.NoState], id: str) -> None:
    tx.cancel_alarm(remind, key=id)


@todos.alarm
async def remind(tx: baton.Tx[baton.NoState], text: str) -> None:
    tx.push("reminder", {"id": tx.key, "text": text})


@todos.call
async def start_polling(tx: baton.Tx[baton.NoState]) -> None:
    tx.set_alarm(poll, after=0, every=60)  # an alarm that repeats


@todos.alarm
async def poll(tx: baton.Tx[baton.NoState]) -> None:
    tx.push("polled", True)


# Tasks


@cart.call
async def pay(tx: baton.Tx[Cart]) -> None:
    if not tx.state.receipt:
        tx.state.receipt = "pending"
        tx.start_task(charge, tx.state.cents)


async def ask_bank(cents: int, idempotency_key: str) -> str | None:
    return f"receipt for {cents} cents"  # stands in for your bank


@cart.task
async def charge(t: baton.Task[Cart], cents: int) -> str:
    receipt = await ask_bank(cents, t.idempotency_key)
    if not receipt:
        raise baton.AppError("declined")
    return receipt


@cart.done(charge)
async def charged(tx: baton.Tx[Cart], outcome: baton.Outcome[str]) -> None:
    if not outcome.error or outcome.error.code == "declined":
        tx.state.receipt = outcome.result  # None after an error


async def read_and_change(t: baton.Task[Cart]) -> None:
    """A task reads its session, and changes it through a call."""
    state = await t.state()
    page = await notes.read(t, limit=20, reverse=True)
    await t.call(add_note, "asking the bank")
    print(state.cents, page.items)


# Report progress, and resume

book = baton.SessionType("book", ttl=3600)


async def to_french(page: str) -> str:
    return f"{page}, en français"  # stands in for your translator


@book.task
async def translate(t: baton.Task[baton.NoState], pages: list[str]) -> None:
    for i in range(t.resume or 0, len(pages)):
        await t.emit(await to_french(pages[i]))
        await t.checkpoint(i + 1)


@book.call
async def start_chapter(tx: baton.Tx[baton.NoState], pages: list[str]) -> None:
    tx.start_task(translate, pages, key="chapter-1")  # keys tell tasks with the same name apart


@book.call
async def cancel_chapter(tx: baton.Tx[baton.NoState]) -> None:
    tx.cancel_task(translate, key="chapter-1")


# Messages


class Wallet(BaseModel):
    coins: int = 100


class Payment(BaseModel):
    to: str
    coins: int


wallet = baton.SessionType("wallet", ttl="never", state=Wallet)


@wallet.call
async def transfer(tx: baton.Tx[Wallet], payment: Payment) -> None:
    if not 0 < payment.coins <= tx.state.coins:
        raise baton.AppError("cannot_pay")
    tx.state.coins -= payment.coins
    tx.send(f"wallet:{payment.to}", give, payment.coins)


@wallet.call(internal=True)
async def give(tx: baton.Tx[Wallet], coins: int) -> None:
    tx.state.coins += coins  # tx.sender is the payer's session


@wallet.on_failure
async def take_back(tx: baton.Tx[Wallet], failure: baton.Failure) -> None:
    if failure.kind == "message" and failure.name == "give":
        tx.state.coins += failure.input


def give_to_new_wallet(tx: baton.Tx[Wallet]) -> None:
    """Opens the receiver, if it does not exist."""
    tx.send("wallet:bob", give, 5, open=baton.NewSession(identity="bob"))


# The failure hook


@cart.on_failure
async def record(tx: baton.Tx[Cart], failure: baton.Failure) -> None:
    notes.append(tx, f"{failure.kind} {failure.name} has failed: {failure.error.code}")
    if failure.outcome:
        notes.append(tx, f"not applied: {failure.outcome.result}")
