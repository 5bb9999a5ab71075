"""The parser of server-sent events (HTML Living Standard, section 9.2), and their resumption. It does no I/O."""

import base64
import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Literal

import httpx

from ._cluster import Cluster
from ._errors import BatonError, RetryableError, error_from_body, error_from_network

# A node sends a heartbeat every 4 seconds, so a stream that is silent for this long is dead.
_SILENCE_TIMEOUT = 10.0

#: An opaque position in the pushes of one session, or 0 for the beginning of any session.
Position = str | Literal[0]


@dataclass(frozen=True)
class Push:
    """A message from the session's handlers."""

    #: An opaque position for `after`.
    id: str
    #: None unless the push is typed.
    topic: str | None
    #: The decoded JSON, or bytes if the push is not JSON.
    value: Any


@dataclass(frozen=True)
class Gap:
    """Reports pushes that are lost. Query the state again."""

    #: An opaque position for `after`.
    id: str
    #: The number of lost pushes. It is 0 if the position was of another session with this id, or from before a restore.
    missed: int


class PushReader:
    """Follows the pushes of one session over successive connections."""

    def __init__(
        self,
        cluster: Cluster,
        session_path: str,
        after: Position | None,
        headers: dict[str, str] | None = None,
        started: Callable[[], None] = lambda: None,
    ) -> None:
        """`started` is called whenever the reader has a new position."""
        self._started = started
        self._cluster = cluster
        self._headers = headers or {}
        self._path = session_path
        self._after = after
        self._failures = 0
        self._was_renewed = False
        self._node = cluster.node
        self._partial_line = b""
        self._fields: dict[bytes, bytes] = {}

    def begin_connection(self) -> httpx.Request:
        """Discards the incomplete event of the previous connection, and returns the request that resumes."""
        self._node, self._partial_line, self._fields = self._cluster.node, b"", {}
        headers = self._headers if self._after is None else {**self._headers, "Last-Event-ID": str(self._after)}
        connect_timeout = self._cluster.attempt_timeout * (1 + self._failures)  # the line may merely be slow
        self._request = self._cluster.build_request(
            "GET", f"{self._node}{self._path}/pushes", headers, b"", _SILENCE_TIMEOUT, connect_timeout
        )
        return self._request

    def note_admission(self, response: httpx.Response) -> None:
        """Takes the response with which the stream begins."""
        self._cluster.access.note_admission(response)
        self._was_renewed = False

    def end_connection(self, cause: BatonError | httpx.RequestError | None) -> float | None:
        """Returns the seconds to wait before the next connection, or None if the session was closed.

        `cause` is None if the node has ended the stream. A permanent error is raised again.
        """
        if isinstance(cause, httpx.RequestError):
            cause = error_from_network(cause, self._node)
        elif cause is None:
            cause = RetryableError("unavailable", "the node has ended the stream")
        if cause.code == "token_expired" and not cause.status:  # the end of a stream that was served
            self._failures = 0
        if cause.code == "session_closed":
            return None
        if self._cluster.access.note_refusal(self._request, cause, self._was_renewed):
            self._was_renewed = True
        elif not isinstance(cause, RetryableError):
            raise cause
        self._failures += 1
        return self._cluster.plan_retry(self._node, cause, self._failures)

    def feed(self, chunk: bytes) -> Iterator[Push | Gap]:
        """Yields the events that `chunk` completes, and raises the error of an end event."""
        # Lines are split as bytes. str.splitlines, and so httpx's iter_lines, also splits at U+0085,
        # U+2028 and U+2029, which JSON strings may contain.
        self._cluster.access.check()
        *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
        for line in lines:
            if line := line.removesuffix(b"\r"):
                name, _, value = line.partition(b":")
                self._fields[name] = value.removeprefix(b" ")  # a node sends each field on one line
            elif event := self._dispatch_event():
                self._failures = 0
                yield event

    def _dispatch_event(self) -> Push | Gap | None:
        fields, self._fields = self._fields, {}
        if b"data" not in fields:
            return None
        name, data = fields.get(b"event"), json.loads(fields[b"data"])
        if name == b"end":
            raise error_from_body(data)
        if b"id" not in fields:
            return None
        self._after = position = fields[b"id"].decode()
        self._started()
        if name == b"gap":
            return Gap(position, data["missed"])
        return Push(position, data.get("topic"), _decode_value(data)) if name is None else None


def is_event_stream(response: httpx.Response) -> bool:
    content_type: str = response.headers.get("Content-Type", "")
    return response.is_success and content_type.startswith("text/event-stream")


def _decode_value(push: dict[str, Any]) -> Any:
    if "text" in push:
        return push["text"].encode()
    if "base64" in push:
        return base64.b64decode(push["base64"])
    return push["value"]
