"""The WebSocket of a back end for asyncio. It carries any number of requests at once."""

import asyncio
import ssl
import time
from collections.abc import Callable
from typing import cast

from ._dialing import Dialing
from ._records import RecordProtocol, SocketRequest, SocketResponse, check_late, encode_cancellation
from ._sockets import IDLE_MAX

# In seconds.
_DIAL_TIMEOUT = 5.0

#: Gets the future with the response of a slow handler, and must cancel it in the end.
KeepLate = Callable[[asyncio.Future[SocketResponse]], object]


class _Socket(asyncio.Protocol):
    def __init__(self, protocol: RecordProtocol) -> None:
        self.protocol = protocol
        self._loop = asyncio.get_running_loop()
        #: Is set when the upgrade has succeeded or failed.
        self.is_settled = asyncio.Event()
        self._transport: asyncio.Transport | None = None
        self._waiting: dict[int, asyncio.Future[SocketResponse | None]] = {}
        self._unsent: list[bytes] = []
        self._responses_received = 0
        self._used_at = time.monotonic()
        self._is_retired = False
        self.was_silent = False

    @property
    def is_usable(self) -> bool:
        return not self._is_retired and self.protocol.is_open and time.monotonic() - self._used_at < IDLE_MAX

    async def exchange(self, request: SocketRequest, keep_late: KeepLate) -> SocketResponse | None:
        """Returns None if the socket breaks, or the request's patience ends."""
        self._used_at = time.monotonic()
        id, record = self.protocol.encode(request)
        self._enqueue(record)
        first: asyncio.Future[SocketResponse | None] = self._loop.create_future()
        self._waiting[id] = first
        timer = self._loop.call_later(request.patience, self._give_up, id, self._responses_received, request, keep_late)
        try:
            return await first
        finally:
            timer.cancel()
            if self._waiting[id] is first:
                self._forget(id, request)

    def _enqueue(self, record: bytes) -> None:
        if not self._unsent:
            self._loop.call_soon(self._flush)  # the requests of one turn of the loop share a message
        self._unsent.append(record)

    def _forget(self, id: int, request: SocketRequest) -> None:
        future = self._waiting.pop(id)
        future.cancel()
        if future.cancelled() and request.dialing.is_for_calls and self._transport:
            self._enqueue(encode_cancellation(id))
        if self._is_retired:
            self.retire()

    def retire(self) -> None:
        """Takes no more requests, and closes the socket when none is waiting."""
        self._is_retired = True
        if not self._waiting:
            self.close()

    def close(self) -> None:
        self._is_retired = True
        self._unsent.clear()
        self.is_settled.set()
        if self._transport:
            self._transport.abort()
            self._transport = None
        for id in self._waiting:
            self._settle(id, None)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._write()

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        self.close()

    def data_received(self, data: bytes) -> None:
        try:
            responses = self.protocol.receive(data)
        except ConnectionError:
            return self.close()
        self._write()
        if self.protocol.is_open:
            self.is_settled.set()
        self._responses_received += len(responses)
        for id, response in responses.items():
            self._settle(id, response)

    def _flush(self) -> None:
        if not self.protocol.is_open:
            self.close()
        if self._unsent:
            self.protocol.send(self._unsent)
            self._unsent = []
            self._write()

    def _write(self) -> None:
        if self._transport and (output := self.protocol.take_output()):
            self._transport.write(output)

    def _give_up(self, id: int, responses_received: int, request: SocketRequest, keep_late: KeepLate) -> None:
        if self._waiting[id].done():
            return
        self._settle(id, None)
        is_silent = self._responses_received == responses_received
        self.was_silent |= is_silent
        if request.dialing.is_for_calls:  # closing the socket would cancel a handler that is merely slow
            self._is_retired |= is_silent
            rest = self._waiting[id] = self._loop.create_future()
            late = asyncio.create_task(_await_late(rest))
            late.add_done_callback(lambda _: self._forget(id, request))
            keep_late(late)
        elif is_silent:
            self.close()

    def _settle(self, id: int, response: SocketResponse | None) -> None:
        if (future := self._waiting.get(id)) and not future.done():
            future.set_result(response)


async def _await_late(response: asyncio.Future[SocketResponse | None]) -> SocketResponse:
    return check_late(await response)


class AsyncSockets:
    """Keeps the socket of one event loop. It dials in the background, so that no request waits for that."""

    def __init__(self, dialing: Dialing, tls: ssl.SSLContext) -> None:
        self._dialing = dialing
        self._tls = tls
        self._socket: _Socket | None = None
        self._dial: asyncio.Task[None] | None = None
        self._is_used = False
        self._is_closed = False

    async def exchange(self, request: SocketRequest, keep_late: KeepLate) -> SocketResponse | str | None:
        """Is Sockets.exchange for asyncio."""
        own = self._socket
        if not own or not own.is_usable:
            if self._is_used:  # some programs make a loop for each request
                self._begin_dial()
            self._is_used = True
            return None
        response = await own.exchange(request, keep_late)
        if own is not self._socket:
            return response or own.protocol.url
        if response is None:
            self._dialing.note_break()
            if own.was_silent:
                self._dialing.note_refusal()
            return own.protocol.url
        if not self._dial and not self._dialing.is_worth_keeping(own.protocol, response):
            self._begin_dial()
            if not self._dial:  # otherwise it serves until the new socket is open
                own.retire()
        return response

    async def aclose(self) -> None:
        self._is_closed = True
        if self._dial:
            self._dial.cancel()
            await asyncio.wait([self._dial])
        if self._socket:
            self._socket.close()
            await asyncio.sleep(0)  # the transport closes its descriptor in the next turn

    def _begin_dial(self) -> None:
        if not self._dial and not self._is_closed and (protocol := self._dialing.begin()):
            self._dial = asyncio.create_task(self._replace_socket(_Socket(protocol)))

    async def _replace_socket(self, new: _Socket) -> None:
        try:
            await asyncio.wait_for(self._connect(new), _DIAL_TIMEOUT)
            if self._socket:
                self._socket.retire()
            self._socket = new
        except (OSError, asyncio.TimeoutError):
            self._dialing.note_refusal()
        finally:
            self._dial = None
            if new is not self._socket:
                new.close()

    async def _connect(self, new: _Socket) -> None:
        address = new.protocol.address
        tls = self._tls if address.secure else None
        await asyncio.get_running_loop().create_connection(lambda: new, address.host, address.port, ssl=tls)
        await new.is_settled.wait()
        if not new.is_usable:
            raise ConnectionError("the upgrade was refused")
