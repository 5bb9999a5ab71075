"""An app in the test's process."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

from .._app import encode_hello
from .._dispatcher import Dispatcher, Runtime
from .._protocol import Message
from .._session_type import SessionType


class LocalApp:
    """The dispatcher of `serve`, whose connection is a link of the engine. It is that dispatcher's Outbox."""

    def __init__(self, number: int, types: Sequence[SessionType[Any]], send: Callable[[bytes], None]) -> None:
        self.number = number
        self.types = types
        self._send = send
        self._runtime = Runtime(types, cache_bytes=128 << 20)
        self._dispatcher: Dispatcher | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._has_ended = False

    def hello(self) -> bytes:
        """Returns the app's first message. Raises an exception for types that `serve` would refuse."""
        return encode_hello(self.types, "test", "")

    def receive(self, message: Message) -> None:
        if self._has_ended:
            return
        loop = asyncio.get_running_loop()
        if not self._dispatcher or loop is not self._loop:  # a test may call asyncio.run several times
            self._dispatcher = Dispatcher(self._runtime, self)
            self._loop = loop
        # The real time that handlers take must not change what the node does, so the app gets no account to report it under.
        message.pop("account", None)
        self._dispatcher.handle(message)

    def end(self) -> None:
        """Ends the app at once."""
        self._has_ended = True
        if self._dispatcher:
            self._dispatcher.cancel_all()

    def send(self, message: bytes) -> None:
        if not self._has_ended:
            self._send(message)

    async def written(self) -> None:
        pass
