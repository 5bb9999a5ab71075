"""Streams as handlers and tasks see them; see docs/guides/streams.md."""

import base64
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypeVar

from ._codec import Codec
from ._errors import InvalidTypeError, InvalidValueError
from ._exchange import Exchange
from ._handlers import OMITTED, Async, Definition, Error
from ._json import encode_plain
from ._protocol import AppError, Member, Message, RefusedError, error_of, member_of
from ._public import encode_public
from ._unknown import Ledger

D = TypeVar("D")

_UNTYPED_DATA: Codec[Any] = Codec(Any, "data")
# The node refuses a task's message above 1000 KiB. This bound on its JSON keeps it within a message of the protocol.
_TASK_PAYLOAD_BYTES_MAX = 6 << 20


@dataclass(frozen=True)
class StreamEnd:
    """Why a stream has closed."""

    #: "done" if a handler has closed it, and "cancelled" if its client has.
    reason: Literal["done", "failed", "cancelled", "lost", "too_slow"]
    #: Is set if the reason is "failed".
    error: Error | None = None
    #: The close code of a WebSocket and its text, if the closing side has given them.
    status: int | None = None
    text: str = ""


class Stream(Generic[D]):
    """A stream within one transaction. What a handler does with it is committed together with the state."""

    def __init__(self, streams: "Streams", entry: Message, codec: Codec[D]) -> None:
        self.id: str = entry["id"]
        self.name: str = entry["name"]
        #: Who has opened the stream, and the id of that member's tab.
        self.member: Member = member_of(entry["member"])
        self.tab: str = entry["tab"]
        #: The number of messages for the client so far.
        self.sent: int = entry.get("sent", 0)

        self._streams = streams
        self._entry = entry
        self._codec = codec
        self._source = ("", self.id)
        self._data: D = OMITTED
        #: The JSON of the data as it was read, unless the stream has none yet.
        self._data_read: bytes | None = None
        #: The operation that closes the stream.
        self._closing: Message | None = None

    @property
    def data(self) -> D:
        """Up to 4 KiB that stay with the stream. Change them in place, or assign them.

        They begin as the defaults of the class that the stream has declared, or else as None.
        """
        self._streams.exchange.check_open()
        if self._data is OMITTED:
            self._data = self._read_data()
        return self._data

    @data.setter
    def data(self, value: D) -> None:
        self._streams.exchange.check_open()
        if self._data is OMITTED and "data" in self._entry:
            self._read_data()  # so that the ledger knows what the value replaces
        self._data = value

    def send(self, message: object) -> None:
        """Sends a str as text, bytes as binary, and anything else as JSON. Raises the AppError `stream_ended` after the close."""
        if not self._is_open:
            raise RefusedError("stream_ended", "the stream has closed, so nothing more can be sent")
        self._streams.add_send(self.id, encode_message(message))
        self.sent += 1

    def close(self, status: int | None = None, text: str = "") -> None:
        """Ends the stream cleanly, after its messages. A WebSocket gets the close code `status`. Only the first close counts."""
        if not (status is None or (isinstance(status, int) and 1000 <= status <= 4999)) or not isinstance(text, str):
            raise InvalidValueError("a stream closes with a WebSocket's close code, such as 1000 or 4000, and a str")
        self._close({name: value for name, value in [("status", status), ("text", text)] if value})

    def fail(self, error: Exception | Error) -> None:
        """Ends the stream after its messages with an AppError, or a task's error. The transaction is still committed."""
        if isinstance(error, Error):
            error = AppError(error.code, error.message)
        if not isinstance(error, Exception):
            raise InvalidTypeError("a stream fails with an exception such as AppError(code), or with a task's error")
        failure = error_of(error)
        self._close({"error": {"code": failure["code"], "message": failure["message"]}})

    def later(self) -> None:
        """Drops this run of the message hook with all its effects. The message and those behind it come again after a pause."""
        self._streams.postpone(self)

    @property
    def _is_open(self) -> bool:
        return self._closing is None and "end" not in self._entry

    def _close(self, fields: Message) -> None:
        self._streams.exchange.check_open()
        if self._is_open:
            self._closing = {"op": "close", "id": self.id, **fields}

    def _read_data(self) -> D:
        if "data" in self._entry:
            value = self._codec.decode_item(self._entry["data"], self._source, self._streams.ledger)
            self._data_read = encode_plain(self._codec.dump(value))
            return value
        if self._codec is _UNTYPED_DATA:
            self._data_read = b"null"
            return self._codec.decode(None)
        try:
            return self._codec.load(b"{}")
        except ValueError:
            raise InvalidValueError("data has no default: assign it in the open hook") from None

    def _finish(self) -> list[bytes]:
        """Returns the operations that follow the sends. The data comes before the close, so that the close hook gets it."""
        operations = []
        if self._data is not OMITTED and "end" not in self._entry:
            if encode_plain(self._codec.dump(self._data)) == self._data_read:
                self._codec.check(self._data, self._data_read)
            else:
                text = self._codec.encode_item(self._data, self._source, self._streams.ledger)
                operations.append(b'{"op":"data","id":%b,"value":%b}' % (encode_plain(self.id), text))
        if self._closing:
            operations.append(encode_plain(self._closing))
        return operations


class Streams:
    """The streams of one transaction, and what it does with them."""

    def __init__(self, definition: Definition, run: Message, exchange: Exchange, ledger: Ledger) -> None:
        self.exchange = exchange
        self.ledger = ledger
        #: The message hook has asked for another run.
        self.is_postponed = False
        self._definition = definition
        self._run = run
        self._entries = {entry["id"]: entry for entry in run.get("streams", ())}
        if "stream" in run:
            self._entries[run["stream"]["id"]] = run["stream"]
        self._used: dict[str, Stream[Any]] = {}
        self._sends: list[bytes] = []
        #: The index of the first send of each payload.
        self._payloads: dict[bytes, int] = {}

    def get(self, id: str) -> Stream[Any]:
        """Returns a stream of the run, even if it has closed."""
        if id not in self._used:
            declared = self._definition.streams.get(self._entries[id]["name"])
            self._used[id] = Stream(self, self._entries[id], (declared and declared.data) or _UNTYPED_DATA)
        return self._used[id]

    def find_open(self, id: str) -> Stream[Any] | None:
        return self.get(id) if id in self._entries and self.get(id)._is_open else None

    def list_open(self) -> list[Stream[Any]]:
        return [stream for stream in map(self.get, self._entries) if stream._is_open]

    def add_send(self, id: str, payload: bytes) -> None:
        self.exchange.check_open()
        first = self._payloads.setdefault(payload, len(self._sends))
        if first < len(self._sends):
            payload = b'"same":%d' % first
        self._sends.append(b'{"op":"send","id":%b,%b}' % (encode_plain(id), payload))

    def postpone(self, stream: Stream[Any]) -> None:
        self.exchange.check_open()
        if self._run["kind"] != "stream_message" or self._run["stream"]["id"] != stream.id:
            raise RuntimeError("only the message hook can call later(), and only on its own stream")
        self.is_postponed = True

    def finish(self) -> list[bytes]:
        """Returns the operations of the result. Raises ValueError for data that would not come back."""
        return self._sends + [operation for stream in self._used.values() for operation in stream._finish()]


class TaskStream:
    """The side of a stream on which a task sends. The task's `done` handler closes the stream."""

    def __init__(self, id: str, exchange: Exchange, encode_checkpoint: Callable[[object], bytes]) -> None:
        if not isinstance(id, str):
            raise InvalidTypeError(f"the id of a stream is a str, not {type(id).__name__}")
        self.id = id
        self._exchange = exchange
        self._encode_checkpoint = encode_checkpoint

    def send(self, message: object, checkpoint: object) -> Async[None]:
        """Sends a message of up to 1000 KiB, as Stream.send does. It is committed together with the task's checkpoint.

        So a later attempt that continues from `resume` repeats no message, and omits none. It returns when the message
        is queued, and waits while the client is more than 1 MiB behind. Once the stream has closed it raises the
        AppError `stream_ended`, which ends the task without a retry.
        """
        return self._exchange.expect_await("send()", lambda: self._send(message, checkpoint))

    async def _send(self, message: object, checkpoint: object) -> None:
        payload = encode_message(message)
        if len(payload) > _TASK_PAYLOAD_BYTES_MAX:
            raise RefusedError("value_too_large", "a task's message has at most 1000 KiB: send it in parts")
        fields = encode_plain(self.id), payload, self._encode_checkpoint(checkpoint)
        await self._exchange.ask(b"send", b'"stream":%b,%b,"checkpoint":%b' % fields)


def encode_message(message: object) -> bytes:
    """Returns the JSON member that carries a message."""
    if isinstance(message, (bytes, bytearray, memoryview)):
        return b'"bytes":"%b"' % base64.b64encode(bytes(message))
    return (b'"text":' if isinstance(message, str) else b'"value":') + encode_public(message, "message")
