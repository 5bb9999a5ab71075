"""The time that an app reports for its users."""

import asyncio
import time

import anyio
from peer import connected

import baton


async def test_time_on_the_loop_is_reported_but_no_wait(monkeypatch):
    now = 0
    monkeypatch.setattr(time, "perf_counter", lambda: now)
    database = asyncio.Event()
    type = baton.SessionType("s", ttl=3600)

    @type.call
    async def slow(tx) -> None:
        nonlocal now
        now += 1
        await database.wait()
        now += 2

    async with connected(type) as peer:
        assert await peer.exchange("slow", state={}, account=7) == {"type": "usage", "account": 7, "us": 1_000_000}
        now += 100
        database.set()
        assert (await peer.receive())["type"] == "result"
        assert await peer.receive() == {"type": "usage", "account": 7, "us": 2_000_000}


async def test_child_tasks_count_for_their_run(monkeypatch):
    now = 0
    monkeypatch.setattr(time, "perf_counter", lambda: now)
    type = baton.SessionType("s", ttl=3600)

    async def work() -> None:
        nonlocal now
        now += 1

    @type.call
    async def slow(tx) -> None:
        async with anyio.create_task_group() as group:
            group.start_soon(anyio.sleep_forever)
            await asyncio.gather(work())
            group.cancel_scope.cancel()

    async with connected(type) as peer:
        assert await peer.exchange("slow", state={}, account=7) == {"type": "usage", "account": 7, "us": 1_000_000}
        assert (await peer.receive())["type"] == "result"
