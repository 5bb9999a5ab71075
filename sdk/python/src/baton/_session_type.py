"""The declaration of a session type."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Concatenate, Generic, Literal, ParamSpec, Protocol, TypeVar, overload

from ._codec import Codec
from ._context import AccessRequest, Applicant, Task, Tx, View
from ._handlers import Async, Definition, Failure, Function, Handler, Outcome, StreamDefinition, check_async
from ._protocol import Member, Message, check_name
from ._shape import Shape
from ._streams import Stream

S = TypeVar("S")
C = TypeVar("C")
D = TypeVar("D")
R = TypeVar("R")
P = ParamSpec("P")

#: Each permission includes those before it: read pushes and run queries; also call; also close the session.
Permission = Literal["listen", "call", "close"]
TTL = int | Literal["never"]


@dataclass
class NoState:
    """The state of a session type that declares none."""


class Decorator(Protocol[C]):
    def __call__(self, function: Callable[Concatenate[C, P], Async[R]], /) -> Callable[Concatenate[C, P], Async[R]]: ...


#: A hook of a stream: it takes the transaction, the stream and the parameters P.
StreamHook = Callable[Concatenate[Tx[S], Stream[D], P], Async[None]]


class StreamType(Generic[S, D]):
    """The streams of one name. The methods are decorators of its hooks, each of which takes effect once and in order."""

    def __init__(self, name: str, definition: StreamDefinition) -> None:
        self.name = name
        self._definition = definition

    def open(self, hook: StreamHook[S, D, P]) -> StreamHook[S, D, P]:
        """Runs when a client opens a stream, and may take its argument. If it raises, the stream is refused."""
        return self._declare("open", hook)

    def message(self, hook: StreamHook[S, D, P]) -> StreamHook[S, D, P]:
        """Runs for each message of the client: a str, bytes or JSON. If it raises, the stream closes, and no later message runs.

        Annotate binary messages with `bytes`, and JSON that a WebSocket sends as text with `pydantic.Json[Model]`.
        """
        return self._declare("message", hook)

    def end(self, hook: Callable[[Tx[S], Stream[D]], Async[None]]) -> Callable[[Tx[S], Stream[D]], Async[None]]:
        """Runs when the client has ended its messages. The stream stays open until a handler closes it."""
        return self._declare("end", hook)

    def close(self, hook: StreamHook[S, D, P]) -> StreamHook[S, D, P]:
        """Runs once for each stream that was opened, and may take a StreamEnd. It cannot send. If it raises, it is retried like an alarm."""
        return self._declare("close", hook)

    def _declare(self, event: str, hook: Function) -> Function:
        if f"stream_{event}" in self._definition.hooks:
            raise ValueError(f"the stream {self.name} has a hook for {event} already")
        self._definition.hooks[f"stream_{event}"] = Handler(hook, self.name, {}, takes_stream=True)
        return hook


class SessionType(Generic[S]):
    """The state and the handlers of the sessions whose ids begin with `name` and a colon.

    `state` is a Pydantic model or a dataclass with a default for each field. Members may send each other the
    signals in `relay`. The methods are decorators of `async` functions, and return them unchanged. A handler's
    input is validated by its annotation, and input that is invalid fails with `bad_payload`.

    A default must be a constant. To rename a field, keep its stored name: `coins: int = Field(0, alias="gold")`. A run
    parses a field of 1 KiB or more only if it uses that field, unless the class has code that sees several fields: a
    model validator, a validator that takes `info`, a serializer, a computed field, a post-init hook or extra fields.

    A read of a collection, or a request of a task, fails its run unless you await it. A handler for which the node no
    longer waits gets asyncio.CancelledError.

    A session expires when nobody has used it for `ttl` seconds, whoever has opened it: 90 days at most, or "never". An
    existing session gets a longer TTL when it is next used, and a shorter one only by `tx.shorten_ttl()` in `migrate`.

    Raise `state_version` for a change that the former app cannot read. An app never gets a session of a higher version.
    """

    @overload
    def __init__(
        self: "SessionType[NoState]", name: str, *, ttl: TTL, relay: Sequence[str] = (), state_version: int = 0
    ) -> None: ...
    @overload
    def __init__(
        self, name: str, *, ttl: TTL, state: type[S], relay: Sequence[str] = (), state_version: int = 0
    ) -> None: ...
    def __init__(
        self, name: str, *, ttl: TTL, state: type[Any] = NoState, relay: Sequence[str] = (), state_version: int = 0
    ) -> None:
        check_name("session type", name)
        if type(state_version) is not int or not 0 <= state_version < 1 << 32:
            raise ValueError(f"state_version must be an integer from 0 to 4294967295, not {state_version!r}")
        if ttl != "never" and (type(ttl) is not int or not 1 <= ttl <= 90 * 86400):
            raise ValueError(f'ttl must be a whole number of seconds up to 90 days, or "never", not {ttl!r}')
        self.name = name
        self._definition = Definition(
            Shape(state), ttl, relayed=[relay] if isinstance(relay, str) else list(relay), state_version=state_version
        )
        for signal in self._definition.relayed:
            check_name("signal", signal)

    @overload
    def call(
        self, function: Callable[Concatenate[Tx[S], P], Async[R]], /
    ) -> Callable[Concatenate[Tx[S], P], Async[R]]: ...
    @overload
    def call(
        self, /, *, name: str | None = None, internal: bool = False, permission: Literal["close"] | None = None
    ) -> Decorator[Tx[S]]: ...
    def call(
        self,
        function: Function | None = None,
        /,
        *,
        name: str | None = None,
        internal: bool = False,
        permission: Literal["close"] | None = None,
    ) -> Any:
        """Declares a handler that may change the session. Browser clients cannot call one that is `internal`.

        Callers need at least `permission`. Use it for a call that runs `tx.destroy()`.
        """
        return self._declare("call", function, name, {"internal": internal or None, "permission": permission})

    @overload
    def query(
        self, function: Callable[Concatenate[View[S], P], Async[R]], /
    ) -> Callable[Concatenate[View[S], P], Async[R]]: ...
    @overload
    def query(
        self, /, *, name: str | None = None, internal: bool = False, shared: bool = False
    ) -> Decorator[View[S]]: ...
    def query(
        self,
        function: Function | None = None,
        /,
        *,
        name: str | None = None,
        internal: bool = False,
        shared: bool = False,
    ) -> Any:
        """Declares a handler that only reads.

        The reply of one that is `shared` is the same for all callers. After a change, it runs once for all clients that follow it
        with the same input and permission. It gets no caller: `view.identity`, `claims` and `member` raise a TypeError.
        """
        return self._declare("query", function, name, {"internal": internal or None, "shared": shared or None})

    @overload
    def alarm(
        self, function: Callable[Concatenate[Tx[S], P], Async[R]], /
    ) -> Callable[Concatenate[Tx[S], P], Async[R]]: ...
    @overload
    def alarm(self, /, *, name: str | None = None) -> Decorator[Tx[S]]: ...
    def alarm(self, function: Function | None = None, /, *, name: str | None = None) -> Any:
        """Declares a handler for `tx.set_alarm`. It takes effect once."""
        return self._declare("alarm", function, name, {})

    @overload
    def task(
        self, function: Callable[Concatenate[Task[S], P], Async[R]], /
    ) -> Callable[Concatenate[Task[S], P], Async[R]]: ...
    @overload
    def task(
        self,
        /,
        *,
        name: str | None = None,
        attempts: int | None = None,
        timeout: float | None = None,
        backoff: float | None = None,
    ) -> Decorator[Task[S]]: ...
    def task(
        self,
        function: Function | None = None,
        /,
        *,
        name: str | None = None,
        attempts: int | None = None,
        timeout: float | None = None,
        backoff: float | None = None,
    ) -> Any:
        """Declares slow work for `tx.start_task`. It runs at least once.

        Each attempt of the task or of a step has a `timeout` of 600 seconds by default, and a `backoff` that grows from 1 second.
        `attempts` limits a task without steps. By default there is no limit, except 5 for a task that feeds a stream.
        Even with one attempt, the task runs again if its app is lost.
        """
        return self._declare(
            "task",
            function,
            name,
            {"attempts": attempts, "timeout_ms": timeout and timeout * 1000, "backoff_ms": backoff and backoff * 1000},
        )

    def done(
        self, task: Callable[..., Async[R]]
    ) -> Callable[[Callable[[Tx[S], Outcome[R]], Async[None]]], Callable[[Tx[S], Outcome[R]], Async[None]]]:
        """Declares the handler that applies the outcome of a task, exactly once. If it raises, it is retried like an alarm.

        `outcome.error` has the text of the task's exception, so take care when you push it.
        """
        handler = self._definition.find("task", task)

        def declare(function: Function) -> Function:
            check_async(function)
            if handler.done:
                raise TypeError(f"the task {handler.name} has a done handler already")
            handler.done = function
            return function

        return declare

    @overload
    def stream(self, name: str) -> StreamType[S, Any]: ...
    @overload
    def stream(self, name: str, *, data: type[D]) -> StreamType[S, D]: ...
    def stream(self, name: str, *, data: Any = Any) -> StreamType[S, Any]:
        """Declares a stream that clients can open. `data` is the type of `Stream.data`, which otherwise takes dicts, lists and scalars."""
        check_name("stream", name)
        if name in self._definition.streams:
            raise ValueError(f"the session type {self.name} has a stream {name!r} already")
        codec: Codec[Any] | None = None if data is Any else Codec(data, "data")
        if codec:
            codec.check_type(is_stored=True)
        self._definition.streams[name] = StreamDefinition(codec)
        return StreamType(name, self._definition.streams[name])

    def migrate(
        self, hook: Callable[[Tx[dict[str, Any]], int], Async[None]]
    ) -> Callable[[Tx[dict[str, Any]], int], Async[None]]:
        """Declares the hook that converts a session's stored data from an older `state_version`.

        The hook gets the older version as its second argument. It takes effect once and in one commit, before any other
        handler sees the data.

        `tx.state` is a dict with the JSON of the stored fields, without defaults. If the hook raises, or the state's class
        rejects its result, requests fail with `upgrade_failed`, and the hook is retried.
        """
        if not self._definition.state_version:
            raise ValueError("migrate needs a state_version of at least 1")
        return self._hook("migrate", hook)

    def on_create(self, hook: Callable[[Tx[S]], Async[None]]) -> Callable[[Tx[S]], Async[None]]:
        """Runs once for each new session, whoever opens it, before `authorize` and all other handlers. `tx.identity` is the opener.

        An AppError refuses the opener, and destroys the session. After any other error, requests fail with
        `upgrade_failed`, and the hook is retried. It never runs for a session that is older than the hook.
        """
        return self._hook("create", hook)

    def on_join(self, hook: Callable[[Tx[S], Member], Async[None]]) -> Callable[[Tx[S], Member], Async[None]]:
        """Runs when a member's first tab joins, before its calls. `tx.members` has the member already.

        If it raises, the member is refused: its join and its calls fail with the AppError, or else with `permission_denied`.
        """
        return self._hook("join", hook)

    def on_leave(self, hook: Callable[[Tx[S], Member], Async[None]]) -> Callable[[Tx[S], Member], Async[None]]:
        """Runs when a member's last tab has left, or has been without a connection for 15 seconds, and its streams have closed."""
        return self._hook("leave", hook)

    def on_expiry(self, hook: Callable[[Tx[S]], Async[None]]) -> Callable[[Tx[S]], Async[None]]:
        """Runs when the session's TTL has passed. The session then ends, unless the hook sets an alarm or starts a task."""
        return self._hook("expiry", hook)

    def on_failure(self, hook: Callable[[Tx[S], Failure], Async[None]]) -> Callable[[Tx[S], Failure], Async[None]]:
        """Runs for an alarm, a `done` handler or a stream's close hook that has raised an AppError or a PermanentError.

        It also runs for a message that has had no effect, and for a task without `done` that has used up its `attempts`.
        Without this hook, those two are listed as failed work.
        """
        return self._hook("failure", hook)

    def authorize(
        self, hook: Callable[[AccessRequest[S]], Async[Permission | None]]
    ) -> Callable[[AccessRequest[S]], Async[Permission | None]]:
        """Returns what a logged-in user without a ticket may do in an existing session, or None.

        Without this hook, only a ticket gives a user access. It must change nothing, may run several times, and has two seconds.
        """
        return self._hook("authorize", hook)

    def authorize_open(self, hook: Callable[[Applicant], Async[bool]]) -> Callable[[Applicant], Async[bool]]:
        """Returns whether a user may open a session that does not exist.

        The user becomes its opener, and then `on_create` and `authorize` run.
        """
        return self._hook("authorize_open", hook)

    def _declare(self, kind: str, function: Function | None, name: str | None, options: Message) -> Any:
        def declare(function: Function) -> Function:
            handler = Handler(function, name, {option: value for option, value in options.items() if value is not None})
            handlers, is_method = self._definition.handlers, kind in ("call", "query")
            if any(handler.name in handlers[other] for other in (["call", "query"] if is_method else [kind])):
                raise ValueError(f"the session type {self.name} has a handler {handler.name!r} already")
            if is_method and handler.name.startswith(("kv.", "baton.")):
                raise ValueError(f"rename {handler.name!r}: methods that begin with kv. or baton. are Baton's own")
            handlers[kind][handler.name] = handler
            return function

        return declare if function is None else declare(function)

    def _hook(self, kind: str, hook: Function) -> Function:
        check_async(hook)
        if kind in self._definition.hooks:
            raise ValueError(f"the session type {self.name} has a hook for {kind} already")
        self._definition.hooks[kind] = hook
        return hook
