"""The requests and responses on a back end's WebSocket, without I/O.

A message is one or more records, and then a trailer. A record has an id, a timeout in milliseconds or a status, the lengths
of its head and its body, and then these two.
"""

import json
import logging
import re
import struct
import sys
from typing import TYPE_CHECKING, Any, NamedTuple

import httpx
from websockets.client import ClientProtocol
from websockets.frames import Frame, Opcode
from websockets.protocol import State
from websockets.typing import Subprotocol
from websockets.uri import parse_uri

if TYPE_CHECKING:
    from ._dialing import Dialing

#: The status with which a node sends a request from its socket to HTTP.
USE_HTTP = 421
#: A node whose sockets take the calls and queries of handlers sends this header. One of 0.7 does not.
CARRIES = "Baton-Carries"

_SUBPROTOCOL = Subprotocol("baton-backend.1")
_HEADER = struct.Struct(">IHHI")
# A proxy that reloads can put its close frame into a message, which then ends otherwise.
_TRAILER = b"baton.1\n"
_MESSAGE_BYTES_MAX = 256 << 10
_RECEIVED_BYTES_MAX = 16 << 20
# Larger requests would hold up the others on the socket.
_BODY_BYTES_MAX = 64 << 10
_PATH_LENGTH_MAX = 8 << 10
_ROUTES = re.compile(r"/v1/(logins/[^/]+/(load|prolong|save|end)$|sessions/[^/]+/(keys|(calls|queries)/(?!kv\.)))")
_SESSION_ROUTE = re.compile("/v1/sessions/[^/]+")

# At the level DEBUG, websockets would log the API token and the cookies.
_NO_LOG = logging.Logger("baton.socket", logging.CRITICAL)


class SocketRequest(NamedTuple):
    """The first attempt of a request."""

    #: Chooses the socket.
    dialing: "Dialing"
    head: bytes
    body: bytes
    #: The time that the node gets.
    timeout_ms: int
    #: After so many seconds without a response, the request goes on over HTTP. One that runs a handler also stays open.
    patience: float


class SocketResponse(NamedTuple):
    """Has the parts of an httpx.Response that operations use."""

    #: The URL of the node.
    url: str
    status_code: int
    #: It is empty if the node has served the request as the leader.
    headers: dict[str, str]
    content: bytes

    def json(self) -> Any:
        return json.loads(self.content.decode())


Response = httpx.Response | SocketResponse


def asks_for_patience(response: Response) -> bool:
    """Reports whether an error is from a working cell. A node names the leader only while its cell has one that works."""
    return "Retry-After" in response.headers and "Baton-Leader" in response.headers


def encode_head(method: str, path: str, headers: dict[str, str], body: bytes) -> bytes | None:
    """Returns the head of a request, or None if the socket does not carry the request."""
    is_carried = _ROUTES.match(path) or (method == "DELETE" and _SESSION_ROUTE.fullmatch(path))
    if not is_carried or len(body) > _BODY_BYTES_MAX or len(path) > _PATH_LENGTH_MAX:
        return None
    head = f"{method} {path}"
    if key := headers.get("Idempotency-Key"):
        head += f"\nIdempotency-Key:{key}"
    # An instrumentation passes the active span on through httpx, but not through a socket.
    if inject := getattr(sys.modules.get("opentelemetry.propagate"), "inject", None):
        carrier: dict[str, str] = {}
        inject(carrier)
        if parent := carrier.get("traceparent"):
            head += f"\nTraceparent:{parent}"
    return head.encode()


def encode_cancellation(id: int) -> bytes:
    """Returns the record that cancels a call or a query."""
    return _HEADER.pack(id, 0, 0, 0)


def check_late(response: SocketResponse | None) -> SocketResponse:
    """Takes the end of a request that has gone on over HTTP meanwhile, and fails like such a request if it has no outcome."""
    if response is None or response.status_code == USE_HTTP:
        raise httpx.ReadError("no response on the socket")
    return response


class RecordProtocol:
    """The state of one socket. Its methods raise ConnectionError if the socket cannot be used any longer."""

    def __init__(self, url: str, token: str, is_for_calls: bool) -> None:
        self.url = url
        self._is_for_calls = is_for_calls
        self.address = parse_uri("ws" + str(httpx.URL(f"{url}/v1/socket")).removeprefix("http"))
        #: The id of the node at the other end.
        self.node = ""
        #: The number of the latest responses that have all named another node as the leader.
        self.relays = 0
        self._websocket = ClientProtocol(
            self.address, subprotocols=[_SUBPROTOCOL], max_size=_RECEIVED_BYTES_MAX, logger=_NO_LOG
        )
        self._last_id = 0
        self._fragments: list[bytes] = []
        request = self._websocket.connect()
        request.headers["Authorization"] = f"Bearer {token}"
        self._websocket.send_request(request)

    @property
    def is_open(self) -> bool:
        return self._websocket.state is State.OPEN

    def encode(self, request: SocketRequest) -> tuple[int, bytes]:
        """Returns a new id, and the record of a request with that id."""
        self._last_id = (self._last_id + 1) & 0xFFFFFFFF
        header = _HEADER.pack(self._last_id, request.timeout_ms, len(request.head), len(request.body))
        return self._last_id, header + request.head + request.body

    def send(self, records: list[bytes]) -> None:
        """Puts records into as few messages as possible. The socket must be open."""
        message = bytearray()
        for record in records:
            if len(message) + len(record) + len(_TRAILER) > _MESSAGE_BYTES_MAX:
                self._websocket.send_binary(bytes(message) + _TRAILER)
                message.clear()
            message += record
        self._websocket.send_binary(bytes(message) + _TRAILER)

    def take_output(self) -> bytes:
        """Returns the bytes to write: the request for the upgrade, messages, and replies to pings."""
        return b"".join(self._websocket.data_to_send())

    def receive(self, data: bytes) -> dict[int, SocketResponse]:
        """Takes the bytes that were read, which are empty at the end. Returns the responses that they complete, by id."""
        if not data:
            raise ConnectionError("the socket was closed")
        self._websocket.receive_data(data)
        if error := self._websocket.handshake_exc or self._websocket.parser_exc:
            raise ConnectionError(str(error))
        responses: dict[int, SocketResponse] = {}
        for event in self._websocket.events_received():
            if not isinstance(event, Frame):
                self.node = ",".join(event.headers.get_all("Baton-Node"))
                if self._is_for_calls and CARRIES not in event.headers:
                    raise ConnectionError("the socket takes no calls")
            elif event.opcode in (Opcode.BINARY, Opcode.CONT):
                self._fragments.append(bytes(event.data))
                if event.fin:
                    responses |= self._decode(b"".join(self._fragments))
                    self._fragments.clear()
        if not responses and self._websocket.state in (State.CLOSING, State.CLOSED):
            raise ConnectionError("the socket was closed")
        return responses

    def _decode(self, message: bytes) -> dict[int, SocketResponse]:
        responses = {}
        at, end = 0, len(message) - len(_TRAILER)
        while at + _HEADER.size <= end:
            id, status, head_bytes, body_bytes = _HEADER.unpack_from(message, at)
            body_at = at + _HEADER.size + head_bytes
            lines = message[at + _HEADER.size : body_at].decode("latin-1").splitlines()
            headers = {name: value for name, _, value in (line.partition(":") for line in lines)}
            if self._is_for_calls:
                headers["Baton-Node"] = self.node
            at = body_at + body_bytes
            responses[id] = SocketResponse(self.url, status, headers, message[body_at:at])
        if at != end or not message.endswith(_TRAILER):
            raise ConnectionError("a message is damaged")
        return responses
