"""The code of docs/concepts/guarantees.md."""

import baton
from services import bank

# Change another system once

plan = baton.SessionType("plan", ttl=86_400)


@plan.alarm
async def renew(tx: baton.Tx[baton.NoState]) -> None:
    await bank.charge(900, idempotency_key=tx.fence.idempotency_key)


@plan.task
async def charge(t: baton.Task[baton.NoState]) -> None:
    await bank.charge(900, idempotency_key=t.idempotency_key)
