"""One WebSocket to one node.

It drives the protocol of `websockets` directly, because the library's own client does not report pings, and
needs several turns of the event loop for each message.
"""

import asyncio
import json
import ssl
from collections.abc import Callable
from typing import NamedTuple

from websockets.client import ClientProtocol
from websockets.frames import Frame, Opcode
from websockets.http11 import Response
from websockets.protocol import OPEN
from websockets.typing import Subprotocol
from websockets.uri import parse_uri

from ._dispatcher import Dispatcher, Runtime
from ._protocol import NODE_MESSAGE_BYTES_MAX, SUBPROTOCOL, Message

_HANDSHAKE_SECONDS = 3
_SILENT_SECONDS_MAX = 10
_BATCH_BYTES_MAX = 1 << 20
_BATCH_MESSAGES_MAX = 1 << 15


class Ending(NamedTuple):
    why: str
    #: The node rejects this app, so an immediate retry would fail, too.
    refused: bool = False


class Connection(asyncio.Protocol):
    """Joins the protocol messages of one turn of the event loop into one WebSocket message."""

    def __init__(
        self, url: str, token: str, hello: bytes, runtime: Runtime, on_nodes: Callable[[Message], None]
    ) -> None:
        self._uri = parse_uri(f"ws{url.removeprefix('http')}/v1/apps")
        self._token, self._hello, self._on_nodes = token, hello, on_nodes
        self._loop = asyncio.get_running_loop()
        self._websocket = ClientProtocol(
            self._uri, subprotocols=[Subprotocol(SUBPROTOCOL)], max_size=NODE_MESSAGE_BYTES_MAX
        )
        self._dispatcher = Dispatcher(runtime, self)
        self._transport: asyncio.Transport | None = None
        self._fragments: list[bytes] = []
        self._batch: list[bytes] = []
        self._batch_bytes = self._silent_seconds = 0
        self._flush_is_due = self._leaving = False
        self._writable, self._ended = asyncio.Event(), asyncio.Event()
        self._ending: Ending | None = None
        self._closer: asyncio.Task[None] | None = None

    async def run(self, tls: Callable[[], ssl.SSLContext]) -> Ending:
        """Connects, and serves the node until the connection ends."""
        try:
            connecting = self._loop.create_connection(
                lambda: self, self._uri.host, self._uri.port, ssl=tls() if self._uri.secure else None
            )
            await asyncio.wait_for(connecting, _HANDSHAKE_SECONDS)
            self._watch()
            await self._ended.wait()
        except (OSError, asyncio.TimeoutError, UnicodeError) as error:
            self.terminate(str(error) or "the node does not respond")
        finally:
            self.terminate("the connection was closed")
        assert self._ending
        return self._ending

    def leave(self) -> None:
        """Requests no more runs, and closes the connection when all runs and tasks have ended."""
        if self._websocket.state is not OPEN:
            self.terminate("the app is leaving")
        elif not self._leaving:
            self._leaving = True
            self.send(b'{"type":"leaving"}')

    def terminate(self, why: str, refused: bool = False) -> None:
        self._ending = self._ending or Ending(why, refused)
        if self._transport:
            self._transport.abort()
        self._dispatcher.cancel_all()
        self._writable.set()
        self._ended.set()

    def send(self, message: bytes) -> None:
        if self._batch_bytes + len(message) > _BATCH_BYTES_MAX or len(self._batch) == _BATCH_MESSAGES_MAX:
            self._flush()
        self._batch.append(message)
        self._batch_bytes += len(message)
        if not self._flush_is_due:
            self._schedule_flush()

    async def written(self) -> None:
        self._flush()
        await self._writable.wait()

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        self._transport = transport
        if self._ending:
            return transport.abort()
        transport.set_write_buffer_limits(high=1, low=0)
        self._writable.set()
        request = self._websocket.connect()
        request.headers["Authorization"] = f"Bearer {self._token}"
        self._websocket.send_request(request)
        self._write()

    def connection_lost(self, error: Exception | None) -> None:
        self._websocket.receive_eof()  # completes a refusal without a length
        self._handle_events()
        self.terminate(str(error or self._websocket.handshake_exc or "the connection was closed"))

    def pause_writing(self) -> None:
        if not self._ending:
            self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    def data_received(self, data: bytes) -> None:
        self._silent_seconds = 0
        self._websocket.receive_data(data)
        self._handle_events()
        self._write()
        if not self._flush_is_due:
            self._schedule_flush()  # behind the new runs, so that their results need no further turn of the loop

    def _handle_events(self) -> None:
        for event in self._websocket.events_received():
            if self._ending:
                return
            if not isinstance(event, Frame):
                assert isinstance(event, Response)
                self._open(event)
            elif event.opcode is Opcode.TEXT or event.opcode is Opcode.CONT:
                self._fragments.append(bytes(event.data))
                if event.fin:
                    text, self._fragments = b"".join(self._fragments), []
                    self._receive(text)

    def _open(self, response: Response) -> None:
        if self._websocket.state is OPEN:
            return self.send(self._hello)
        try:
            why = "{code}: {message}".format_map(json.loads(response.body))
        except (ValueError, KeyError, TypeError):  # the response is from a proxy
            why = f"HTTP status {response.status_code}"
        self.terminate(why, response.status_code < 500)

    def _receive(self, text: bytes) -> None:
        try:
            for message in json.loads(text.decode()):
                type = message["type"]
                if type == "nodes":
                    self._on_nodes(message)
                elif type == "drained":
                    self._closer = self._loop.create_task(self._close_when_idle())
                elif type == "error":
                    return self.terminate(
                        f"{message['code']}: {message['message']}",
                        message["code"] not in ("shutting_down", "unavailable"),
                    )
                else:
                    self._dispatcher.handle(message)
        except (ValueError, LookupError, TypeError, RecursionError) as error:
            self.terminate(f"invalid message from the node: {error!r}")

    async def _close_when_idle(self) -> None:
        await self._dispatcher.idle.wait()
        self._flush()
        if self._websocket.state is OPEN:
            self._websocket.send_close(1000)
            self._write()

    def _watch(self) -> None:
        """Counts calls, and not time, so that a blocked event loop does not look like a silent node."""
        self._silent_seconds += 1
        limit = _SILENT_SECONDS_MAX if self._websocket.state is OPEN else _HANDSHAKE_SECONDS
        if self._silent_seconds > limit:
            self.terminate(f"the node has sent nothing for {limit} s")
        elif not self._ending:
            self._loop.call_later(1, self._watch)

    def _schedule_flush(self) -> None:
        self._flush_is_due = True
        self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        batch, self._batch, self._batch_bytes, self._flush_is_due = self._batch, [], 0, False
        if batch and self._websocket.state is OPEN:
            self._websocket.send_text(b"[%b]" % b",".join(batch))
            self._write()

    def _write(self) -> None:
        for data in self._websocket.data_to_send():
            if self._transport and not self._transport.is_closing():
                if data:
                    self._transport.write(data)
                else:
                    self._transport.close()
