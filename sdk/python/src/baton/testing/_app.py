"""The node's side of the app protocol, without a connection."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

from .._dispatcher import Dispatcher, Runtime
from .._json import encode_plain
from .._protocol import Message
from .._session_type import SessionType


class LocalApp:
    """Runs the handlers of one type."""

    def __init__(self, type: SessionType[Any]) -> None:
        type._definition.describe()
        self._type = type

    async def execute(self, work: Message, respond: Callable[[Message], Awaitable[Message]]) -> Message:
        """Returns the result of a run or a task. `respond` answers its other messages."""
        inbox = _Inbox()
        dispatcher = Dispatcher(Runtime([self._type], cache_bytes=0), inbox)
        try:
            dispatcher.handle(_copy({**work, "id": 1, "state_version": self._type._definition.state_version}))
            while (message := await inbox.messages.get())["type"] != "result":
                dispatcher.handle(_copy({**await respond(message), "id": 1}))
            return message
        finally:
            dispatcher.cancel_all()


class _Inbox:
    def __init__(self) -> None:
        self.messages: asyncio.Queue[Message] = asyncio.Queue()

    def send(self, message: bytes) -> None:
        self.messages.put_nowait(json.loads(message))

    async def written(self) -> None:
        pass


def _copy(message: Message) -> Message:
    copy: Message = json.loads(encode_plain(message))
    return copy
