"""Writes stored_by_0_3.json: what an app of release 0.3.0 sends to its node when it stores the values of ordinary.py.

In sdk/python/tests, with a checkout of that release:

    PYTHONPATH=$CHECKOUT/sdk/python/src:. python testdata/store_with_0_3.py
"""

import asyncio
import json
from pathlib import Path

from ordinary import OLD, Case
from peer import connected

import baton

assert hasattr(baton._codec.Codec, "check_unshared"), "this is not the SDK of release 0.3.0"


async def store(seed):
    case = Case(seed)
    session_type = baton.SessionType("s", state=case.state(OLD))
    items = baton.Map("items", case.item(OLD))

    @session_type.call
    async def store(tx):
        for name, value in case.values(OLD).items():
            setattr(tx.state, name, value)
        items.set(tx, "key", tx.state.a)

    async with connected(session_type) as peer:
        result = await peer.exchange("store", state={})
    assert "error" not in result, (seed, result)
    return json.dumps({"seed": seed, "state": result["put"], "item": result["edits"][0]["value"]})


lines = [asyncio.run(store(seed)) for seed in range(30)]
Path(__file__).with_name("stored_by_0_3.json").write_text("[\n" + ",\n".join(lines) + "\n]\n")
