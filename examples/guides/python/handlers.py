"""The code of docs/guides/handlers.md. Run it with `baton dev -- python handlers.py`.

background_work.py, live_clients.py and users.py add handlers to this cart when they are imported.
"""

import time

import baton
from pydantic import BaseModel, PositiveInt


class Item(BaseModel):
    sku: str
    cents: PositiveInt


class Cart(BaseModel):
    cents: int = 0
    receipt: str | None = None
    guests: set[str] = set()


cart = baton.SessionType("cart", ttl=86_400, state=Cart)
items = baton.List("items", Item)


@cart.call
async def add(tx: baton.Tx[Cart], item: Item) -> int:
    if tx.state.receipt:
        raise baton.AppError("paid", "the cart is closed")
    tx.state.cents += item.cents
    return items.append(tx, item)


@cart.query
async def total(view: baton.View[Cart]) -> int:
    return view.state.cents


# Errors and internal handlers


def add_tea(session: baton.Session) -> None:
    """A client that tells the handler's refusal from other errors."""
    try:
        session.call("add", {"sku": "tea", "cents": 350})
    except baton.ApplicationError as error:
        if error.app_code != "paid":
            raise
        print("This cart is paid.")


@cart.call(internal=True)
async def refund(tx: baton.Tx[Cart]) -> None:
    tx.state.receipt = None


# Collections

notes = baton.List("notes", str)  # numbered from 1
wishes = baton.Map("wishes", Item)  # ordered by key


@cart.call
async def add_note(tx: baton.Tx[Cart], text: str) -> int:
    return notes.append(tx, text)


@cart.call
async def wish(tx: baton.Tx[Cart], item: Item) -> None:
    wishes.set(tx, item.sku, item)


@cart.query
async def latest_notes(view: baton.View[Cart], before: int | None = None) -> dict[int, str]:
    page = await notes.read(view, before=before, limit=50, reverse=True)
    return page.items


def append_and_trim(tx: baton.Tx[Cart], text: str) -> None:
    """Adds a note, and keeps only the last 1,000."""
    n = notes.append(tx, text)
    if n > 1000:
        notes.trim(tx, n - 1000)


# Create, expire and close sessions


class Note(BaseModel):
    author: str = ""


note = baton.SessionType("note", ttl=86_400, state=Note)  # or ttl="never"


@note.on_create
async def begin(tx: baton.Tx[Note]) -> None:
    tx.state.author = tx.identity


def create_and_close(client: baton.BackEnd) -> None:
    """A client. The handler of "destroy" is in users.py."""
    session = client.create("cart")
    session.call("destroy")


@cart.on_expiry
async def archive(tx: baton.Tx[Cart]) -> None:
    tx.send("archive:main", "store", tx.state.cents)


# List a user's sessions


class Doc(BaseModel):
    users: list[str] = []


doc = baton.SessionType("doc", ttl="never", state=Doc)


@doc.call
async def rename(tx: baton.Tx[Doc], title: str) -> None:
    tags = [f"user:{user}" for user in tx.state.users]
    tx.set_listing(tags=tags, order=time.time_ns() // 1_000_000, summary={"title": title})


def print_documents(client: baton.Client) -> None:
    for session in client.list("doc", tag="user:ada", opened_by="others"):
        print(session.id, session.order, session.summary["title"])


if __name__ == "__main__":
    baton.serve(cart, note, doc).run()
