"""The attempts of tasks."""

import asyncio
import functools

from .._errors import BatonError
from .._protocol import Message
from ._items import output_list
from ._stored import HandlerFailed, Stored, StoredTask, TestPush, is_permanent


async def run_tasks(stored: Stored) -> None:
    while task := next((task for task in stored.tasks.values() if not task.attempt), None):
        if task.ended is None:
            await _run_attempt(stored, task)
        else:
            await stored.run_until_applied(
                "task_result",
                task.name,
                {"input": task.input, "task": task.ended},
                task,
                key=task.key,
                input=task.ended.get("result"),
                error=task.ended.get("error"),
            )


async def _run_attempt(stored: Stored, task: StoredTask) -> None:
    task.attempts += 1
    if task.attempts > 1:
        task.emitted = task.outputs
        await _output(stored, task, {"discard": True})
    work = {
        "type": "task",
        "session": stored.id,
        "name": task.name,
        "key": task.key,
        "input": task.input,
        "attempt": task.attempts,
        "request": task.request,
        "identity": stored.identity,
        "checkpoint": task.checkpoint,
    }
    task.attempt = attempt = asyncio.create_task(stored.app.execute(work, functools.partial(_respond, stored, task)))
    options = stored.definition.find("task", task.name).options
    try:
        # The timeout is in real time, because the clock of the test does not run within an attempt.
        _, timed_out = await asyncio.wait([attempt], timeout=options.get("timeout_ms", 600_000) / 1000)
    finally:
        attempt.cancel()
        task.attempt = None
    if attempt.cancelled():  # by a handler or a crash
        return
    error = (
        {"code": "task_lost", "message": "the attempt has timed out"} if timed_out else attempt.result().get("error")
    )
    if error:
        task.failures += 1
        if is_permanent(error) or task.failures >= options.get("attempts", 5):
            task.ended = {"error": error}
    else:
        task.ended = {"result": attempt.result().get("reply")}


async def _respond(stored: Stored, task: StoredTask, message: Message) -> Message:
    if message["type"] == "read":
        return {
            "type": "page",
            **({"state": stored.state} if "state" in message["select"] else stored.items.read(message["select"])),
        }
    if message["type"] == "call":
        return {"type": "reply", **await _call(stored, message["name"], message["value"])}
    if message["type"] == "checkpoint":
        task.checkpoint, task.outputs = message["value"], task.emitted
    else:
        await _output(stored, task, {"value": message["value"]})
        task.emitted += 1
    return {"type": "ack"}


async def _call(stored: Stored, name: str, input: object) -> Message:
    kind = next((kind for kind in ("call", "query") if name in stored.definition.handlers[kind]), None)
    if not kind:
        return {"error": {"code": "unknown_method", "message": f"no handler {name!r}"}}
    try:
        return {"reply": await stored.run(kind, name, input=input)}
    except HandlerFailed as failed:
        return {"error": failed.error}
    except BatonError as refusal:
        return {"error": {"code": refusal.code, "message": refusal.message}}


async def _output(stored: Stored, task: StoredTask, fields: Message) -> None:
    async with stored.turn:
        value = {**({"key": task.key} if task.key else {}), "attempt": task.attempts, "index": task.emitted, **fields}
        stored.pushes.append(TestPush(task.name, value))
        outputs = output_list(task.name, task.key)
        if "value" in value or stored.items.all(outputs):
            stored.items.apply([{"op": "append", "list": outputs, "value": value}])
