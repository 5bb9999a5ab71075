"""The handlers of a session type, with the types of their inputs and replies."""

import inspect
import typing
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar

from ._codec import Codec
from ._errors import InvalidValueError
from ._protocol import Message, RefusedError, check_name
from ._shape import Shape
from ._unknown import LOSS, Ledger

if TYPE_CHECKING:
    from ._streams import Stream, StreamEnd

R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)

#: What an `async def` returns.
Async = Coroutine[Any, Any, R]
Function = Callable[..., Async[Any]]
#: The input of a handler was left out, which is not the same as None.
OMITTED: Any = object()


@dataclass(frozen=True)
class Error:
    """Why a task, a handler or a message has failed."""

    code: str
    message: str


@dataclass(frozen=True)
class Outcome(Generic[R_co]):
    """The result of a task, or the error of its last attempt."""

    key: str
    #: None if the task has failed.
    result: R_co | None
    error: Error | None


@dataclass(frozen=True)
class Failure:
    """An alarm, a task's result or a stream's close whose handler has failed for good, or a message that has had no effect."""

    kind: Literal["alarm", "task", "message", "stream"]
    #: The name of the alarm, the task, the receiver's call, or the stream.
    name: str
    key: str
    #: As dicts, lists and scalars.
    input: Any
    error: Error
    #: For a task: what its `done` handler was given. The result is as dicts, lists and scalars.
    outcome: Outcome[Any] | None = None
    #: For a message: its receiver.
    to: str | None = None
    #: For a stream: what its close hook was given.
    stream: "Stream[Any] | None" = None
    end: "StreamEnd | None" = None


def check_async(function: Function) -> None:
    if not inspect.iscoroutinefunction(function):
        raise TypeError(f"declare {getattr(function, '__name__', function)} with `async def`")


class Handler:
    """A call, a query, an alarm, a task or a stream's hook. Its annotations are read on first use, so they may name later classes."""

    def __init__(self, function: Function, name: str | None, options: Message, *, takes_stream: bool = False) -> None:
        check_async(function)
        self.function, self.name = function, name or function.__name__
        check_name("handler", self.name)
        #: Its entry in the message hello.
        self.options = options
        #: The `done` handler of a task.
        self.done: Function | None = None
        parameters = list(inspect.signature(function).parameters.values())
        leading = 2 if takes_stream else 1
        if not leading <= len(parameters) <= leading + 1:
            context = "its context, its stream" if takes_stream else "its context"
            raise TypeError(f"{self.name} must take {context} and at most one input: put several values into a model")
        self._parameter = parameters[leading] if len(parameters) > leading else None
        setattr(function, "_baton_handler", self)

    @cached_property
    def input(self) -> Codec[Any]:
        return Codec(self._annotation(self._parameter.name) if self._parameter else Any, "input")

    @cached_property
    def reply(self) -> Codec[Any]:
        return Codec(self._annotation("return"), "result")

    @property
    def takes_input(self) -> bool:
        return self._parameter is not None

    def decode_input(self, input: Any, ledger: Ledger | None = None) -> tuple[Any, ...]:
        """Returns the arguments of the function that follow its context. Raises an AppError for invalid input.

        An input that was stored comes with a ledger, which notes what the handler does not understand.
        """
        if self._parameter is None:
            if input and ledger is not None:
                raise InvalidValueError(f"input: {self.name} takes none, so {LOSS}")
            return ()
        if input is None and self._parameter.default is not inspect.Parameter.empty:
            return ()
        try:
            return (self.input.decode(input) if ledger is None else self.input.decode_stored(input, ledger),)
        except ValueError as error:
            raise RefusedError("bad_payload", str(error), permanent=True) from None

    def encode_input(self, value: object, *, reveals: bool = False) -> bytes:
        """Raises ValueError unless the handler would get this value. See Codec.encode."""
        default = self._parameter.default if self._parameter else None
        if (value is OMITTED and default is not inspect.Parameter.empty) or (value is None and default is None):
            return b"null"
        if self._parameter is None:
            raise InvalidValueError(f"input: {self.name} takes none: add a parameter, or leave the input out")
        text = self.input.encode(None if value is OMITTED else value, reveals=reveals)
        if text == b"null" and default is not inspect.Parameter.empty:
            raise InvalidValueError(
                f"input: {self.name} would get its default instead of None: make None the default, or leave the input out"
            )
        return text

    def check_types(self, kind: str) -> None:
        """Raises an exception for an annotation that a handler of some kind cannot have."""
        self.input.check_type(is_stored=kind in ("alarm", "task"))
        self.reply.check_type(is_stored=kind == "task")

    def _annotation(self, name: str) -> Any:
        return typing.get_type_hints(self.function, include_extras=True).get(name, Any)


def handler_of(function: Function) -> Handler:
    """Returns the handler that a function was declared as."""
    handler: Handler | None = getattr(function, "_baton_handler", None)
    if handler is None:
        raise TypeError(
            f"{getattr(function, '__name__', function)} is no handler: decorate it with a method of its SessionType"
        )
    return handler


@dataclass
class StreamDefinition:
    """All that a stream has declared."""

    #: Is None if its data has no type.
    data: Codec[Any] | None
    #: By the kind of run.
    hooks: dict[str, Handler] = field(default_factory=dict)


@dataclass
class Definition:
    """All that a session type has declared."""

    shape: Shape[Any]
    #: In seconds, or "never".
    ttl: int | str
    #: By the kind of run, and by name.
    handlers: dict[str, dict[str, Handler]] = field(
        default_factory=lambda: {"call": {}, "query": {}, "alarm": {}, "task": {}}
    )
    #: By the kind of run.
    hooks: dict[str, Function] = field(default_factory=dict)
    #: By name.
    streams: dict[str, StreamDefinition] = field(default_factory=dict)
    #: The names of the relayed signals.
    relayed: list[str] = field(default_factory=list)
    state_version: int = 0

    def find(self, kind: str, handler: Function | str) -> Handler:
        name = handler if isinstance(handler, str) else handler_of(handler).name
        try:
            return self.handlers[kind][name]
        except KeyError:
            raise LookupError(f"the session type has no {kind} {name!r}") from None

    def describe(self) -> Message:
        """Returns the type's entry in the message hello. Raises an exception for an annotation that Pydantic cannot use."""
        if "authorize_open" in self.hooks and "authorize" not in self.hooks:
            raise TypeError("authorize_open needs authorize, which admits the user to the new session")
        entry: Message = {"ttl_s": self.ttl}
        for kind, plural in [("call", "calls"), ("query", "queries"), ("alarm", "alarms"), ("task", "tasks")]:
            for handler in self.handlers[kind].values():
                handler.check_types(kind)
            entry[plural] = {name: handler.options for name, handler in self.handlers[kind].items()}
        for name, task in self.handlers["task"].items():
            if not task.done:
                entry["tasks"][name] = {**task.options, "no_done": True}
        for name, stream in self.streams.items():
            for kind in stream.hooks.keys() & {"stream_open", "stream_message"}:
                stream.hooks[kind].check_types(kind)
            entry.setdefault("streams", {})[name] = {"on_end": True} if "stream_end" in stream.hooks else {}
        if self.relayed:
            entry["signals"] = {name: {"relay": True} for name in self.relayed}
        if self.state_version:
            entry["state_version"] = self.state_version
        return entry | {
            kind if kind.startswith("authorize") else f"on_{kind}": True for kind in self.hooks if kind != "migrate"
        }
