"""The pools of connections of a client."""

import asyncio
import functools
import os
import ssl
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Generic, NamedTuple, TypeVar

import httpx

from ._async_sockets import AsyncSockets
from ._async_sockets import KeepLate as AsyncKeepLate
from ._cluster import SocketOutcome
from ._dialing import Dialing
from ._records import SocketRequest
from ._sockets import KeepLate, Sockets

HTTP = TypeVar("HTTP", httpx.Client, httpx.AsyncClient)

# The number of connections is not limited, so that streams cannot block calls. Nodes close an idle
# connection after 30 seconds.
_POOL_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=64, keepalive_expiry=20)

# The failures of a connection that had been made.
_BROKEN = (httpx.ReadTimeout, httpx.WriteTimeout, httpx.ReadError, httpx.WriteError, httpx.RemoteProtocolError)


class _Pools(Generic[HTTP]):
    """The pool for new requests, and the former pools that requests still use.

    When a connection breaks, its whole pool is replaced: a NAT or a firewall that has forgotten one
    connection has probably forgotten the idle ones too, and each would cost a retry its timeout.
    """

    def __init__(self, create: Callable[[], HTTP], first: HTTP) -> None:
        self.pid = os.getpid()
        self.current: HTTP = first
        self._create: Callable[[], HTTP] = create
        self._lock = threading.RLock()  # the garbage collector may end a stream while its thread holds the lock
        self._users: dict[HTTP, int] = {first: 0}

    def has(self, http: HTTP) -> bool:
        return http in self._users

    def all(self) -> list[HTTP]:
        """Returns the pools, the current one first."""
        with self._lock:
            return list(reversed(self._users))

    def acquire(self) -> HTTP:
        """Returns the pool for a request. Call release afterwards."""
        with self._lock:
            self._users[self.current] += 1
            return self.current

    def release(self, http: HTTP, broken: bool) -> bool:
        """Ends a request, and returns whether the caller must close the pool."""
        if self.pid != os.getpid():  # closing an inherited pool could end the parent's connections
            return False
        with self._lock:
            if broken and http is self.current and not http.is_closed:
                self.current = self._create()
                self._users[self.current] = 0
            self._users[http] -= 1
            if http is self.current or self._users[http]:
                return False
            del self._users[http]
            return True


def _factory(http_class: type[HTTP], tls: ssl.SSLContext) -> Callable[[], HTTP]:
    return functools.partial(http_class, verify=tls, limits=_POOL_LIMITS)


class Connections:
    """Holds the connections of a blocking client in the current process.

    A forked child inherits its parent's sockets. If both used them, each could read the other's responses.
    """

    def __init__(self, verify: ssl.SSLContext | bool) -> None:
        self._tls = httpx.create_ssl_context(verify=verify)  # slow, so all connections share it
        self._create = _factory(httpx.Client, self._tls)
        self._pools = _Pools(self._create, self._create())
        self._sockets: dict[Dialing, Sockets] = {}

    def exchange(self, request: SocketRequest, keep_late: KeepLate) -> SocketOutcome:
        if not (sockets := self._sockets.get(request.dialing)):
            if self._pools.current.is_closed:
                return None
            sockets = self._sockets.setdefault(request.dialing, Sockets(request.dialing, self._tls))
        outcome = sockets.exchange(request, keep_late)
        if isinstance(outcome, str):
            self.replace_pool()
        return outcome

    def replace_pool(self) -> None:
        """Follows an attempt that has got no response."""
        with suppress(httpx.ReadTimeout), self.borrow():
            raise httpx.ReadTimeout("timed out")

    @contextmanager
    def borrow(self) -> Iterator[httpx.Client]:
        """Lends the pool for one request."""
        pools = self._own_pools()
        http = pools.acquire()
        broken = False
        try:
            yield http
        except _BROKEN:
            broken = True
            raise
        finally:
            if pools.release(http, broken):
                http.close()

    def has(self, http: httpx.Client) -> bool:
        """Returns whether a pool in use belongs to this process."""
        return self._own_pools().has(http)

    def close(self) -> None:
        for sockets in list(self._sockets.values()):
            sockets.close()
        for http in self._own_pools().all():
            http.close()

    def _own_pools(self) -> _Pools[httpx.Client]:
        pools = self._pools
        if pools.pid != os.getpid():
            pools = self._pools = _Pools(self._create, pools.current if pools.current.is_closed else self._create())
        return pools


class _OfLoop(NamedTuple):
    """The connections of one event loop."""

    pools: _Pools[httpx.AsyncClient]
    sockets: dict[Dialing, AsyncSockets]


class AsyncConnections:
    """Holds the connections of an asyncio client for each event loop, because only its own loop can use a connection."""

    def __init__(self, verify: ssl.SSLContext | bool) -> None:
        self._tls = httpx.create_ssl_context(verify=verify)  # slow, so all connections share it
        self._create = _factory(httpx.AsyncClient, self._tls)
        self._by_loop: dict[asyncio.AbstractEventLoop, tuple[_OfLoop, AsyncGenerator[None, None]]] = {}

    async def exchange(self, request: SocketRequest, keep_late: AsyncKeepLate) -> SocketOutcome:
        own = await self._of_loop()
        if not (sockets := own.sockets.get(request.dialing)):
            if own.pools.current.is_closed:
                return None
            sockets = own.sockets[request.dialing] = AsyncSockets(request.dialing, self._tls)
        outcome = await sockets.exchange(request, keep_late)
        if isinstance(outcome, str):
            await self.replace_pool()
        return outcome

    async def replace_pool(self) -> None:
        """Follows an attempt that has got no response."""
        with suppress(httpx.ReadTimeout):
            async with self.borrow():
                raise httpx.ReadTimeout("timed out")

    @asynccontextmanager
    async def borrow(self) -> AsyncIterator[httpx.AsyncClient]:
        """Lends the pool for one request."""
        pools = (await self._of_loop()).pools
        http = pools.acquire()
        broken = False
        try:
            yield http
        except _BROKEN:
            broken = True
            raise
        finally:
            if pools.release(http, broken):
                await http.aclose()

    async def aclose(self) -> None:
        """Closes the connections of the current loop."""
        await _close(await self._of_loop())

    async def _of_loop(self) -> _OfLoop:
        loop = asyncio.get_running_loop()
        if (entry := self._by_loop.get(loop)) and entry[0].pools.pid == os.getpid():
            return entry[0]
        for other in self._by_loop.copy():  # other threads may change it
            if other.is_closed():
                self._by_loop.pop(other, None)
        own = _OfLoop(_Pools(self._create, self._create()), {})
        closer = _close_with_loop(own)
        self._by_loop[loop] = own, closer
        await anext(closer)
        return own


async def _close_with_loop(own: _OfLoop) -> AsyncGenerator[None, None]:
    """Once it has been started, it closes the connections when its loop ends, because asyncio.run closes all open generators."""
    try:
        yield
    finally:
        if own.pools.pid == os.getpid():
            await _close(own)


async def _close(own: _OfLoop) -> None:
    for sockets in list(own.sockets.values()):
        await sockets.aclose()
    for http in own.pools.all():
        await http.aclose()
