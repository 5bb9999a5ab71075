"""The code of docs/guides/live-clients.md. It adds to the cart of handlers.py."""

import secrets

import baton
from pydantic import BaseModel

from handlers import Cart, cart

# Pushes


class Counter(BaseModel):
    count: int = 0


counter = baton.SessionType("counter", ttl=86_400, state=Counter)


@counter.call
async def add(tx: baton.Tx[Counter], n: int) -> None:
    tx.state.count += n
    tx.push("added", n)


@counter.query
async def count(view: baton.View[Counter]) -> int:
    return view.state.count


def follow_counter(client: baton.BackEnd) -> None:
    """A client that queries the session again after a gap."""
    session = client.session("counter:1")
    while True:
        count, last_push = session.snapshot("count")
        print(count)
        for event in session.pushes(after=last_push):
            if isinstance(event, baton.Gap):
                break
            if event.topic == "added":
                count += event.value
                print(count)


# Members


@cart.on_join
async def joined(tx: baton.Tx[Cart], member: baton.Member) -> None:
    tx.push("joined", member.identity)


@cart.on_leave
async def left(tx: baton.Tx[Cart], member: baton.Member) -> None:
    tx.push("left", member.identity)


@cart.query
async def here(view: baton.View[Cart]) -> list[str]:
    return [member.identity for member in view.members]


# Private pushes

table = baton.SessionType("table", ttl=3600)


def draw_card() -> str:
    return secrets.choice(["jack", "queen", "king", "ace"])


@table.call
async def draw(tx: baton.Tx[baton.NoState]) -> None:
    if not tx.member:
        raise baton.AppError("no_player", "only a player can draw")
    tx.push_to(tx.member, "card", draw_card())  # or tx.member.tab


# Signals and presence

board = baton.SessionType("board", ttl=3600, relay=["reaction"])  # Python only relays signals
