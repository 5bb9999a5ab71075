"""The runs and tasks of one connection. This module does no I/O."""

import asyncio
from collections.abc import Iterable
from typing import Any, Protocol

from ._errors import InvalidValueError
from ._exchange import Exchange
from ._json import encode_plain
from ._protocol import MESSAGE_BYTES_MAX, REQUEST_KINDS, Message, error_of
from ._run import AUTHORIZATION_KINDS, run_attempt, run_handler, run_authorization
from ._session_type import SessionType
from ._state import Cache, State, to_state
from ._tracebacks import log_failure
from ._usage import Usage


class Runtime:
    """The parts of an app that all of its connections share."""

    def __init__(self, types: Iterable[SessionType[Any]], cache_bytes: int) -> None:
        self.definitions = {t.name: t._definition for t in types}
        self.cache = Cache(cache_bytes)
        #: Held during an isolated run.
        self.isolation = asyncio.Lock()
        #: For each running task that has been lost with an app before: whether it must run without the others.
        self.suspects: dict[Exchange, bool] = {}
        #: The cancelled tasks that have not ended. The loop has only weak references to them.
        self.cancelled: set[asyncio.Task[None]] = set()


class Outbox(Protocol):
    def send(self, message: bytes) -> None:
        """Queues a protocol message."""

    async def written(self) -> None:
        """Returns when the operating system has the queued messages, or the connection has ended."""


class Dispatcher:
    """Executes each run and each attempt in an asyncio task of its own."""

    def __init__(self, runtime: Runtime, outbox: Outbox) -> None:
        self._runtime, self._outbox, self._send = runtime, outbox, outbox.send
        self._loop = asyncio.get_running_loop()
        self._usage = Usage(outbox.send)
        self._active: dict[int, tuple[Exchange, asyncio.Task[None]]] = {}
        #: Is set while nothing runs.
        self.idle = asyncio.Event()
        self.idle.set()

    def handle(self, message: Message) -> None:
        """Takes a message of the node. It ignores unknown types."""
        type = message["type"]
        if type == "run":
            self._start_run(message)
        elif type == "task":
            self._start_task(message)
        elif type == "cancel":
            self._cancel(message["id"])
        elif type in ("ack", "page", "reply") and message["id"] in self._active:
            self._active[message["id"]][0].deliver(message)

    def cancel_all(self) -> None:
        for id in list(self._active):
            self._cancel(id)

    def _start_run(self, run: Message) -> None:
        exchange, cache = Exchange(run["id"], self._send), self._runtime.cache
        if run["kind"] in AUTHORIZATION_KINDS:  # a refused user must not displace a cached state
            return self._start(run, exchange, cache.get(run["session"], run["version"]) or State())
        if "state" in run:
            try:
                state = to_state(run["state"])
            except ValueError as error:  # an app in another language has stored what Python cannot encode
                return self._send(_failed(run, error))
            cache.add(run["session"], run["version"], state)
            return self._start(run, exchange, state)
        if (cached := cache.get(run["session"], run["version"])) is None:
            return self._send(b'{"type":"miss","id":%d}' % exchange.id)
        self._start(run, exchange, cached)

    def _start_task(self, task: Message) -> None:
        exchange, suspects = Exchange(task["id"], self._send), self._runtime.suspects
        if task.get("suspect"):
            if suspects and (task.get("isolate") or any(suspects.values())):
                return self._send(b'{"type":"busy","id":%d}' % exchange.id)
            suspects[exchange] = task.get("isolate", False)
        self._start(task, exchange, State())

    def _start(self, work: Message, exchange: Exchange, base: State) -> None:
        execute = self._execute_isolated if work.get("isolate") else self._execute
        run = execute(work, exchange, base)
        task = self._usage.start(work["account"], run) if "account" in work else self._loop.create_task(run)
        self._active[exchange.id] = exchange, task
        self.idle.clear()

    async def _execute_isolated(self, work: Message, exchange: Exchange, base: State) -> None:
        """If the process dies, the node blames the work that has started and has no result."""
        if work["type"] == "task":
            await self._announce(exchange)
            return await self._execute(work, exchange, base)
        async with self._runtime.isolation:
            await self._announce(exchange)
            await self._execute(work, exchange, base)
            await self._outbox.written()

    async def _announce(self, exchange: Exchange) -> None:
        self._send(b'{"type":"started","id":%d}' % exchange.id)
        await self._outbox.written()

    async def _execute(self, work: Message, exchange: Exchange, base: State) -> None:
        state = None
        try:
            definition = self._runtime.definitions[work["session"].partition(":")[0]]
            if work["type"] == "task":
                result = await run_attempt(definition, work, exchange)
            elif work["kind"] in AUTHORIZATION_KINDS:
                result = await run_authorization(definition, work, exchange, base)
            else:
                result, state = await run_handler(definition, work, exchange, base)
            if len(result) + len("[]") > MESSAGE_BYTES_MAX:
                raise InvalidValueError(f"the reply, changes and pushes exceed {MESSAGE_BYTES_MAX} bytes")
        except (KeyboardInterrupt, GeneratorExit):
            raise
        except BaseException as raised:  # also SystemExit, as from argparse, and the CancelledError of something that the handler has awaited
            if exchange.cancelled:
                return
            result, state = _failed(work, raised), None
        exchange.ended = True
        if exchange.busy:
            await exchange.drain()
        if exchange.cancelled:
            return
        self._send(exchange.add_next_fields(result))
        self._end(exchange.id)
        if state is not None and "next" in work:
            self._runtime.cache.add(work["session"], work["next"], state)

    def _cancel(self, id: int) -> None:
        if id in self._active:
            exchange, task = self._end(id)
            exchange.cancel()
            task.cancel()
            self._runtime.cancelled.add(task)
            task.add_done_callback(self._runtime.cancelled.discard)

    def _end(self, id: int) -> tuple[Exchange, asyncio.Task[None]]:
        entry = self._active.pop(id)
        self._runtime.suspects.pop(entry[0], None)
        if not self._active:
            self.idle.set()
        return entry


def _failed(work: Message, raised: BaseException) -> bytes:
    """Returns the message result for an exception, and logs an unexpected one."""
    log_failure(work, raised)
    error = error_of(raised, is_request=work.get("kind") in REQUEST_KINDS)
    return encode_plain({"type": "result", "id": work["id"], "error": error})
