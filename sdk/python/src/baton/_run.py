"""The execution of one run, or of one attempt of a task."""

import asyncio
import base64
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from ._context import AccessRequest, Applicant, StateNeeded, Task, Tx, View, claims_of
from ._errors import InvalidValueError
from ._exchange import Exchange
from ._handlers import Definition, Error, Failure, Handler, Outcome
from ._json import encode_plain
from ._migration import Migration
from ._protocol import Message, PermanentError, RefusedError, check_size, leaves, member_of
from ._state import State
from ._streams import StreamEnd
from ._unknown import Ledger
from ._workflow import Workflow

AUTHORIZATION_KINDS = ("authorize", "authorize_open")


async def run_handler(
    definition: Definition, run: Message, exchange: Exchange, base: State
) -> tuple[bytes, State | None]:
    """Returns the message result, and the new state if the handler has changed it."""
    kind = run["kind"]
    tx: Tx[Any] | None = (
        None if kind == "query" else (Migration if kind == "migrate" else Tx)(definition, run, exchange, base)
    )
    fields = b""
    if tx is None or kind == "call":
        handler = definition.find(kind, run["name"])
        arguments = handler.decode_input(run.get("input"), tx._ledger if tx and run.get("sender") else None)
        reply = await handler.function(tx or View(definition, run, exchange, base), *arguments)
        exchange.check_awaited()
        if reply is not None:
            fields = b',"reply":' + handler.reply.encode_reply(reply)
    else:
        await _run_without_reply(definition, run, tx)
        exchange.check_awaited()
        if tx._streams and tx._streams.is_postponed:
            return b'{"type":"result","id":%d,"later":true}' % exchange.id, None
    if tx and tx._replaced:
        await tx._check_replaced()
    effects, state = tx._finish() if tx else (b"", None)
    return b'{"type":"result","id":%d%b%b}' % (exchange.id, fields, effects), state


async def _run_without_reply(definition: Definition, run: Message, tx: Tx[Any]) -> None:
    kind = run["kind"]
    if kind == "alarm":
        alarm = definition.find(kind, run["name"])
        await alarm.function(tx, *alarm.decode_input(run.get("input"), tx._ledger))
    elif kind == "task_result":
        task, error = definition.find("task", run["name"]), _error(run)
        if task.done:
            result = None if error else task.reply.decode_stored(run.get("input"), tx._ledger)
            await task.done(tx, Outcome(tx.key, result, error))
    elif kind == "migrate":
        hook = definition.hooks.get(kind)
        if hook and await hook(tx, run["input"]) is not None:
            raise TypeError(
                "migrate has returned a value, which would be ignored: change tx.state in place, and return None"
            )
    elif kind.startswith("stream_"):
        await _run_stream_hook(definition, run, tx)
    elif kind not in definition.hooks:
        raise LookupError(f"the session type has no hook for {kind}")
    elif kind == "failure":
        await definition.hooks[kind](tx, _failure(run, tx))
    elif kind in ("create", "expiry"):
        await definition.hooks[kind](tx)
    else:
        await definition.hooks[kind](tx, member_of(run["member"]))


async def _run_stream_hook(definition: Definition, run: Message, tx: Tx[Any]) -> None:
    kind, name = run["kind"], run["name"]
    if name not in definition.streams:
        raise LookupError(f"the session type has no stream {name!r}")
    hook = definition.streams[name].hooks.get(kind)
    stream = tx._load_streams().get(run["stream"]["id"])
    if hook and kind == "stream_close":
        await hook.function(tx, stream, *([_stream_end(run)] if hook.takes_input else []))
    elif hook:
        input = base64.b64decode(run.get("input") or "") if run.get("format") == "bytes" else run.get("input")
        await hook.function(tx, stream, *hook.decode_input(input))
    elif kind == "stream_message":
        raise RefusedError("bad_payload", f"the stream {name} takes no messages")


def _stream_end(run: Message) -> StreamEnd:
    end = run["stream"]["end"]
    return StreamEnd(end["reason"], _error(end), end.get("status") or None, end.get("text", ""))


def _error(message: Message) -> Error | None:
    return Error(message["error"]["code"], message["error"]["message"]) if message.get("error") else None


def _failure(run: Message, tx: Tx[Any]) -> Failure:
    key, task, error = run.get("key", ""), run.get("task"), _error(run)
    assert error
    if "stream" in run:
        stream = tx._load_streams().get(run["stream"]["id"])
        return Failure("stream", run["name"], key, None, error, stream=stream, end=_stream_end(run))
    outcome = None if task is None else Outcome(key, task.get("result"), _error(task))
    return Failure(
        "message" if "to" in run else "task" if outcome else "alarm",
        run["name"],
        key,
        run.get("input"),
        error,
        outcome,
        run.get("to"),
    )


async def run_attempt(definition: Definition, task: Message, exchange: Exchange) -> bytes:
    """Returns the message result."""
    handler = definition.find("task", task["name"])
    arguments = _decode_task_input(handler, task.get("input"))
    ledger = Ledger(counts=False)
    with _failing_if_loop_ends() as is_loop_ending:
        workflow = Workflow(task, exchange, ledger, is_loop_ending)
        with workflow.supervise():
            result = await handler.function(Task(definition, task, exchange, ledger, workflow), *arguments)
    try:
        exchange.check_awaited()
        ledger.check_sent(result, "result")
        reply = check_size("the result of a task", handler.reply.encode(result))
    except (RuntimeError, ValueError) as error:
        raise PermanentError(str(error)) from InvalidValueError(str(error))  # the cause tells the node who refuses
    return b'{"type":"result","id":%d,"reply":%b}' % (exchange.id, reply)


@contextmanager
def _failing_if_loop_ends() -> Iterator[Callable[[], bool]]:
    """Raises CancelledError after the block if all tasks of the event loop were cancelled meanwhile.

    asyncio.run cancels them at its end, and the node does not know of that. If the block swallows the cancellation, its
    partial result must not pass for a success. So an idle task stands by as a witness. Task.cancelling would not do:
    before Python 3.13 it stays set after a TaskGroup has failed.

    The block gets a function that returns whether that has happened.
    """
    never = asyncio.get_running_loop().create_future()
    witness = asyncio.create_task(asyncio.wait_for(never, None))

    def is_loop_ending() -> bool:
        return never.cancelled() or witness.cancelled()

    try:
        yield is_loop_ending
        if is_loop_ending():
            raise asyncio.CancelledError
    finally:
        witness.cancel()


def _decode_task_input(handler: Handler, input: Any) -> tuple[Any, ...]:
    """Refuses an input that the task does not understand before the task has any effect, because no commit follows."""
    ledger = Ledger()
    try:
        arguments = handler.decode_input(input, ledger)
        ledger.check_stored()
    except InvalidValueError as refusal:
        raise ValueError(str(refusal)) from None  # no Refusal, because the next attempt may run in another version
    return arguments


async def run_authorization(definition: Definition, run: Message, exchange: Exchange, cached: State) -> bytes:
    """Returns the message result, or miss. The node sends the state only to a hook that has found none in `cached`."""
    hook = definition.hooks[run["kind"]]
    if run["kind"] == "authorize_open":
        reply = _open_reply(definition, await hook(Applicant(run["session"], run["identity"], claims_of(run))))
    else:
        request: AccessRequest[Any] = AccessRequest(definition, run, exchange, cached)
        try:
            permission = await hook(request)
            exchange.check_awaited()
            reply = _permission_reply(permission)
            if request._fields is not None:
                reply["fields"] = sorted(request._fields)
        except BaseException as raised:
            if not request._lacks_state or not all(
                isinstance(leaf, (Exception, StateNeeded)) for leaf in leaves(raised)
            ):
                raise
        if request._lacks_state:
            return b'{"type":"miss","id":%d}' % exchange.id
    return encode_plain({"type": "result", "id": exchange.id, "reply": reply})


def _permission_reply(permission: object) -> Message:
    if permission and permission not in ("listen", "call", "close"):
        raise TypeError(f'authorize must return "listen", "call", "close" or None, not {permission!r}')
    return {"permission": permission} if permission else {}


def _open_reply(definition: Definition, answer: object) -> Message:
    if not answer:
        return {}
    if answer is not True:
        raise TypeError(f"authorize_open must return a bool, not {answer!r}: the session type has the ttl")
    return {"forever": True} if definition.ttl == "never" else {"ttl_ms": definition.ttl * 1000}
