"""The life of an app: alone, or in the lifespan of a web framework."""

import asyncio
import logging
import os
import signal
import ssl
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from ._access import NOT_GIVEN, read_token
from ._cluster import log, parse_nodes
from ._dispatcher import Runtime
from ._json import encode_plain
from ._pool import Pool
from ._session_type import SessionType
from ._signals import observe_stop_signals


def encode_hello(types: Sequence[SessionType[Any]], name: str, version: str) -> bytes:
    """Returns the first message of an app that starts now. Its process has a new id, because a server may fork its workers."""
    entries = {t.name: t._definition.describe() for t in types}
    return encode_plain(
        {
            "type": "hello",
            "name": name,
            "version": version,
            "language": "python",
            "process": str(uuid.uuid4()),
            "types": entries,
        }
    )


class App:
    """The result of `serve`. It connects to every node, and reconnects until it stops. Failures go to the logger "baton".

    Call `run`, pass the app to `FastAPI(lifespan=…)`, or use `async with` in a lifespan of your own. In a web server,
    each worker is an app, and begins to leave at SIGTERM, so start the new version first. Start uvicorn with
    `--timeout-graceful-shutdown 10`, gunicorn with a `--graceful-timeout` above 90 seconds, and Hypercorn with
    `--workers 0`.
    """

    def __init__(
        self,
        *types: SessionType[Any],
        nodes: str | Sequence[str] | None = None,
        token: str = NOT_GIVEN,
        name: str | None = None,
        version: str = "",
        grace: float = 90,
        cache_bytes: int = 128 << 20,
        verify: ssl.SSLContext | None = None,
    ) -> None:
        """Prepares an app for some session types. Call its `run`, pass it to FastAPI as `lifespan`, or use it in `async with`.

        nodes: the URLs of some nodes, as a list or separated by commas. The default is BATON_NODES. If one of them is
            an https URL, the app connects to no http URL but those in this list.
        token: an API token with the role `app`. Without this argument it is BATON_APP_TOKEN; None is an error.
        name, version: shown to operators. The default name is that of the working directory.
        grace: the seconds for which a leaving app lets its runs and tasks finish.
        cache_bytes: bounds the cache of states.
        verify: the TLS settings, as for a private certificate authority.
        """
        if not types or not all(isinstance(t, SessionType) for t in types) or len({t.name for t in types}) < len(types):
            raise TypeError("pass one or more session types with different names, as in serve(cart, chat)")
        self._types, self._nodes, self._token, self._verify = types, nodes, token, verify
        self._name, self._version, self._grace, self._cache_bytes = name, version, grace, cache_bytes
        self._pool: Pool | None = None
        self._leaving: asyncio.Task[None] | None = None
        self._signals = ExitStack()

    def run(self) -> None:
        """Serves until SIGTERM or SIGINT, and then leaves. A second SIGINT ends the process at once."""
        logging.basicConfig(format="%(name)s: %(message)s")
        if log.level == logging.NOTSET:
            log.setLevel(logging.INFO)
        asyncio.run(self._serve_until_signal())

    @asynccontextmanager
    async def __call__(self, _framework: object) -> AsyncIterator[None]:
        """Is the lifespan of a FastAPI or Starlette application."""
        async with self:
            yield

    async def __aenter__(self) -> "App":
        """Begins to connect, and does not wait for the nodes. Raises ValueError if a setting is invalid.

        The app begins to leave as soon as the process handles SIGTERM or SIGINT. It does not wait for the end of the
        block, because a web server ends its lifespan only when all its connections have ended.
        """
        if self._pool:
            raise RuntimeError("the app is running already")
        if self._nodes is None and not os.environ.get("BATON_NODES"):
            raise ValueError("no nodes: set BATON_NODES, or run the app with `baton dev -- python app.py`")
        seeds = parse_nodes(os.environ["BATON_NODES"] if self._nodes is None else self._nodes)
        token = read_token(self._token, "BATON_APP_TOKEN", "baton token create NAME --role app")
        hello = encode_hello(self._types, self._name or Path.cwd().name, self._version)
        self._pool = Pool(Runtime(self._types, self._cache_bytes), seeds, token, hello, self._verify)
        self._signals.enter_context(observe_stop_signals(self._begin_leaving))
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        """Accepts no more runs, lets the current runs and tasks finish within the grace period, and disconnects."""
        self._signals.close()
        self._begin_leaving()
        leaving = self._leaving
        self._pool = self._leaving = None
        if leaving:
            await leaving

    async def connected(self) -> None:
        """Returns when the first node has accepted the running app."""
        if not self._pool:
            raise RuntimeError("the app is not running")
        await self._pool.accepted.wait()

    def _begin_leaving(self) -> None:
        if self._pool and not self._leaving:
            log.info("leaving")
            self._leaving = asyncio.create_task(self._pool.close(self._grace))

    async def _serve_until_signal(self) -> None:
        loop, stopped = asyncio.get_running_loop(), asyncio.Event()
        for number in signal.SIGTERM, signal.SIGINT:  # a second SIGTERM may come from a parent, so it changes nothing
            loop.add_signal_handler(number, stopped.set)
        async with self:
            await stopped.wait()
            signal.signal(signal.SIGINT, signal.SIG_DFL)


serve = App
