"""The requests of one run, or of one attempt of a task, to its node."""

import asyncio
import inspect
from collections import deque
from collections.abc import Callable, Coroutine
from itertools import islice, takewhile
from typing import Any, NamedTuple, TypeVar

from ._json import encode_plain
from ._protocol import AppError, Message, RefusedError

T = TypeVar("T")

# The most reads that may accompany another.
_FURTHER_READS_MAX = 256


class _Request(NamedTuple):
    #: Is empty for a request that only waits for the earlier ones.
    message: bytes
    response: asyncio.Future[Message]
    #: It is a read and nothing else, so it may travel within another.
    may_accompany: bool


class Exchange:
    """Sends requests in order, also if their senders have stopped waiting. Reads that wait together share a message."""

    def __init__(self, id: int, send: Callable[[bytes], None]) -> None:
        self.id = id
        #: The handler has returned.
        self.ended = False
        #: The node no longer waits for the result.
        self.cancelled = False
        #: Further fields for the next message, of whatever type.
        self.next_fields: Message = {}
        self._send = send
        self._waiting: deque[_Request] | None = None  # the first has been sent
        self._takes_further_reads = True
        self._has_sent_further_reads = False
        self._unstarted: dict[object, tuple[str, Coroutine[Any, Any, Any]]] = {}

    @property
    def busy(self) -> bool:
        return bool(self._waiting)

    def check_open(self) -> None:
        if self.ended:
            raise RuntimeError(
                "the session was used after its handler had returned: await the work, or move it to a task"
            )

    def expect_await(self, name: str, begin: Callable[[], Coroutine[Any, Any, T]]) -> Coroutine[Any, Any, T]:
        """Returns a coroutine that awaits `begin()`. If nothing starts it, check_awaited fails."""
        token = object()

        async def run() -> T:
            del self._unstarted[token]
            return await begin()

        run.__qualname__ = name  # for Python's own warning
        coroutine = run()
        self._unstarted[token] = name, coroutine
        return coroutine

    def check_awaited(self) -> None:
        for name, coroutine in self._unstarted.values():
            if inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED:
                raise RuntimeError(f"{name} was not awaited: write `await` before it")

    async def ask(self, type: bytes, fields: bytes) -> Message:
        """Sends a message with some further JSON members, and returns the response. Raises its error as an AppError."""
        return check_response(await self.send_request(type, fields))

    def send_request(self, type: bytes, fields: bytes) -> asyncio.Future[Message]:
        """Is ask for a caller that cannot wait. Pass the response to check_response."""
        if self.cancelled:
            raise asyncio.CancelledError
        self.check_open()
        may_accompany = type == b"read" and not self.next_fields
        return self._enqueue(self.add_next_fields(b'{"type":"%b","id":%d,%b}' % (type, self.id, fields)), may_accompany)

    def add_next_fields(self, message: bytes) -> bytes:
        """Moves `next_fields` into a message that is about to be sent."""
        if not self.next_fields:
            return message
        fields = encode_plain(self.next_fields)
        self.next_fields = {}
        return b"%b,%b" % (message[:-1], fields[1:])

    async def drain(self) -> None:
        """Returns when each request has its response."""
        if self._waiting:
            await self._enqueue(b"")

    def deliver(self, response: Message) -> None:
        """Takes the response to the request that was sent last."""
        if self._has_sent_further_reads and "also" not in response:  # it is a node of 0.7
            self._takes_further_reads = False
        responses = deque([response, *response.get("also", ())])
        while self._waiting and (responses or not self._waiting[0].message):
            future = self._waiting.popleft().response
            response = responses.popleft() if responses else response
            if not future.done():
                future.set_result(response)
        if self._waiting:
            self._send_first(self._waiting)

    def _send_first(self, waiting: deque[_Request]) -> None:
        reads = takewhile(lambda request: request.may_accompany, islice(waiting, 1 + _FURTHER_READS_MAX))
        further = [read.message for read in reads][1:] if self._takes_further_reads else []
        self._has_sent_further_reads = bool(further)
        first = waiting[0].message
        self._send(b'%b,"also":[%b]}' % (first[:-1], b",".join(further)) if further else first)

    def cancel(self) -> None:
        self.cancelled = True
        while self._waiting:
            self._waiting.popleft().response.cancel()

    def _enqueue(self, message: bytes, may_accompany: bool = False) -> asyncio.Future[Message]:
        future: asyncio.Future[Message] = asyncio.get_running_loop().create_future()
        self._waiting = self._waiting or deque()
        self._waiting.append(_Request(message, future, may_accompany))
        if len(self._waiting) == 1:
            self._send(message)
        return future


def check_response(response: Message) -> Message:
    """Returns a node's response, or raises its error as an AppError."""
    if error := response.get("error"):
        raise (AppError if response.get("own_error") else RefusedError)(error["code"], error["message"])
    return response
