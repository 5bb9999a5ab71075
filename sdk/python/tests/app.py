"""The app of the cluster in conftest.py."""

import asyncio
from dataclasses import dataclass

import baton


@dataclass
class Counter:
    count: int = 0


counter = baton.SessionType("counter", ttl=3600, state=Counter)


@counter.call
async def add(tx, n: int):
    tx.state.count += n
    tx.push("count", tx.state.count)
    return tx.state.count


@counter.call
async def announce(tx, value):
    tx.push("announced", value)


@counter.call
async def publish(tx: baton.Tx[Counter], order: int) -> None:
    tx.set_listing(tags=[f"user:{tx.identity}"], order=order, summary={"order": order})


@counter.call(name="addSlowly")
async def add_slowly(tx, ms: int):
    await asyncio.sleep(ms / 1000)
    tx.state.count += 1
    return tx.state.count


@counter.call
async def refuse(tx):
    raise baton.AppError("sold_out", "no tea is left")


@counter.call
async def fail(tx):
    raise ValueError("a bug")


@counter.query
async def count(view):
    return view.state.count


@counter.query
async def echo(view, value):
    return value


@counter.authorize_open
async def may_open(applicant):
    return True


@counter.authorize
async def admit(login):
    return "close" if login.user == login.opener else None


if __name__ == "__main__":
    from library import library

    baton.serve(counter, library).run()
