"""One cluster of the engine."""

import asyncio
import contextvars
import itertools
import math
import time
import weakref
from collections.abc import Callable, Sequence
from typing import Any

from .._errors import BatonError, error_from_body
from .._json import encode_plain
from .._protocol import Message
from .._session_type import SessionType
from ._app import LocalApp
from ._engine import Engine, EngineError
from ._records import Records, SessionRecord

_clusters = itertools.count(1)


class Driver:
    """Sends an order with the commands of the test and the messages of the app, applies the report, and repeats that
    while either side has more. The cluster starts with the first request.
    """

    def __init__(self, types: Sequence[SessionType[Any]], drops_messages: bool) -> None:
        self.records = Records()
        #: The virtual time since the start of the cluster.
        self.now_us = 0
        #: Gets each message of the app, and the function that passes it on. The package's own tests inject faults with it.
        self.filter: Callable[[bytes, Callable[[bytes], None]], None] = lambda message, send: send(message)

        self._cluster = next(_clusters)
        self._drops_messages = drops_messages
        self._engine: Engine | None = None
        self._is_stopped = False
        #: The next order's commands, as JSON or as functions that return it.
        self._commands: list[bytes | Callable[[], bytes]] = []
        self._requests: dict[int, asyncio.Future[Any]] = {}
        self._ids = itertools.count(1)
        #: The errors that have no caller. The request that ends next raises the first.
        self._failures: list[BatonError] = []
        #: The loop in which the next exchange is scheduled, if one is.
        self._scheduled_in: asyncio.AbstractEventLoop | None = None
        #: That of the last request. Handlers must not inherit the context of the handler whose message has caused an exchange.
        self._context = contextvars.Context()
        self.app = self._start_app(1, types)

    def enqueue(self, op: str, **fields: Any) -> None:
        """Adds a command to the next order. Its error fails the next request."""
        self._commands.append(encode_plain({"op": op, **fields}))

    async def request(self, op: str, **fields: Any) -> Any:
        """Returns the reply of a command, when all that it has caused is done."""
        id = next(self._ids)
        self.enqueue(op, id=id, **fields)
        self._requests[id] = future = asyncio.get_running_loop().create_future()
        self._context = contextvars.copy_context()
        self._schedule_exchange()
        try:
            return await future
        finally:
            del self._requests[id]

    def plant(self, session: SessionRecord, state: Message, state_version: int) -> None:
        """Replaces the state of a session by some JSON, before the next request."""
        self.enqueue("plant", session=session.id, state=state, state_version=state_version)
        session.state = state

    def read_items(self, session: str, name: str) -> list[Message]:
        answer = self._send_order(b'"items":' + encode_plain({"session": session, "name": name}))
        items: list[Message] = answer.get("items", [])
        return items

    def replace_app(self, types: Sequence[SessionType[Any]]) -> None:
        """Kills the app, and starts another."""
        self.app.end()
        self.enqueue("disconnect", app=self.app.number)
        self.app = self._start_app(self.app.number + 1, types)
        if self._requests:
            self._schedule_exchange()

    def stop(self) -> None:
        """Ends the app, and frees the cluster. Pending requests fail."""
        self._is_stopped = True
        self.app.end()
        self._fail_requests(EngineError("the cluster of the test was stopped"))
        if self._engine:
            self._engine.stop(self._cluster)

    def _start_app(self, number: int, types: Sequence[SessionType[Any]]) -> LocalApp:
        def command_for(message: bytes) -> bytes:
            return b'{"op":"send","app":%d,"message":%b}' % (number, message)

        def send(message: bytes) -> None:
            self._commands.append(command_for(message))
            self._schedule_exchange()

        app = LocalApp(number, types, lambda message: self.filter(message, send))
        app.hello()  # checks the types at once
        self.enqueue("connect", app=number)
        self._commands.append(lambda: command_for(app.hello()))  # the test may add handlers until its first request
        return app

    def _schedule_exchange(self) -> None:
        loop = asyncio.get_running_loop()
        if self._scheduled_in is not loop:
            self._scheduled_in = loop
            loop.call_soon(self._exchange, context=self._context)

    def _exchange(self) -> None:
        self._scheduled_in = None
        commands, self._commands = self._commands, []
        try:
            report = self._send_order(b'"commands":[%b]' % b",".join(c() if callable(c) else c for c in commands))
            self.now_us = report["now_us"]
            for event in report.get("events", ()):
                self._handle(event)
        except Exception as error:
            return self._fail_requests(error)
        if report.get("more"):
            self._schedule_exchange()

    def _send_order(self, fields: bytes) -> Message:
        if self._is_stopped:
            raise EngineError("the cluster of the test was stopped")
        if not self._engine:
            self._engine = Engine.shared()
            weakref.finalize(self, self._engine.stop, self._cluster)
        head = {
            "cluster": self._cluster,
            "drops_messages": self._drops_messages,
            "wall_ms": math.ceil(time.time() * 1000),
        }
        return self._engine.exchange(self._cluster, b"%b,%b}" % (encode_plain(head)[:-1], fields))

    def _handle(self, event: Message) -> None:
        if event["type"] == "app":
            for message in event["messages"] if event["app"] == self.app.number else ():
                if message["type"] == "error":
                    self._failures.append(error_from_body(message))
                self.app.receive(message)
        elif event["type"] == "failure":
            self._failures.append(error_from_body(event["error"]))
        elif event["type"] == "done":
            self._finish(event)
        else:
            self.records.apply(event)

    def _finish(self, done: Message) -> None:
        future = self._requests.get(done["id"])
        if not future or future.done():  # the test has cancelled the request
            return
        if self._failures:
            future.set_exception(self._failures[0])
            self._failures.clear()
        elif "error" in done:
            future.set_exception(error_from_body(done["error"]))
        else:
            future.set_result(done.get("value"))

    def _fail_requests(self, error: Exception) -> None:
        for future in self._requests.values():
            if not future.done():
                future.set_exception(error)
