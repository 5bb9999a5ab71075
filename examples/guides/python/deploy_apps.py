"""The code of docs/guides/deploy-apps.md."""

from typing import Any

import baton
from fastapi import FastAPI

from handlers import Cart, cart

# The handlers of the cart run inside FastAPI, beside its routes.
app = FastAPI(lifespan=baton.serve(cart))

# Change the stored state

priced = baton.SessionType("cart", ttl=86_400, state=Cart, state_version=1)


@priced.migrate
async def migrate(tx: baton.Tx[dict[str, Any]], from_version: int) -> None:
    if from_version < 1:
        tx.state["cents"] = tx.state.pop("euros", 0) * 100
