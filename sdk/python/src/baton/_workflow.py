"""The steps and waits of one attempt of a task. The node has their rules; see sdk/PROTOCOL.md."""

import asyncio
import functools
import inspect
import typing
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, NoReturn

from ._codec import Codec
from ._errors import InvalidTypeError
from ._exchange import Exchange
from ._handlers import Error
from ._json import encode_plain
from ._protocol import AppError, Message, RefusedError, check_size, error_of
from ._tracebacks import log_failure
from ._unknown import Ledger


@dataclass(frozen=True)
class Step:
    """What the function of a step gets."""

    #: The same in all attempts of this step, and different for each step. Pass it to services that deduplicate.
    idempotency_key: str


@dataclass(frozen=True)
class StepOutcome:
    """What a task has recorded about a step or a wait."""

    #: The step has a result, or the wait has a value.
    ok: bool = False
    #: The result or the value, as dicts, lists and scalars.
    value: Any = None
    #: The last error of a step that has failed for good.
    error: Error | None = None
    #: The timeout of the wait has passed.
    timed_out: bool = False
    #: The task is in this wait, or will try this step again. A step's first attempt is not recorded while it runs.
    pending: bool = False


StepFunction = Callable[[Step], Any]
#: Converts a recorded value. It raises an exception if the value does not fit the type that the task expects.
Decode = Callable[[Any], Any]


def parse_journal(items: list[Message]) -> dict[str, StepOutcome]:
    """Returns the outcomes in the items of a task's journal by name, the oldest first."""
    outcomes: dict[str, StepOutcome] = {}
    for item in sorted(items, key=lambda item: item["value"]["order"]):
        kind, _, name = item["key"].partition(":")
        if kind == "wait" and name in outcomes:  # a handler has resolved the name of a step, which has no effect
            continue
        recorded = item["value"]
        outcomes[name] = StepOutcome(
            ok=recorded.keys().isdisjoint(["error", "timeout", "pending"]),
            value=recorded.get("value"),
            error=Error(recorded["error"]["code"], recorded["error"]["message"]) if "error" in recorded else None,
            timed_out="timeout" in recorded,
            pending="pending" in recorded,
        )
    return outcomes


class Workflow:
    """Asks the node for steps and waits, runs the functions of steps, and reports their results.

    Create it in the asyncio task that runs the attempt. Once the attempt is over, its methods raise CancelledError.
    """

    def __init__(self, task: Message, exchange: Exchange, ledger: Ledger, is_loop_ending: Callable[[], bool]) -> None:
        self._task = task
        self._exchange = exchange
        self._ledger = ledger
        self._is_loop_ending = is_loop_ending
        self._owner = asyncio.current_task()
        #: The names of the steps and waits that earlier attempts have reached.
        self.reached: frozenset[str] = frozenset(task.pop("reached", ()))
        #: The outcomes that the task has not used yet, by key. So the node sees a request for a name that is repeated.
        self._finished: dict[str, Message] = task.pop("finished", {})
        #: The first key of the request that has begun and not ended. It stays set if the task cancels that request.
        self._current: str | None = None
        self._overlap: list[str] | None = None
        #: Replaces the result of the attempt.
        self._failure: Exception | None = None

    @contextmanager
    def supervise(self) -> Iterator[None]:
        """Surrounds the task's function. Whatever that returns or raises, the result of the attempt reports a misuse."""
        try:
            yield
        finally:
            if self._failure:
                raise self._failure from None
            if self._current and not self._is_loop_ending():
                self._exchange.next_fields["overlap"] = self._overlap or [self._current, ""]

    @contextmanager
    def checking_arguments(self) -> Iterator[None]:
        """Ends the attempt if an argument of a step or a wait is refused, so that no `except` compensates for that."""
        try:
            yield
        except Exception as error:
            self._fail(RefusedError("step_misuse", f"a step has an invalid argument: {error_of(error)['message']}"))

    async def run_steps(self, steps: Mapping[str, StepFunction], attempts: int | None = None) -> list[Any]:
        """Returns the results of one step or of a group, in order."""
        with self.checking_arguments():
            if attempts is not None and attempts not in range(1, 1001):
                raise ValueError(f"attempts must be 1 to 1000, not {attempts}")
            functions = {_key_of("step", name): function for name, function in steps.items()}
            codecs = {key: _codec_of(_return_type(function)) for key, function in functions.items()}
        if not functions:
            return []
        keys = list(functions)
        if await self._begin(keys):
            limit = b',"attempts":%d' % attempts if attempts else b""
            reply = await self._ask(b"steps", b'"steps":' + encode_plain(keys) + limit)
            if to_run := reply.get("run"):
                await self._run(to_run, functions, codecs)
                self._reset_progress()
        return await self._end({key: self._decoder_of(codec) for key, codec in codecs.items()})

    async def commit(self, name: str, encode_call: Callable[[], bytes], decode: Decode) -> Any:
        """Returns the reply of a handler. `encode_call` returns the JSON members that name the handler and its input."""
        with self.checking_arguments():
            key = _key_of("step", name)
            call = encode_call()
        if await self._begin([key]):
            await self._ask(b"commit", b'"step":%b,%b' % (encode_plain(key), call))
            if "order" not in self._finished[key]:  # otherwise the outcome is that of an earlier attempt
                self._reset_progress()
        return (await self._end({key: decode}))[0]

    async def wait(self, name: str, timeout_ms: int, annotation: Any) -> Any:
        """Returns the value of a wait, or None after its timeout."""
        with self.checking_arguments():
            key = _key_of("wait", name)
            decode = self._decoder_of(_codec_of(annotation))
        if await self._begin([key]):
            await self._ask(b"wait", b'"step":%b,"timeout_ms":%d' % (encode_plain(key), timeout_ms))
        return (await self._end({key: lambda value: None if value is None else decode(value)}))[0]

    async def _begin(self, keys: list[str]) -> bool:
        """Begins a request, and returns whether the node must be asked for it."""
        if self._current is None:
            self._current = keys[0]
        elif self._overlap is None:
            self._overlap = [self._current, keys[0]]
        await asyncio.sleep(0)  # lets a request begin that races with this one
        if self._exchange.cancelled or self._failure or self._is_loop_ending():
            raise asyncio.CancelledError
        self._exchange.check_open()
        if self._overlap:
            await self._report("overlap", self._overlap)
        self._check_awaited(keys[0])
        if not all(key in self._finished for key in keys):
            return True
        self._exchange.next_fields.setdefault("replayed", []).extend(keys)
        return False

    def _check_awaited(self, key: str) -> None:
        """Fails the attempt unless the task's function itself awaits this request, and has awaited the earlier ones.

        The node cannot see that a request races with something else, as in asyncio.wait. Such a race could have another
        winner in the replay, where the request returns at once.
        """
        if asyncio.current_task() is not self._owner:
            kind, _, name = key.partition(":")
            message = (
                f'the {kind} "{name}" runs in an asyncio task of its own. Await it directly, and put a race or a timeout'
                ' inside a step. Steps run together only in a group: await t.all({"a": a, "b": b})'
            )
            self._fail(RefusedError("step_misuse", message, permanent=True))
        try:
            self._exchange.check_awaited()
        except RuntimeError as error:
            self._fail(RefusedError("step_misuse", str(error), permanent=True))

    async def _end(self, decoders: dict[str, Decode]) -> list[Any]:
        """Ends a request whose outcomes have arrived. Returns their values, or raises the first of their errors."""
        values = []
        errors = []
        for key, decode in decoders.items():
            outcome = self._finished.pop(key)
            if "error" in outcome:
                errors.append(outcome["error"])
                continue
            try:
                values.append(decode(outcome.get("value")))
            except Exception as error:  # a validator may raise anything
                await self._report("mismatch", {"step": key, "message": error_of(error)["message"]})
        self._current = None
        if errors:
            raise AppError(errors[0]["code"], errors[0]["message"], permanent=True)
        return values

    async def _run(
        self, idempotency_keys: dict[str, str], functions: dict[str, StepFunction], codecs: dict[str, Codec[Any]]
    ) -> None:
        """Runs each step in an asyncio task of its own, and reports each as soon as it has ended.

        Only the caller's asyncio task reports. So a step that was cancelled has no result, even if its function returns.
        """
        ended: asyncio.Queue[tuple[str, bytes | BaseException]] = asyncio.Queue()

        async def run(key: str) -> None:
            try:
                result = functions[key](Step(idempotency_keys[key]))
                if inspect.isawaitable(result):
                    result = await result
                ended.put_nowait((key, self._encode_result(result, codecs[key])))
            except (KeyboardInterrupt, GeneratorExit):
                raise
            except BaseException as raised:
                ended.put_nowait((key, raised))

        running = [asyncio.create_task(run(key)) for key in functions if key in idempotency_keys]
        try:
            for _ in running:
                await self._report_step(*await ended.get())
        except asyncio.CancelledError:
            for step in running:
                step.cancel()
            await asyncio.wait(running)
            raise

    def _encode_result(self, result: object, codec: Codec[Any]) -> bytes:
        try:
            self._ledger.check_sent(result, "result")
            text = codec.encode(result)
        except Exception as error:  # another attempt would repeat the step's effect, and fail in the same way
            raise RefusedError("bad_payload", error_of(error)["message"], permanent=True) from None
        return check_size("the result of a step", text)

    async def _report_step(self, key: str, result: bytes | BaseException) -> None:
        if isinstance(result, bytes):
            fields = b'"reply":' + result
        else:
            log_failure(self._task, result)
            fields = b'"error":' + encode_plain(error_of(result))
        await self._ask(b"step", b'"step":%b,%b' % (encode_plain(key), fields))

    async def _ask(self, type: bytes, fields: bytes) -> Message:
        reply: Message = (await self._exchange.ask(type, fields))["reply"]
        self._finished.update(reply["finished"])
        return reply

    async def _report(self, field: str, value: object) -> NoReturn:
        """Sends a field for which the node ends the attempt. The message that carries it asks for nothing."""
        self._exchange.next_fields[field] = value
        await self._ask(b"steps", b'"steps":[]')
        raise asyncio.CancelledError

    def _fail(self, failure: Exception) -> NoReturn:
        """Ends the attempt with an error that the task cannot catch."""
        assert self._owner
        self._failure = failure
        if asyncio.current_task() is not self._owner:
            self._owner.cancel()
        raise asyncio.CancelledError

    def _reset_progress(self) -> None:
        """Each step counts its own attempts, and has its own checkpoint."""
        self._task["attempt"] = 1
        self._task.pop("checkpoint", None)

    def _decoder_of(self, codec: Codec[Any]) -> Decode:
        return functools.partial(codec.decode_stored, ledger=self._ledger)


def check_step_name(name: str) -> str:
    """Returns the name of a step or a wait, if a message can carry it. The node checks its length."""
    if not isinstance(name, str):
        raise InvalidTypeError(f"the name of a step or a wait is a str, not {type(name).__name__}")
    encode_plain(name)
    return name


def _key_of(kind: str, name: str) -> str:
    return kind + ":" + check_step_name(name)


def _return_type(function: StepFunction) -> Any:
    """Returns the annotation of the result of a step's function, or Any."""
    if not callable(function):
        raise InvalidTypeError(
            f'a step takes a function, as in t.step("charge", charge), not {type(function).__name__}'
        )
    while isinstance(function, functools.partial):
        function = function.func
    declaration = function if inspect.isroutine(function) else type(function).__call__
    return typing.get_type_hints(declaration, include_extras=True).get("return", Any)


def _codec_of(annotation: Any) -> Codec[Any]:
    """Returns a cached codec, because each replay declares the functions of its steps again."""
    try:
        hash(annotation)
    except TypeError:
        return _build_codec.__wrapped__(annotation, "")
    return _build_codec(annotation, repr(annotation))


@functools.lru_cache(maxsize=1024)
def _build_codec(annotation: Any, spelling: str) -> Codec[Any]:
    """The spelling is only for the cache: two unions with another order are equal, but may parse differently."""
    codec: Codec[Any] = Codec(annotation, "result")
    codec.check_type(is_stored=True)
    return codec
