"""A FastAPI process whose relay of pushes keeps its server from ending. Its session type and version are in the environment."""

import os
from dataclasses import dataclass

from fastapi import FastAPI
from fastapi.responses import StreamingResponse

import baton

VERSION = int(os.environ["VERSION"])


@dataclass
class Cart:
    count: int = 0


cart = baton.SessionType(os.environ["TYPE"], ttl=3600, state=Cart, state_version=VERSION)


@cart.call
async def add(tx: baton.Tx[Cart]) -> int:
    tx.state.count += 1
    return VERSION


app = FastAPI(lifespan=baton.serve(cart))
client = baton.AsyncBackEnd()


@app.get("/{id}")
async def follow(id: str) -> StreamingResponse:
    return StreamingResponse(repr(push) async for push in client.session(id).pushes())
