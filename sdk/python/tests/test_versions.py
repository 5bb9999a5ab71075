"""State versions, in the test kit and on real nodes."""

import asyncio
import sys
from typing import Any

import pytest
from pydantic import BaseModel

import baton
from baton.testing import TestSession


class Price(BaseModel):
    cents: int = 0


def priced(convert):
    cart = baton.SessionType("cart", ttl=3600, state=Price, state_version=1)

    @cart.migrate
    async def migrate(tx: baton.Tx[dict[str, Any]], from_version: int) -> None:
        assert from_version == 0
        tx.state["cents"] = convert(tx.state.pop("euros"))

    return cart


def test_migrate_gets_the_stored_fields():
    session = TestSession(priced(lambda euros: euros * 100))
    asyncio.run(session.migrate({"euros": 2, "other": [1]}, 0))
    assert session.state == Price(cents=200)
    assert session._record.state == {"cents": 200, "other": [1]}


@pytest.mark.parametrize("result", ["no number", {1}, float("nan")])
def test_migrate_cannot_store_what_no_handler_reads(result):
    session = TestSession(priced(lambda _: result))
    with pytest.raises(baton.BatonError) as raised:
        asyncio.run(session.migrate({"euros": 2}, 0))
    assert raised.value.code == "upgrade_failed"
    assert session._record.state == {"euros": 2}


def test_migrate_cannot_return_the_state():
    cart = baton.SessionType("cart", ttl=3600, state=Price, state_version=1)

    @cart.migrate
    async def migrate(tx, from_version):
        return {"cents": tx.state["euros"] * 100}

    with pytest.raises(baton.BatonError, match="change tx.state in place"):
        asyncio.run(TestSession(cart).migrate({"euros": 2}, 0))


def test_version_is_checked_and_announced():
    assert priced(int)._definition.describe()["state_version"] == 1
    with pytest.raises(ValueError, match="state_version"):
        baton.SessionType("cart", ttl=3600, state_version=-1)
    with pytest.raises(ValueError, match="state_version"):
        baton.SessionType("cart", ttl=3600).migrate(asyncio.sleep)


APP = """
import asyncio, os
from typing import Any
from pydantic import BaseModel
import baton

class Euros(BaseModel):
    euros: int = 0

class Cents(BaseModel):
    cents: int = 0

version = int(os.environ["VERSION"])
price = baton.SessionType("price", ttl=3600, state=Cents if version else Euros, state_version=version)

@price.call
async def add(tx: baton.Tx[Any], n: int) -> int:
    field = "cents" if version else "euros"
    setattr(tx.state, field, getattr(tx.state, field) + n)
    return getattr(tx.state, field)

if version:
    @price.migrate
    async def migrate(tx: baton.Tx[dict[str, Any]], from_version: int) -> None:
        tx.state["cents"] = tx.state.pop("euros") * 100

baton.serve(price).run()
"""


def test_nodes_migrate_once_and_keep_the_session_from_the_older_app(cluster):
    def deploy(version):
        return cluster.running([sys.executable, "-c", APP], env={"VERSION": str(version)})

    with baton.BackEnd(cluster.urls, cluster.token, timeout=60) as client:
        session = client.session("price:1")
        with deploy(0):
            assert session.call("add", 2, open=True) == 2
        for total in (201, 202):
            with deploy(1):
                assert session.call("add", 1) == total
        with deploy(0), pytest.raises(baton.BatonError) as raised:
            session.call("add", 1, timeout=3)
        assert raised.value.code == "no_app"
        session.destroy()  # a session without an app would keep the shared cluster unhealthy


async def test_only_migrate_may_shorten_a_ttl():
    def define(ttl):
        note = baton.SessionType("note", ttl=ttl, state=Price, state_version=1)

        @note.call
        async def cut(tx):
            tx.shorten_ttl()

        @note.migrate
        async def migrate(tx, from_version):
            tx.shorten_ttl()

        return note

    session = TestSession(define(60))
    with pytest.raises(baton.BatonError, match="only migrate"):
        await session.call("cut")
    await session.migrate({"cents": 1}, 0)
    await session.advance(61)
    assert session.closed
    with pytest.raises(ValueError, match="ttl must be"):
        define(0)
