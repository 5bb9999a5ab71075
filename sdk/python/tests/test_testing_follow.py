"""Followed queries in the test kit."""

from dataclasses import dataclass, field

import pytest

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


runs: list[int] = []


@table.query(shared=True)
async def count(view) -> int:
    for name in ["identity", "claims", "member"]:
        with pytest.raises(TypeError, match="has no caller"):
            getattr(view, name)
    runs.append(len(view.state.hands))
    return runs[-1]


async def test_followers_share_a_run_without_a_caller():
    session = TestSession(table)
    tabs = [await session.join(user) for user in ["ada", "bob", "cy"]]
    followers = [await tab.follow(count) for tab in tabs]
    await tabs[0].call(take, "ace")
    assert [follower.replies for follower in followers] == [[0, 1]] * 3
    assert runs.count(1) == 1
