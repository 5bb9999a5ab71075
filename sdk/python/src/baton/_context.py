"""What handlers get: View, Tx, Task and AccessRequest."""

import asyncio
import json
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Generic, TypeVar, overload

from ._codec import Codec, dump_input
from ._errors import InvalidValueError
from ._exchange import Exchange, check_response
from ._handlers import OMITTED, Async, Definition, Function, handler_of
from ._json import encode_plain
from ._protocol import REQUEST_KINDS, Caller, Member, Message, check_name, check_size, identity_of, member_of
from ._public import encode_public
from ._shape import Draft
from ._state import Changes, State, to_state
from ._streams import Stream, Streams, TaskStream
from ._unknown import Ledger, Source
from ._workflow import Step, StepOutcome, Workflow, check_step_name, parse_journal

S = TypeVar("S", covariant=True)
I = TypeVar("I")
R = TypeVar("R")
K = TypeVar("K")
T = TypeVar("T")

# The node takes 3 MiB of values from a handler, which is 4 MiB in base64.
_EDIT_BYTES_MAX = 6 << 20

_CHECKPOINT: Codec[Any] = Codec(Any, "checkpoint")


@dataclass(frozen=True)
class Fence:
    """Values that a handler can pass to external systems, so that they can recognize a repeated or outdated run of it."""

    #: A fencing token of the session: it rises with each change of owner.
    epoch: int
    #: The same in all runs for one call, one occurrence of an alarm, one task's result, or one failure.
    idempotency_key: str


@dataclass(frozen=True)
class TaskProgress:
    #: The number of attempts that have begun.
    attempts: int
    #: The number of values that were emitted up to the checkpoint.
    outputs: int
    #: The last checkpoint, as dicts, lists and scalars. Only queries get it.
    checkpoint: Any


@dataclass(frozen=True)
class NewSession:
    """The session that a message opens."""

    #: The user to whom it belongs.
    identity: str | None = None


@dataclass(frozen=True)
class Page(Generic[K, T]):
    """Some items of a collection."""

    #: The values by number or key, in the order in which they were read.
    items: dict[K, T]
    #: Further items are selected. Continue from the last of `items`.
    more: bool


@dataclass(frozen=True)
class Output:
    """A value that a task has emitted, or a notice to discard values because the task is being retried.

    If `discard` is set, there is no `value`, and the task's earlier values from `index` on no longer count.
    """

    attempt: int
    index: int
    value: Any
    discard: bool


class Reader:
    """A context from which lists and maps can be read: a View, a Tx, a Task or an AccessRequest."""

    __slots__ = ("_definition", "_message", "_exchange")

    #: Is None in a run that stores nothing.
    _ledger: Ledger | None = None

    def __init__(self, definition: Definition, message: Message, exchange: Exchange) -> None:
        self._definition, self._message, self._exchange = definition, message, exchange

    @property
    def session(self) -> str:
        """The session's id, such as "cart:7"."""
        return str(self._message["session"])

    @property
    def traceparent(self) -> str | None:
        """The handler's span as a W3C traceparent, if the node traces."""
        return self._message.get("traceparent")

    async def output(self, task: Function | str, *, key: str = "", after: int = 0) -> Page[int, Output]:
        """Returns a page of a task's committed outputs, which are numbered from 1. They are kept until its `done` handler has returned."""
        page = await self._read({"output": {"name": _name_of(task), "key": key}, "after": max(after, 0), "limit": 1000})
        values = {item["number"]: item["value"] for item in page.get("items", ())}
        items = {
            n: Output(v["attempt"], v["index"], v.get("value"), v.get("discard", False)) for n, v in values.items()
        }
        return Page(items, page.get("more", False))

    async def _read(self, selection: Message) -> Message:
        return await self._exchange.ask(b"read", b'"select":' + encode_plain(selection))


class View(Reader, Generic[S]):
    """The session as a query sees it."""

    __slots__ = ("_base", "_state")

    def __init__(self, definition: Definition, message: Message, exchange: Exchange, base: State) -> None:
        self._definition, self._message, self._exchange, self._base = definition, message, exchange, base
        self._state: S | None = None

    @property
    def state(self) -> S:
        """This run's own copy of the state. A query's changes to it are dropped."""
        if self._state is None:
            self._state = self._definition.shape.read_lazily(self._base)
        return self._state

    @property
    def _caller(self) -> Message:
        if self._message.get("shared"):
            raise TypeError("a shared query has no caller: remove its option shared")
        return self._message

    @property
    def identity(self) -> str:
        """The caller's identity, or the empty string."""
        return str(self._caller.get("identity", ""))

    @property
    def claims(self) -> Mapping[str, Any]:
        """The verified claims of the token with which `member` is connected, such as roles. Without a member it is empty."""
        return claims_of(self._caller)

    @property
    def member(self) -> Caller | None:
        """Who has made the call or query, or uses the stream. It is None for a back end, a message, an alarm, a task and other hooks."""
        id = self._caller.get("member")
        return (
            Caller(id, identity_of(id), self._message.get("tab", ""))
            if id and self._message["kind"] in REQUEST_KINDS
            else None
        )

    @property
    def members(self) -> list[Member]:
        """The session's members, sorted by id."""
        return [member_of(id) for id in self._message.get("members", ())]

    def task(self, task: Function | str, *, key: str = "") -> TaskProgress | None:
        """Returns the progress of a task, or None if it is not running."""
        name = _name_of(task)
        for entry in self._message.get("tasks", ()):
            if entry["name"] == name and entry.get("key", "") == key:
                return TaskProgress(entry.get("attempts", 0), entry.get("outputs", 0), entry.get("checkpoint"))
        return None

    def task_keys(self, task: Function | str) -> list[str]:
        """Returns the keys with which a task is running."""
        return [entry.get("key", "") for entry in self._message.get("tasks", ()) if entry["name"] == _name_of(task)]

    def steps(self, task: Function | str, *, key: str = "") -> Async[dict[str, StepOutcome]]:
        """Returns the committed outcomes of a task's steps and waits by name, the oldest first.

        They are kept until the task has ended. The handler that cancels it and its `done` handler can still read them.
        """
        return self._exchange.expect_await("steps()", lambda: self._read_steps(_name_of(task), key))

    async def _read_steps(self, name: str, key: str) -> dict[str, StepOutcome]:
        items: list[Message] = []
        selection = {"steps": {"name": name, "key": key}, "limit": 1000}
        while True:
            page = await self._read(selection)
            items += page.get("items", ())
            if not page.get("more"):
                return parse_journal(items)
            selection["after"] = items[-1]["key"]


class Tx(View[S]):
    """A transaction. Its effects are committed together when the handler returns, and dropped if it raises.

    Values are encoded at once, so later changes to them have no effect.
    """

    __slots__ = (
        "_draft",
        "_ledger",
        "_known_items",
        "_replaced",
        "_effects",
        "_edit_bytes",
        "_closes",
        "_streams",
        "_listing",
    )

    def __init__(self, definition: Definition, message: Message, exchange: Exchange, base: State) -> None:
        self._definition, self._message, self._exchange, self._base = definition, message, exchange, base
        self._draft: Draft[S] | None = None
        self._ledger: Ledger = Ledger()
        #: The items that the run has read or written.
        self._known_items: set[Source] = set()
        #: The reads of the other items that it has replaced, each with the function that checks the item.
        self._replaced: list[tuple[asyncio.Future[Message], Callable[[Message], None]]] = []
        self._effects: dict[bytes, list[bytes]] = {}  # by the field of the result
        self._edit_bytes = 0
        self._closes = False
        self._listing: bytes | None = None
        self._streams: Streams | None = None

    @property
    def state(self) -> S:
        """The state. Change its fields in place, or assign them. After `del`, a field has its default in later runs."""
        if self._draft is None:
            self._draft = Draft(self._definition.shape, self._base, self._ledger)
        self._exchange.check_open()
        return self._draft.value

    @property
    def fence(self) -> Fence:
        return Fence(int(self._message.get("epoch", 0)), self._message.get("request", ""))

    @property
    def sender(self) -> str | None:
        """The session that has sent the message that this handler runs."""
        return self._message.get("sender")

    @property
    def key(self) -> str:
        """The key of the alarm or task for which this handler runs, or the empty string."""
        return str(self._message.get("key", ""))

    @property
    def streams(self) -> list[Stream[Any]]:
        """The session's open streams, of all names."""
        return self._load_streams().list_open()

    def stream(self, id: str) -> Stream[Any] | None:
        """Returns the stream with an id, or None if it is not open."""
        return self._load_streams().find_open(id)

    def push(self, topic: str, value: object = None) -> None:
        """Sends a value to the session's clients, durably and in order. A topic has 1 to 64 letters, digits and any of `_.-`."""
        self._add(b"pushes", b'{"topic":%b,"value":%b}' % (check_name("topic", topic), encode_public(value, "push")))

    def push_to(self, recipient: Member | str, topic: str, value: object = None) -> None:
        """Is like `push`, but only the recipient can read the value.

        The recipient is a member, which stands for all of its browser tabs, or the id of a member or of one tab.
        """
        id = recipient.id if isinstance(recipient, Member) else recipient
        if not isinstance(id, str) or not id:  # a mistake must not reach all members
            raise InvalidValueError(f"invalid recipient {recipient!r}: pass a member, or the id of a member or tab")
        self._add(
            b"pushes",
            b'{"topic":%b,"value":%b,"to":%b}'
            % (check_name("topic", topic), encode_public(value, "push"), encode_plain(id)),
        )

    @overload
    def send(self, to: str, call: Callable[[Any], Async[object]], *, open: bool | NewSession = False) -> None: ...
    @overload
    def send(
        self, to: str, call: Callable[[Any, I], Async[object]], input: I, *, open: bool | NewSession = False
    ) -> None: ...
    @overload
    def send(self, to: str, call: str, input: object = None, *, open: bool | NewSession = False) -> None: ...
    def send(self, to: str, call: Function | str, input: object = OMITTED, *, open: bool | NewSession = False) -> None:
        """Sends a message, which runs a call of the session `to`. With `open` it opens that session if it does not exist,
        unless its id is from `create`.

        A message takes effect once and in order, after this transaction, or else returns to `on_failure`. Its reply is dropped.
        """
        if not to:
            raise InvalidValueError("send needs the receiver's id, such as lobby:main")
        new = NewSession() if open is True else open
        options = _present(identity=new.identity, shared=True) if new else None
        self._ledger.check_sent(input, "input")
        text = _encode_input(call, input, reveals=False)
        self._add(
            b"messages",
            _with_input(_present(to=to, name=_name_of(call), open=options), None if input is OMITTED else text),
        )

    @overload
    def set_alarm(
        self,
        alarm: Callable[[Any], Async[object]],
        *,
        after: float | None = None,
        at: datetime | None = None,
        every: float | None = None,
        key: str = "",
    ) -> None: ...
    @overload
    def set_alarm(
        self,
        alarm: Callable[[Any, I], Async[object]],
        input: I,
        *,
        after: float | None = None,
        at: datetime | None = None,
        every: float | None = None,
        key: str = "",
    ) -> None: ...
    def set_alarm(
        self,
        alarm: Function,
        input: object = OMITTED,
        *,
        after: float | None = None,
        at: datetime | None = None,
        every: float | None = None,
        key: str = "",
    ) -> None:
        """Runs an alarm `after` some seconds or `at` a time, and then `every` so many seconds.

        It replaces the alarm with the same handler and key. A key has up to 256 bytes.
        """
        handler = self._definition.find("alarm", alarm)
        if (after is None) == (at is None):
            raise InvalidValueError("an alarm needs either after or at")
        if every is not None and not every > 0:
            raise InvalidValueError(f"every must be positive, not {every}")
        fields = _present(
            name=handler.name,
            key=key or None,
            after_ms=_milliseconds(after),
            at_ms=_milliseconds(at.timestamp() if at else None),
            every_ms=_milliseconds(every),
        )
        self._ledger.check_sent(input, "input")
        text = handler.encode_input(input)
        self._add(b"alarms", _with_input(fields, None if text == b"null" else text))

    def cancel_alarm(self, alarm: Function | str, *, key: str = "") -> None:
        self._add(b"alarms", encode_plain(_present(name=_name_of(alarm), key=key or None, cancel=True)))

    @overload
    def start_task(self, task: Callable[[Any], Async[object]], *, key: str = "") -> None: ...
    @overload
    def start_task(self, task: Callable[[Any, I], Async[object]], input: I, *, key: str = "") -> None: ...
    def start_task(self, task: Function, input: object = OMITTED, *, key: str = "") -> None:
        """Starts a task. If it is running with this key, the request fails with `task_running`."""
        handler = self._definition.find("task", task)
        self._ledger.check_sent(input, "input")
        entry, text = {"name": handler.name, "key": key}, handler.encode_input(input)
        self._add(b"tasks", _with_input(entry, None if text == b"null" else text))
        self._message.setdefault("tasks", []).append(entry)

    def cancel_task(self, task: Function | str, *, key: str = "") -> bool:
        """Cancels a task, and returns whether it was running. Its `done` handler does not run."""
        name, tasks = _name_of(task), self._message.get("tasks", ())
        self._add(b"tasks", encode_plain({"name": name, "key": key, "cancel": True}))
        self._message["tasks"] = others = [
            entry for entry in tasks if (entry["name"], entry.get("key", "")) != (name, key)
        ]
        return len(others) < len(tasks)

    def resolve(self, task: Function | str, wait: str, value: object, *, key: str = "", early: bool = False) -> None:
        """Ends a task's `wait_for` or `sleep` with a value of up to 1008 KiB. The task need not be waiting yet.

        The request fails with `wait_ended`, after the handler has returned, if the wait has a value or has timed out,
        or if the task has ended or was not started. While the task is in another wait, it fails with `other_wait`,
        unless `early` is set.
        """
        self._ledger.check_sent(value, "value")
        entry = {
            "task": _name_of(task),
            "wait": check_step_name(wait),
            "value": dump_input(value, "value", reveals=False),
            "early": early,
        }
        self._add(b"tasks", encode_plain({"key": key, "resolve": entry}))

    def expel(self, user: Member | str) -> None:
        """Withdraws the access of a user whom `authorize` has admitted.

        The user's next request runs `authorize` again, so also change the state on which `authorize` decides. Tickets (the
        session's access secrets) stay valid. The user's tag is removed from the session's listing; see `set_listing`.
        """
        identity = user.identity if isinstance(user, Member) else user
        if not isinstance(identity, str) or not identity:
            raise InvalidValueError("only a user can be expelled: pass an identity, or a member that has one")
        self._add(b"expel", encode_plain(identity))

    def set_listing(self, *, tags: Iterable[str], order: int = 0, summary: object = None) -> None:
        """Replaces how the session appears in `client.list`, or removes it from all lists if there are no tags.

        It takes up to 32 tags of 1 to 261 bytes, and a summary of up to 1 KiB of JSON. The user ada may list the tag "user:ada".
        A list begins with the highest order, whose magnitude is below 2**53. Lists do not ask `authorize`, so remove a user's
        tag when you withdraw the user's access. `expel` does that, unless the handler sets the tag again afterwards.
        """
        self._exchange.check_open()
        names = list(tags)
        if isinstance(tags, str) or not all(isinstance(tag, str) for tag in names):
            raise InvalidValueError('the tags of a listing are strings, such as ["user:ada"]')
        if type(order) is not int or abs(order) >= 2**53:
            raise InvalidValueError(
                f"the order of a listing is an int below 2**53, such as a time in milliseconds, not {order!r}"
            )
        text = encode_plain({"tags": names, "order": order, "expelled": len(self._effects.get(b"expel", ()))})
        self._listing = (
            text if summary is None else b'%b,"summary":%b}' % (text[:-1], encode_public(summary, "summary"))
        )

    def destroy(self) -> None:
        """Deletes the session, after the `close` hooks of its open streams have run. Its alarms and tasks are dropped."""
        self._exchange.check_open()
        self._closes = True

    def shorten_ttl(self) -> None:
        """Gives the session the `ttl` of its type, even if its own is longer. Only `migrate` may call it."""
        raise InvalidValueError("only migrate can shorten the TTL")

    def _load_streams(self) -> Streams:
        if self._streams is None:
            self._streams = Streams(self._definition, self._message, self._exchange, self._ledger)
        return self._streams

    def _add(self, field: bytes, text: bytes) -> None:
        self._exchange.check_open()
        self._effects.setdefault(field, []).append(text)

    def _edit(self, text: bytes) -> None:
        self._edit_bytes += len(text)
        if self._edit_bytes > _EDIT_BYTES_MAX:
            raise InvalidValueError("a handler writes at most 3 MiB")
        self._add(b"edits", text)

    def _last_numbers(self) -> dict[str, int]:
        """Returns the number of the last item of each list, which this run's edits update."""
        numbers: dict[str, int] = self._message.setdefault("lists", {})
        return numbers

    async def _read(self, selection: Message) -> Message:
        return check_response(await self._send_read(selection))

    def _read_replaced(self, selection: Message, check: Callable[[Message], None]) -> None:
        """Reads an item that is about to be replaced. The transaction fails if `check` raises for that item."""
        self._replaced.append((self._send_read(selection), check))

    async def _check_replaced(self) -> None:
        for response, check in self._replaced:
            page = check_response(await response)
            if page.get("items") and not self._closes:
                check(page["items"][0])

    def _send_read(self, selection: Message) -> asyncio.Future[Message]:
        fields = b'"select":' + encode_plain(selection)
        self._exchange.check_open()
        if edits := self._effects.pop(b"edits", None):
            fields += b',"edits":[%b]' % b",".join(edits)
        return self._exchange.send_request(b"read", fields)

    def _finish_state(self) -> tuple[Changes, State | None]:
        return self._draft.finish(self._ledger) if self._draft else ({}, None)

    def _finish(self) -> tuple[bytes, State | None]:
        """Returns the effects as members of the message result, and the new state if it has changed."""
        changes, state = self._finish_state()
        if self._streams and (operations := self._streams.finish()):
            self._effects[b"streams"] = operations
        if self._ledger and not self._closes:
            self._ledger.check_stored()
        fields = _encode_changes(changes) if changes else b""
        for field, texts in self._effects.items():
            fields += b',"%b":[%b]' % (field, b",".join(texts))
        if self._listing:
            fields += b',"listing":' + self._listing
        return fields + b',"close":true' if self._closes else fields, state


class Task(Reader, Generic[S]):
    """One attempt of a task. It runs beside the session, which may change between any two of its reads.

    The attempt gets asyncio.CancelledError when the task is cancelled or times out, or the connection to its node ends.
    It has then failed, also if it catches that error and returns.

    A task with steps and waits is a workflow. It awaits one step, group or wait at a time, in its own asyncio task, and each
    has its own name of 1 to 256 bytes. Before the last of them, it reads, calls and emits only inside steps. Otherwise the
    task is held: it pauses until you deploy code that can continue it, or an operator retries it. A wait and the retry of a
    step cancel the attempt, too. The task then runs again from its start, and gets the recorded outcomes.
    """

    __slots__ = ("_ledger", "_workflow")

    def __init__(
        self, definition: Definition, message: Message, exchange: Exchange, ledger: Ledger, workflow: Workflow
    ) -> None:
        super().__init__(definition, message, exchange)
        self._ledger: Ledger = ledger
        self._workflow = workflow

    @property
    def key(self) -> str:
        return str(self._message.get("key", ""))

    @property
    def identity(self) -> str:
        """The identity with which the session was opened, or the empty string."""
        return str(self._message.get("identity", ""))

    @property
    def attempt(self) -> int:
        """The number of this attempt, starting at 1. In a workflow, the count restarts for each step."""
        return int(self._message["attempt"])

    @property
    def idempotency_key(self) -> str:
        """The same for all attempts. Pass it to services that deduplicate."""
        return str(self._message.get("request", ""))

    @property
    def resume(self) -> Any:
        """The last checkpoint that an earlier attempt has saved, as dicts, lists and scalars, or None.

        A checkpoint that was saved inside a step is dropped when that step ends.
        """
        return self._message.get("checkpoint")

    def state(self) -> Async[S]:
        """Returns a copy of the session's present state."""
        return self._exchange.expect_await("state()", self._read_state)

    def emit(self, value: object) -> Async[None]:
        """Pushes a value of up to 1008 KiB to the session's clients. The topic is the task's name."""
        return self._exchange.expect_await("emit()", lambda: self._emit(value))

    def checkpoint(self, value: object) -> Async[None]:
        """Saves up to 1008 KiB of dicts, lists and scalars for later attempts, and returns when they are committed."""
        return self._exchange.expect_await("checkpoint()", lambda: self._checkpoint(value))

    def stream(self, id: str) -> TaskStream:
        """Returns the session's stream with an id, on which the task can send."""
        return TaskStream(id, self._exchange, self._encode_checkpoint)

    @overload
    def call(self, call: Callable[[Any], Async[R]]) -> Async[R]: ...
    @overload
    def call(self, call: Callable[[Any, I], Async[R]], input: I) -> Async[R]: ...
    @overload
    def call(self, call: str, input: object = None) -> Async[Any]: ...
    def call(self, call: Function | str, input: object = OMITTED) -> Async[Any]:
        """Runs a call or a query of the task's own session, also an internal one, and returns its reply.

        The input has up to 1008 KiB. A failure raises an AppError. A later attempt makes its calls again.
        """
        return self._exchange.expect_await("call()", lambda: self._call(call, input))

    @overload
    def step(self, name: str, run: Callable[[Step], Awaitable[R]], *, attempts: int | None = None) -> Async[R]: ...
    @overload
    def step(self, name: str, run: Callable[[Step], Awaitable[R] | R], *, attempts: int | None = None) -> Async[R]: ...
    def step(self, name: str, run: Callable[[Step], Any], *, attempts: int | None = None) -> Async[Any]:
        """Calls a function at least once, and returns its result when that is committed. Later runs get the same result.

        The result has up to 1008 KiB, and is stored by the function's return annotation. Without one, as for a lambda,
        it must be dicts, lists and scalars. A result that would not come back the same holds the task.

        A wait and a retry end the attempt with asyncio.CancelledError, so `except Exception` does not run, and
        `finally` runs each time. Use `asyncio.gather`, task groups and timeouts only inside a step.

        The step is retried until it succeeds, raises a PermanentError or an AppError, or has used the `attempts` that you
        give it. It then raises an AppError with the code and the text of that exception. That error
        is recorded too, and ends the task unless the task catches it.
        """
        return self._exchange.expect_await("step()", lambda: self._step(name, run, attempts))

    def all(self, steps: Mapping[str, Callable[[Step], object]]) -> Async[list[Any]]:
        """Runs up to 1,000 steps together, given by name, and returns their results in that order when all have ended.

        A step that fails is retried without the others. The error is that of the first step that has failed for good.
        The steps of a group cannot emit, send to streams or save checkpoints.
        """
        return self._exchange.expect_await("all()", lambda: self._workflow.run_steps(steps))

    @overload
    def commit(self, name: str, call: Callable[[Any], Async[R]]) -> Async[R]: ...
    @overload
    def commit(self, name: str, call: Callable[[Any, I], Async[R]], input: I) -> Async[R]: ...
    @overload
    def commit(self, name: str, call: str, input: object = None) -> Async[Any]: ...
    def commit(self, name: str, call: Function | str, input: object = OMITTED) -> Async[Any]:
        """Runs the handler `call` of the task's own session, even an internal one, as the workflow step `name`.

        The handler takes effect once, however often the task runs.

        If the handler raises an AppError, the step fails with it, and is not retried.
        """
        return self._exchange.expect_await("commit()", lambda: self._commit(name, call, input))

    @overload
    def wait_for(self, name: str, type: type[T], *, timeout: float) -> Async[T | None]: ...
    @overload
    def wait_for(self, name: str, type: Any = Any, *, timeout: float) -> Async[Any]: ...
    def wait_for(self, name: str, type: Any = Any, *, timeout: float) -> Async[Any]:
        """Returns the value that a handler gives to `tx.resolve`, or None after `timeout` seconds, of up to ten years.

        Without a `type`, the value is dicts, lists and scalars. A value that does not fit the type holds the task.
        Do not resolve a wait with None, which the task cannot tell from the timeout.
        """
        return self._exchange.expect_await("wait_for()", lambda: self._wait(name, timeout, type))

    def sleep(self, name: str, seconds: float) -> Async[None]:
        """Pauses the task for `seconds`, up to ten years. It continues earlier if a handler passes `name` to `tx.resolve`."""
        return self._exchange.expect_await("sleep()", lambda: self._sleep(name, seconds))

    def has_reached(self, name: str) -> bool:
        """Returns whether an earlier attempt has reached the step or wait `name`.

        After you change a workflow's code, use this to keep running workflows on the path that they have already taken.
        """
        return name in self._workflow.reached

    async def _step(self, name: str, run: Callable[[Step], Any], attempts: int | None) -> Any:
        return (await self._workflow.run_steps({name: run}, attempts))[0]

    async def _commit(self, name: str, call: Function | str, input: object) -> Any:
        return await self._workflow.commit(
            name, lambda: self._encode_call(call, input), lambda reply: _decode_reply(call, reply)
        )

    async def _wait(self, name: str, seconds: float, annotation: Any) -> Any:
        with self._workflow.checking_arguments():
            if not isinstance(seconds, (int, float)) or not math.isfinite(seconds):
                raise InvalidValueError(f"a wait lasts a finite number of seconds, not {seconds!r}")
        return await self._workflow.wait(name, _milliseconds(seconds) or 0, annotation)

    async def _sleep(self, name: str, seconds: float) -> None:
        await self._wait(name, seconds, Any)

    async def _read_state(self) -> S:
        page = await self._read({"state": True})
        state: S = self._definition.shape.read(to_state(page.get("state", {})), self._ledger)
        return state

    async def _emit(self, value: object) -> None:
        text = check_size("an output", encode_public(value, "output"))
        await self._exchange.ask(b"emit", b'"value":' + text)

    async def _checkpoint(self, value: object) -> None:
        await self._exchange.ask(b"checkpoint", b'"value":' + self._encode_checkpoint(value))

    def _encode_checkpoint(self, value: object) -> bytes:
        self._ledger.check_sent(value, "checkpoint")
        return check_size("a checkpoint", _CHECKPOINT.encode(value))

    async def _call(self, call: Function | str, input: object) -> Any:
        response = await self._exchange.ask(b"call", self._encode_call(call, input))
        return _decode_reply(call, response.get("reply"))

    def _encode_call(self, call: Function | str, input: object) -> bytes:
        self._ledger.check_sent(input, "input")
        text = check_size("the input of a call", _encode_input(call, input, reveals=True))
        return b'"name":"%b","value":%b' % (_name_of(call).encode(), text)


class StateNeeded(BaseException):
    """Ends a run of `authorize`, which then runs again with the state."""


@dataclass(frozen=True)
class Applicant:
    """A logged-in user who wants to open a session."""

    #: The session's id, such as "doc:7".
    session: str
    #: The user's identity, which the node has verified. It is never empty.
    user: str
    #: The claims of the user's JSON Web Token, such as roles. The node has verified them. Other credentials may have none.
    claims: Mapping[str, Any] = field(default_factory=dict, hash=False)


def claims_of(message: Message) -> Mapping[str, Any]:
    claims: Mapping[str, Any] = json.loads(message.get("claims", "{}"))
    return claims


class AccessRequest(Reader, Generic[S]):
    """A logged-in user who wants to use an existing session."""

    __slots__ = ("_cached", "_fields", "_lacks_state")

    def __init__(self, definition: Definition, message: Message, exchange: Exchange, cached: State) -> None:
        super().__init__(definition, message, exchange)
        self._cached, self._lacks_state = cached, False
        #: The fields of the state that the hook has read. Is None until it has got the state.
        self._fields: set[str] | None = None

    @property
    def user(self) -> str:
        """The user's identity, which the node has verified. It is never empty."""
        return str(self._message["identity"])

    @property
    def claims(self) -> Mapping[str, Any]:
        """The claims of the user's JSON Web Token, such as roles. The node has verified them. Other credentials may have none."""
        return claims_of(self._message)

    @property
    def opener(self) -> str:
        """The identity with which the session was opened, or the empty string."""
        return str(self._message.get("opener", ""))

    @property
    def state(self) -> S:
        """A copy of the state, with all acknowledged calls."""
        if "state" not in self._message and not self._cached:
            self._lacks_state = True
            raise StateNeeded
        self._fields = self._fields if self._fields is not None else set()
        state: S = self._definition.shape.watch(self._cached or to_state(self._message["state"]), self._fields)
        return state


def _name_of(handler: Function | str) -> str:
    if not isinstance(handler, str):
        return handler_of(handler).name
    check_name("handler", handler)
    return handler


def _encode_input(call: Function | str, input: object, *, reveals: bool) -> bytes:
    if isinstance(call, str):
        return encode_plain(None if input is OMITTED else dump_input(input, reveals=reveals))
    return handler_of(call).encode_input(input, reveals=reveals)


def _decode_reply(call: Function | str, reply: Any) -> Any:
    return reply if isinstance(call, str) else handler_of(call).reply.decode_reply(reply)


def _present(**fields: object) -> Message:
    return {name: value for name, value in fields.items() if value is not None}


def _with_input(fields: Message, input: bytes | None) -> bytes:
    text = encode_plain(fields)
    return text if input is None else b'%b,"input":%b}' % (text[:-1], input)


def _milliseconds(seconds: float | None) -> int | None:
    return None if seconds is None else max(0, math.ceil(round(seconds * 1000, 3)))


def _encode_changes(changes: Changes) -> bytes:
    put = [b"%b:%b" % (encode_plain(key), text) for key, text in changes.items() if text is not None]
    fields = b',"put":{%b}' % b",".join(put) if put else b""
    if len(put) < len(changes):
        fields += b',"delete":' + encode_plain([key for key, text in changes.items() if text is None])
    return fields
