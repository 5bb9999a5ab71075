"""Followed queries in the test kit."""

from dataclasses import dataclass, field

import baton
from baton.testing import TestSession


@dataclass
class Table:
    hands: dict[str, str] = field(default_factory=dict)


table = baton.SessionType("table", ttl=3600, state=Table)


@table.call
async def take(tx, card: str):
    tx.state.hands[tx.identity] = card


@table.query
async def look(view) -> str | None:
    if view.state.hands.get(view.identity) == "joker":
        raise baton.AppError("joker")
    return view.state.hands.get(view.identity)


async def test_tab_follows_its_own_hand_through_an_error():
    session = TestSession(table)
    ada = await session.join("ada")
    bob = await session.join("bob")
    hand = await ada.follow(look)
    await ada.call(take, "ace")
    await bob.call(take, "king")
    await ada.call(take, "joker")
    assert (hand.replies, hand.error.app_code, hand.ended) == ([None, "ace"], "joker", False)

    await ada.call(take, "two")
    await hand.stop()
    await ada.call(take, "three")
    assert (hand.replies, hand.error, hand.ended) == ([None, "ace", "two"], None, True)


async def test_missing_query_stays_followed():
    ada = await TestSession(table).join("ada")
    missing = await ada.follow("missing")
    assert (missing.error.code, missing.ended) == ("unknown_method", False)
