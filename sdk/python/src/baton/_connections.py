"""The pools of connections of a client."""

import functools
import os
import ssl
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Generic, TypeVar

import httpx

HTTP = TypeVar("HTTP", httpx.Client, httpx.AsyncClient)

# The number of connections is not limited, so that streams cannot block calls. Nodes close an idle
# connection after 30 seconds.
_POOL_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=64, keepalive_expiry=20)

# The failures of a connection that had been made.
_BROKEN = (httpx.ReadTimeout, httpx.WriteTimeout, httpx.ReadError, httpx.WriteError, httpx.RemoteProtocolError)


class _ProcessPools(Generic[HTTP]):
    """The pool for new requests, and the former pools that requests still use."""

    def __init__(self, http: HTTP) -> None:
        self.pid = os.getpid()
        self.lock = threading.RLock()  # the garbage collector may end a stream while its thread holds the lock
        self.current: HTTP = http
        self.users: dict[HTTP, int] = {http: 0}


class Connections(Generic[HTTP]):
    """Holds the connections of the current process.

    When a connection breaks, its whole pool is replaced: a NAT or a firewall that has forgotten one
    connection has probably forgotten the idle ones too, and each would cost a retry its timeout.

    A forked child inherits its parent's sockets. If both used them, each could read the other's responses.
    """

    def __init__(self, http_class: type[HTTP], verify: ssl.SSLContext | bool) -> None:
        context = httpx.create_ssl_context(verify=verify)  # slow, so all pools share it
        self._create: Callable[[], HTTP] = functools.partial(http_class, verify=context, limits=_POOL_LIMITS)
        self._pools: _ProcessPools[HTTP] = _ProcessPools(self._create())

    def _own_pools(self) -> _ProcessPools[HTTP]:
        pools = self._pools
        if pools.pid != os.getpid():  # closing the inherited pools could end the parent's connections
            pools = self._pools = _ProcessPools(pools.current if pools.current.is_closed else self._create())
        return pools

    def has(self, http: HTTP) -> bool:
        """Returns whether a pool in use belongs to this process."""
        return http in self._own_pools().users

    def all(self) -> list[HTTP]:
        """Returns the pools, the current one first."""
        pools = self._own_pools()
        with pools.lock:
            return list(reversed(pools.users))

    def acquire(self) -> HTTP:
        """Returns the pool for a request. Call release afterwards."""
        pools = self._own_pools()
        with pools.lock:
            pools.users[pools.current] += 1
            return pools.current

    def release(self, http: HTTP, broken: bool) -> bool:
        """Ends a request, and returns whether the caller must close the pool."""
        pools = self._own_pools()
        with pools.lock:
            if http not in pools.users:
                return False
            if broken and http is pools.current and not http.is_closed:
                pools.current = self._create()
                pools.users[pools.current] = 0
            pools.users[http] -= 1
            if http is pools.current or pools.users[http]:
                return False
            del pools.users[http]
            return True


@contextmanager
def borrow(connections: Connections[httpx.Client]) -> Iterator[httpx.Client]:
    """Lends the pool for one request."""
    http, broken = connections.acquire(), False
    try:
        yield http
    except _BROKEN:
        broken = True
        raise
    finally:
        if connections.release(http, broken):
            http.close()


@asynccontextmanager
async def borrow_async(connections: Connections[httpx.AsyncClient]) -> AsyncIterator[httpx.AsyncClient]:
    """Is borrow for asyncio."""
    http, broken = connections.acquire(), False
    try:
        yield http
    except _BROKEN:
        broken = True
        raise
    finally:
        if connections.release(http, broken):
            await http.aclose()
