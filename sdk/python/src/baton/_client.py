"""The blocking client and the asyncio client. They do the I/O for the operations of the other modules."""

import asyncio
import functools
import ssl
import time
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterator, Sequence
from contextlib import aclosing, closing, contextmanager
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, cast

import httpx

from ._cluster import Cluster, Operation, Outcome
from ._connections import HTTP, Connections, borrow, borrow_async
from ._errors import BatonError, error_from_response
from ._operations import Revoked, SessionOperations, list_page, revoke
from ._pushes import Gap, Position, Push, PushReader, is_event_stream

P = ParamSpec("P")
T = TypeVar("T")


class _ClientBase(Generic[HTTP]):
    _http_class: type[HTTP]

    def __init__(self, nodes: str | Sequence[str] | None = None, token: str | None = None, *, timeout: float = 15,
                 attempt_timeout: float = 2, verify: ssl.SSLContext | bool = True, credentials: str | None = None) -> None:
        """Checks the settings, and raises ValueError if one is invalid. It opens no connection.

        nodes: the URLs of the nodes, as a list or separated by commas. The default is BATON_NODES.
        token: a back end's API token. The default is BATON_TOKEN.
        timeout: the seconds that a request may take with all its retries, at most 300. Each method
            has an argument that overrides it.
        attempt_timeout: the seconds without a response after which a request is retried at the next
            node. Each such retry waits four times as long. Set it above the time of your slowest handler.
        verify: the TLS settings, as in httpx.
        credentials: a user's login, such as a JWT, instead of a token. The `authorize` of a session's type
            then decides what the client may do, and its `authorizeOpen` whether `open=True` opens a session.
        """
        self._cluster = Cluster(nodes, token, timeout, attempt_timeout, credentials)
        self._connections: Connections[HTTP] = Connections(self._http_class, verify)


class _SessionBase(Generic[HTTP]):
    def __init__(self, connections: Connections[HTTP], cluster: Cluster, id: str) -> None:
        self.id = id
        self._connections: Connections[HTTP] = connections
        self._operations = SessionOperations(cluster, id)

    @contextmanager
    def _reader(self, after: Position | None) -> Iterator[PushReader]:
        cluster = self._operations.cluster
        with cluster.starts.add(self.id, has_position=after is not None) as started:
            yield PushReader(cluster, self._operations.path, after, self._operations.headers, started)


def _run(connections: Connections[httpx.Client], operation: Operation[T]) -> T:
    try:
        delay, request = next(operation)
        while True:
            if delay:
                time.sleep(delay)
            try:
                with borrow(connections) as http:
                    outcome: Outcome = http.send(request)
            except httpx.RequestError as error:
                outcome = error
            delay, request = operation.send(outcome)
    except StopIteration as done:
        result: T = done.value
        return result


async def _run_async(connections: Connections[httpx.AsyncClient], operation: Operation[T]) -> T:
    try:
        delay, request = next(operation)
        while True:
            if delay:
                await asyncio.sleep(delay)
            try:
                async with borrow_async(connections) as http:
                    outcome: Outcome = await http.send(request)
            except httpx.RequestError as error:
                outcome = error
            delay, request = operation.send(outcome)
    except StopIteration as done:
        result: T = done.value
        return result


def _blocking(begin: Callable[Concatenate[SessionOperations, P], Operation[T]]) -> Callable[Concatenate["Session", P], T]:
    """Turns a method of SessionOperations into a method of Session."""

    @functools.wraps(begin)
    def run(session: "Session", /, *args: P.args, **kwargs: P.kwargs) -> T:
        cluster = session._operations.cluster
        cluster.starts.wait(session.id, cluster.time_limit(cast(float | None, kwargs.get("timeout"))))
        return _run(session._connections, begin(session._operations, *args, **kwargs))

    return run


def _awaitable(
    begin: Callable[Concatenate[SessionOperations, P], Operation[T]],
) -> Callable[Concatenate["AsyncSession", P], Coroutine[Any, Any, T]]:
    """Turns a method of SessionOperations into a method of AsyncSession."""

    @functools.wraps(begin)
    async def run(session: "AsyncSession", /, *args: P.args, **kwargs: P.kwargs) -> T:
        cluster = session._operations.cluster
        await cluster.starts.wait_async(session.id, cluster.time_limit(cast(float | None, kwargs.get("timeout"))))
        return await _run_async(session._connections, begin(session._operations, *args, **kwargs))

    return run


class Session(_SessionBase[httpx.Client]):
    """A handle of one session. Its methods raise BatonError, and ValueError or TypeError for an invalid argument."""

    open = _blocking(SessionOperations.open)
    close = _blocking(SessionOperations.close)
    call = _blocking(SessionOperations.call)
    query = _blocking(SessionOperations.query)
    snapshot = _blocking(SessionOperations.snapshot)
    listen_token = _blocking(SessionOperations.listen_token)
    open_token = _blocking(SessionOperations.open_token)
    revoke = _blocking(SessionOperations.revoke)
    get = _blocking(SessionOperations.get)
    put = _blocking(SessionOperations.put)
    delete = _blocking(SessionOperations.delete)
    incr = _blocking(SessionOperations.incr)
    cas = _blocking(SessionOperations.cas)

    def pushes(self, after: Position | None = None) -> Generator[Push | Gap, None, None]:
        """Yields the pushes after a position, each once and in order, and a Gap for lost pushes.

        `after` is the id of a Push or a Gap, the `last_push` of a snapshot, or 0 for the session's beginning.
        Without `after`, it begins with the iteration: the client's later requests to the session first wait,
        for up to their timeout, until the stream has connected. It reconnects at any node, without a time limit.
        It ends when the session is closed, and raises BatonError if the session is unknown or expires, or if the access ends.
        """
        with self._reader(after) as reader:
            delay: float | None = 0
            while delay is not None:
                time.sleep(delay)
                try:
                    with borrow(self._connections) as http, closing(http.send(reader.begin_connection(), stream=True)) as response:
                        if not is_event_stream(response):
                            response.read()
                            raise error_from_response(response)
                        for chunk in response.iter_bytes():
                            yield from reader.feed(chunk)
                            if not self._connections.has(http):
                                break  # the caller has forked, and this is the child
                except (BatonError, httpx.RequestError) as error:
                    delay = reader.end_connection(error)
                else:
                    delay = reader.end_connection(None)


class AsyncSession(_SessionBase[httpx.AsyncClient]):
    """Is Session for asyncio. A cancelled write may still take effect; pass your own idempotency key to repeat it."""

    open = _awaitable(SessionOperations.open)
    close = _awaitable(SessionOperations.close)
    call = _awaitable(SessionOperations.call)
    query = _awaitable(SessionOperations.query)
    snapshot = _awaitable(SessionOperations.snapshot)
    listen_token = _awaitable(SessionOperations.listen_token)
    open_token = _awaitable(SessionOperations.open_token)
    revoke = _awaitable(SessionOperations.revoke)
    get = _awaitable(SessionOperations.get)
    put = _awaitable(SessionOperations.put)
    delete = _awaitable(SessionOperations.delete)
    incr = _awaitable(SessionOperations.incr)
    cas = _awaitable(SessionOperations.cas)

    async def pushes(self, after: Position | None = None) -> AsyncGenerator[Push | Gap, None]:
        """Is Session.pushes for `async for`. With contextlib.aclosing, a `break` closes the connection at once."""
        with self._reader(after) as reader:
            delay: float | None = 0
            while delay is not None:
                await asyncio.sleep(delay)
                try:
                    async with borrow_async(self._connections) as http, aclosing(await http.send(reader.begin_connection(), stream=True)) as response:
                        if not is_event_stream(response):
                            await response.aread()
                            raise error_from_response(response)
                        async for chunk in response.aiter_bytes():
                            for event in reader.feed(chunk):
                                yield event
                except (BatonError, httpx.RequestError) as error:
                    delay = reader.end_connection(error)
                else:
                    delay = reader.end_connection(None)


class Client(_ClientBase[httpx.Client]):
    """A pool of connections to a cluster. Threads may share it, and a forked process opens its own connections."""

    _http_class = httpx.Client

    def session(self, id: str) -> Session:
        """Returns a handle of a session, without a request. An id has up to 128 bytes of printable UTF-8."""
        return Session(self._connections, self._cluster, id)

    def list(self, type: str = "", *, identity: str = "", after: str = "", timeout: float | None = None) -> Generator[str, None, None]:
        """Yields, in order, the ids that the token covers or, with credentials, those that were opened with the user's identity.

        `type` is a session type, or a prefix of ids that has a colon. Only a token may name an `identity`.
        """
        while True:
            ids, after = _run(self._connections, list_page(self._cluster, type, identity, after, timeout))
            yield from ids
            if not after:
                return

    def revoke(self, identity: str, *, duration: int | None = None, timeout: float | None = None) -> Revoked:
        """Disconnects a user from all sessions, and refuses the user's credentials that were issued until now.

        The revocation is kept for `duration` seconds, which should be at least the life of your credentials. By default
        an operator must lift it. The API token needs the permission `close`, and must have no prefix.
        """
        return _run(self._connections, revoke(self._cluster, "/v1", identity, duration, timeout))

    def close(self) -> None:
        """Closes the connections. Sessions are not affected."""
        for http in self._connections.all():
            http.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()


class AsyncClient(_ClientBase[httpx.AsyncClient]):
    """Is Client for asyncio. The tasks of one event loop may share it."""

    _http_class = httpx.AsyncClient

    def session(self, id: str) -> AsyncSession:
        """Returns a handle of a session, without a request. An id has up to 128 bytes of printable UTF-8."""
        return AsyncSession(self._connections, self._cluster, id)

    async def list(self, type: str = "", *, identity: str = "", after: str = "", timeout: float | None = None) -> AsyncGenerator[str, None]:
        """Is Client.list for `async for`."""
        while True:
            ids, after = await _run_async(self._connections, list_page(self._cluster, type, identity, after, timeout))
            for id in ids:
                yield id
            if not after:
                return

    async def revoke(self, identity: str, *, duration: int | None = None, timeout: float | None = None) -> Revoked:
        """Is Client.revoke for asyncio."""
        return await _run_async(self._connections, revoke(self._cluster, "/v1", identity, duration, timeout))

    async def aclose(self) -> None:
        """Closes the connections. Sessions are not affected."""
        for http in self._connections.all():
            await http.aclose()

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.aclose()
