"""A session as its node keeps it."""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

from .._errors import BatonError, error_from_body
from .._protocol import Message
from .._session_type import SessionType
from ._app import LocalApp
from ._items import Items, output_list

# How often a node runs a failing alarm or `done` handler.
_RUNS_MAX = 6
# How much a node stores of the message of such a failure.
_FAILURE_BYTES_MAX = 256
# The codes of a handler that are not the application's own.
_NODE_CODES = ("handler_error", "bad_payload")


def new_key() -> str:
    return secrets.token_hex(16)


@dataclass(frozen=True)
class TestPush:
    __test__ = False

    topic: str
    value: Any
    #: The id of the member or tab of a private push.
    to: str | None = None


@dataclass
class Alarm:
    due: float
    every: float
    input: Any
    request: str = field(default_factory=new_key)
    #: The error with which its failure is kept.
    kept: Message | None = None


@dataclass
class StoredTask:
    name: str
    key: str
    input: Any
    request: str = field(default_factory=new_key)
    attempts: int = 0
    failures: int = 0
    emitted: int = 0
    #: The values that were emitted up to the checkpoint.
    outputs: int = 0
    checkpoint: Any = None
    #: The running attempt.
    attempt: asyncio.Task[Message] | None = None
    #: The result or error, until `done` has taken it.
    ended: Message | None = None
    #: The error with which the failure of `done` is kept.
    kept: Message | None = None


def is_permanent(error: Message) -> bool:
    """Returns whether a node does not retry after an error."""
    return bool(error.get("permanent")) or error["code"] == "bad_payload"


class HandlerFailed(Exception):
    def __init__(self, error: Message) -> None:
        self.error = error

    def for_hook(self) -> Message:
        """The stored message begins with the application's code, if it has one."""
        code = self.error["code"]
        room = _FAILURE_BYTES_MAX - (0 if code in _NODE_CODES else len(f"{code}: "))
        return {"code": code, "message": self.error["message"].encode()[:room].decode(errors="ignore")}

    def for_client(self) -> BatonError:
        code = self.error["code"]
        return error_from_body(
            self.error if code in _NODE_CODES else {**self.error, "code": "application_error", "app_code": code}
        )


class Stored:
    """Runs one handler at a time, and commits its effects."""

    def __init__(self, type: SessionType[Any], id: str, identity: str, state: Message, now: float) -> None:
        self.id, self.identity, self.state = id, identity, state
        self.app, self.definition = LocalApp(type), type._definition
        #: The Unix time, which only `advance` changes.
        self.now = now
        #: The code with which requests fail, once the session has ended.
        self.end: str | None = None
        self.items = Items()
        self.alarms: dict[tuple[str, str], Alarm] = {}
        self.tasks: dict[tuple[str, str], StoredTask] = {}
        self.members: list[str] = []
        #: The attached members whose `on_join` has failed. They are not in `members`.
        self.failed_joins: set[str] = set()
        self.pushes: list[TestPush] = []
        self.messages: list[Message] = []
        #: Is awaited after a commit that expels users, with their identities and the pushes of that commit.
        self.on_expel: Callable[[list[str], list[TestPush]], Awaitable[None]] | None = None
        self.turn = asyncio.Lock()

    async def run(self, kind: str, name: str, *, replaces: Alarm | StoredTask | None = None, **fields: Any) -> Any:
        """Returns the reply. The alarm or task `replaces` ends with the commit. Raises HandlerFailed, or the node's BatonError."""
        async with self.turn:
            if self.end:
                raise error_from_body({"code": self.end, "message": "the session has ended"})
            items, tasks = Items(self.items), {id: task for id, task in self.tasks.items() if task is not replaces}

            async def serve_read(read: Message) -> Message:
                items.apply(read.get("edits", []))
                return {"type": "page", **items.read(read["select"])}

            progress = [
                {
                    "name": t.name,
                    "key": t.key,
                    "attempts": t.attempts,
                    "outputs": t.outputs,
                    "checkpoint": t.checkpoint if kind == "query" else None,
                }
                for t in tasks.values()
            ]
            result = await self.app.execute(
                {
                    "type": "run",
                    "kind": kind,
                    "session": self.id,
                    "name": name,
                    "version": "",
                    "state": self.state,
                    "identity": self.identity,
                    "epoch": "1",
                    "request": new_key(),
                    "tasks": progress,
                    "lists": items.lists,
                    "members": self.members,
                    **fields,
                },
                serve_read,
            )
            if "error" in result:
                raise HandlerFailed(result["error"])
            items.apply(result.get("edits", []))
            _change_tasks(tasks, result.get("tasks", []))
            earlier_pushes = len(self.pushes)
            self._commit(result, items, tasks, replaces)
        if result.get("expel") and self.on_expel and not self.end:
            await self.on_expel(result["expel"], self.pushes[earlier_pushes:])
        return result.get("reply")

    async def run_until_applied(
        self, kind: str, name: str, failure: Message, replaces: Alarm | StoredTask, **fields: Any
    ) -> None:
        """Runs an alarm or a `done` handler with its retries, and then the failure hook, which also gets the fields in `failure`.

        If the failure is kept already, the handler runs once, as in an operator's retry.
        """
        for _ in range(1 if replaces.kept else _RUNS_MAX):
            try:
                await self.run(kind, name, replaces=replaces, request=f"{kind}-{replaces.request}", **fields)
                return
            except HandlerFailed as raised:
                failed = raised
            except BatonError as refusal:
                failed = HandlerFailed({"code": refusal.code, "message": refusal.message})
            if is_permanent(failed.error):
                break
        replaces.kept = replaces.kept or failed.for_hook()
        if "failure" not in self.definition.hooks:
            raise failed
        await self.run(
            "failure",
            name,
            replaces=replaces,
            request=f"failure-{replaces.request}",
            **{**fields, **failure, "error": replaces.kept},
        )

    def _commit(
        self,
        result: Message,
        items: Items,
        tasks: dict[tuple[str, str], StoredTask],
        replaces: Alarm | StoredTask | None,
    ) -> None:
        self.state = {
            key: value
            for key, value in {**self.state, **result.get("put", {})}.items()
            if key not in result.get("delete", ())
        }
        self.items = items
        self.pushes += [TestPush(**push) for push in result.get("pushes", ())]
        self.messages += result.get("messages", ())
        self._change_alarms(result.get("alarms", []), replaces)
        if result.get("close"):
            self.end, self.alarms, tasks = "session_closed", {}, {}
        for id, task in self.tasks.items():
            if tasks.get(id) is not task:
                items.apply([{"op": "clear", "list": output_list(*id)}])
                if task.attempt:
                    task.attempt.cancel()
        self.tasks = tasks

    def _change_alarms(self, changes: list[Message], ran: object) -> None:
        for id, alarm in list(self.alarms.items()):
            if alarm is ran and alarm.every:
                self.alarms[id] = Alarm(alarm.due + alarm.every, alarm.every, alarm.input)
            elif alarm is ran:
                del self.alarms[id]
        for change in changes:
            id = change["name"], change.get("key", "")
            if change.get("cancel"):
                self.alarms.pop(id, None)
            else:
                due = change["at_ms"] / 1000 if "at_ms" in change else self.now + change["after_ms"] / 1000
                self.alarms[id] = Alarm(due, change.get("every_ms", 0) / 1000, change.get("input"))


def _change_tasks(tasks: dict[tuple[str, str], StoredTask], changes: list[Message]) -> None:
    for change in changes:
        id = change["name"], change["key"]
        if change.get("cancel"):
            tasks.pop(id, None)
        elif id in tasks:
            raise BatonError("task_running", f"the task {id[0]!r} with the key {id[1]!r} is running")
        else:
            tasks[id] = StoredTask(*id, change.get("input"))
