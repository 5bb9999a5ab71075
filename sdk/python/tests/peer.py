"""The node's side of the app protocol, for tests that script it."""

import asyncio
import itertools
import json
from contextlib import asynccontextmanager

from websockets.asyncio.server import serve

import baton


class Peer:
    def __init__(self, socket):
        self.socket, self._queue, self._ids = socket, [], itertools.count(1)

    async def send(self, *messages):
        await self.socket.send(json.dumps(messages))

    async def receive(self):
        if not self._queue:
            self._queue = json.loads(await self.socket.recv())
        return self._queue.pop(0)

    async def greet(self, name="n1", nodes=(), **fields):
        self.hello = await self.receive()
        await self.send({"type": "nodes", "cluster": "c0", "epoch": "1", "self": name, "nodes": nodes, **fields})
        return self

    def run(self, name, **fields):
        return {
            "type": "run",
            "id": next(self._ids),
            "kind": "call",
            "session": "s:1",
            "name": name,
            "input": None,
            "version": "v1",
            **fields,
        }

    def task(self, name, **fields):
        return {
            "type": "task",
            "id": next(self._ids),
            "session": "s:1",
            "name": name,
            "input": None,
            "attempt": 1,
            **fields,
        }

    async def exchange(self, name, **fields):
        await self.send(self.run(name, **fields))
        return await self.receive()


@asynccontextmanager
async def listen(**options):
    """Yields a node with a `url`, whose `accept` returns the next connection of an app."""
    peers = asyncio.Queue()

    async def keep(socket):
        peers.put_nowait(Peer(socket))
        await socket.wait_closed()

    async with serve(keep, "127.0.0.1", 0, subprotocols=["baton-app.1"], max_size=8 << 20, **options) as node:
        node.url, node.accept = (
            f"{'https' if 'ssl' in options else 'http'}://127.0.0.1:{node.sockets[0].getsockname()[1]}",
            peers.get,
        )
        yield node


@asynccontextmanager
async def connected(type, **options):
    """Yields the peer of an app that has one session type."""
    async with listen() as node, baton.serve(type, nodes=node.url, token="secret", grace=0, **options):
        peer = await (await node.accept()).greet()
        peer.node = node
        yield peer
