"""The WebSockets of a blocking back end. Each carries one request at a time, and none has a thread."""

import functools
import os
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from ._dialing import Dialing
from ._records import RecordProtocol, SocketRequest, SocketResponse, check_late

#: In seconds. A node closes a socket after 30 seconds without a message.
IDLE_MAX = 25.0
_READ_BYTES = 64 << 10

#: Gets the function that waits for the response of a slow handler, and must call it.
KeepLate = Callable[[Callable[[], SocketResponse]], object]


class _Socket:
    """Its methods raise OSError, and TimeoutError at their deadline."""

    def __init__(self, protocol: RecordProtocol, tls: ssl.SSLContext, deadline: float) -> None:
        self.protocol = protocol
        self.used_at = time.monotonic()
        self._id = 0  # of the last request
        address = protocol.address
        self._tcp = socket.create_connection((address.host, address.port), _time_until(deadline))
        try:
            self._tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if address.secure:
                self._tcp.settimeout(_time_until(deadline))
                self._tcp = tls.wrap_socket(self._tcp, server_hostname=address.host)
            while not protocol.is_open:
                self._write_and_read(deadline)
        except BaseException:
            self.close()
            raise

    def exchange(self, request: SocketRequest, deadline: float) -> SocketResponse:
        self.used_at = time.monotonic()
        self._id, record = self.protocol.encode(request)
        self.protocol.send([record])
        return self._await_response(deadline)

    def await_late(self, request: SocketRequest) -> SocketResponse:
        """Follows an exchange that has timed out, and closes the socket. It fails like a request of httpx."""
        response = None
        with suppress(OSError):
            response = self._await_response(self.used_at + request.timeout_ms / 1000 + request.patience)
        self.close()
        return check_late(response)

    def _await_response(self, deadline: float) -> SocketResponse:
        while True:
            if response := self._write_and_read(deadline).get(self._id):
                return response

    def close(self) -> None:
        """Sends nothing, so the child of a fork may close its parent's socket."""
        self._tcp.close()

    def __del__(self) -> None:
        if hasattr(self, "_tcp"):
            self.close()

    def _write_and_read(self, deadline: float) -> dict[int, SocketResponse]:
        self._tcp.settimeout(_time_until(deadline))
        if output := self.protocol.take_output():
            self._tcp.sendall(output)
        return self.protocol.receive(self._tcp.recv(_READ_BYTES))


def _time_until(deadline: float) -> float:
    if (seconds := deadline - time.monotonic()) <= 0:
        raise TimeoutError
    return seconds


class Sockets:
    """Lends each request a socket that is not in use. Threads may share it."""

    def __init__(self, dialing: Dialing, tls: ssl.SSLContext) -> None:
        self._dialing = dialing
        self._tls = tls
        self._pid = os.getpid()
        #: The one that was used last is at the right.
        self._idle: deque[_Socket] = deque()
        self._is_closed = False

    def exchange(self, request: SocketRequest, keep_late: KeepLate) -> SocketResponse | str | None:
        """Returns the response, or the URL at which the attempt has failed, or None if there is no socket."""
        deadline = time.monotonic() + request.patience
        own = self._take_idle()
        if own is None:
            if self._is_closed or not (protocol := self._dialing.begin()):
                return None
            try:
                own = _Socket(protocol, self._tls, deadline)
            except OSError as error:
                self._dialing.note_refusal()
                return protocol.url if isinstance(error, TimeoutError) else None
        is_kept = is_late = False
        try:
            response = own.exchange(request, deadline)
            is_kept = own.protocol.is_open and self._dialing.is_worth_keeping(own.protocol, response)
            return response
        except OSError as error:
            self._close_idle()  # what has broken one socket has probably broken the others
            self._dialing.note_break()
            if isinstance(error, TimeoutError):
                self._dialing.note_refusal()
                if is_late := self._dialing.is_for_calls:  # closing it would cancel a handler that is merely slow
                    keep_late(functools.partial(own.await_late, request))
            return own.protocol.url
        finally:
            if is_kept and not self._is_closed:
                self._idle.append(own)
            elif not is_late:
                own.close()

    def close(self) -> None:
        self._is_closed = True
        self._close_idle()

    def _take_idle(self) -> _Socket | None:
        if self._pid != os.getpid():  # parent and child could read each other's responses
            self._close_idle()
            self._pid = os.getpid()
        try:
            while time.monotonic() - self._idle[0].used_at > IDLE_MAX:
                self._idle.popleft().close()
            return self._idle.pop()
        except IndexError:
            return None

    def _close_idle(self) -> None:
        with suppress(IndexError):
            while True:
                self._idle.pop().close()
