"""The handler of app.mjs."""

from pydantic import BaseModel

import baton


class Counter(BaseModel):
    count: int = 0


python = baton.SessionType("python", ttl=3600, state=Counter)


@python.call
async def add(tx: baton.Tx[Counter], n: int) -> int:
    tx.state.count += n
    tx.push("count", tx.state.count)
    return tx.state.count


baton.serve(python).run()
