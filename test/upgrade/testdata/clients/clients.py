"""An app and a back end for TestWayFromTheOldRelease, on the SDK of the old release. The argument is the round."""

import asyncio
import sys
from dataclasses import dataclass

import baton


@dataclass
class Counter:
    count: int = 0


counter = baton.SessionType("counter", ttl=3600, state=Counter)


@counter.call
async def add(tx: baton.Tx[Counter], n: int) -> int:
    tx.state.count += n
    return tx.state.count


async def main(round: int) -> None:
    async with baton.serve(counter) as app, baton.AsyncBackEnd() as client:
        await app.connected()
        session = client.session("counter:1")
        assert await session.call("add", 1, open=True, idempotency_key="first") == 1
        assert await session.call("add", 1) == round + 1


asyncio.run(main(int(sys.argv[1])))
