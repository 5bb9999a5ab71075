"""State versions, in the test kit."""

import asyncio
from typing import Any

import pytest
from pydantic import BaseModel

import baton
from baton.testing import TestSession


class Price(BaseModel):
    cents: int = 0


def priced(convert):
    cart = baton.SessionType("cart", state=Price, state_version=1)

    @cart.migrate
    async def migrate(tx: baton.Tx[dict[str, Any]], from_version: int) -> None:
        assert from_version == 0
        tx.state["cents"] = convert(tx.state.pop("euros"))

    return cart


def test_migrate_gets_the_stored_fields():
    session = TestSession(priced(lambda euros: euros * 100))
    asyncio.run(session.migrate({"euros": 2, "other": [1]}, 0))
    assert session.state == Price(cents=200)
    assert session._stored.state == {"cents": 200, "other": [1]}


@pytest.mark.parametrize("result", ["no number", {1}, float("nan")])
def test_migrate_cannot_store_what_no_handler_reads(result):
    session = TestSession(priced(lambda _: result))
    with pytest.raises(baton.BatonError) as raised:
        asyncio.run(session.migrate({"euros": 2}, 0))
    assert raised.value.code == "upgrade_failed"
    assert session._stored.state == {"euros": 2}


def test_version_is_checked_and_announced():
    assert priced(int)._definition.describe()["state_version"] == 1
    with pytest.raises(ValueError, match="state_version"):
        baton.SessionType("cart", state_version=-1)
    with pytest.raises(ValueError, match="state_version"):
        baton.SessionType("cart").migrate(asyncio.sleep)
