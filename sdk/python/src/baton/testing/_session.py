"""What a test does with a session."""

import json
import secrets
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Generic, TypeVar, overload

from .._codec import dump_input
from .._collections import Collection
from .._errors import AccessError, BatonError, InvalidRequestError, error_from_body
from .._handlers import Async, Function, handler_of
from .._protocol import Message
from .._session_type import Permission, SessionType
from .._state import to_state
from ._stored import HandlerFailed, Stored, TestPush as TestPush
from ._tasks import run_tasks

S = TypeVar("S")
I = TypeVar("I")
K = TypeVar("K")
R = TypeVar("R")


@contextmanager
def _client_errors() -> Iterator[None]:
    try:
        yield
    except HandlerFailed as failed:
        raise failed.for_client() from None


class _Requests:
    _stored: Stored

    @overload
    async def call(self, handler: Callable[[Any], Async[R]]) -> R: ...
    @overload
    async def call(self, handler: Callable[[Any, I], Async[R]], input: I) -> R: ...
    @overload
    async def call(self, handler: str, input: object = None) -> Any: ...
    async def call(self, handler: Function | str, input: object = None) -> Any:
        """Runs a call or a query. Given a function it returns the reply in its declared type, and given a name as a client gets it."""
        name, handlers = (
            handler if isinstance(handler, str) else handler_of(handler).name,
            self._stored.definition.handlers,
        )
        kind = "call" if name in handlers["call"] else "query"
        if name not in handlers[kind]:
            raise InvalidRequestError("unknown_method", f"no handler {name!r}")
        with _client_errors():
            reply = await self._stored.run(
                kind, name, input=dump_input(input, reveals=True), **self._admit(kind, handlers[kind][name].options)
            )
        return reply if isinstance(handler, str) else handler_of(handler).reply.decode(reply)

    def _admit(self, kind: str, options: Message) -> Message:
        """Returns the fields that describe the caller."""
        return {}


class TestSession(_Requests, Generic[S]):
    """A session in memory. Its time stands still, and its tasks wait, until the test runs them.

    Its own requests are those of a back end. They raise the BatonError that a client would get.
    """

    __test__ = False

    def __init__(
        self, type: SessionType[S], *, id: str | None = None, identity: str = "", state: S | None = None
    ) -> None:
        """`id` begins with the name of the type and a colon. `identity` is the user who has opened the session."""
        if id and not id.startswith(f"{type.name}:"):
            raise ValueError(f"the id must begin with {type.name}:")
        keys = {} if state is None else type._definition.shape.encode(state)
        self._stored = Stored(
            type,
            id or f"{type.name}:test",
            identity,
            {key: json.loads(text) for key, text in keys.items()},
            int(time.time()),
        )
        self._tabs: list[TestTab] = []
        self._stored.on_expel = self._authorize_again

    async def migrate(self, state: Mapping[str, Any], from_version: int) -> None:
        """Replaces the state by the JSON that an older version has stored, and runs the type's `migrate` on it."""
        self._stored.state = dict(state)
        try:
            await self._stored.run("migrate", "migrate", input=from_version)
        except HandlerFailed as failed:
            raise error_from_body({"code": "upgrade_failed", "message": failed.error["message"]}) from None

    @property
    def state(self) -> S:
        """A copy of the committed state."""
        state: S = self._stored.definition.shape.read(to_state(self._stored.state))
        return state

    @property
    def pushes(self) -> list[TestPush]:
        """All pushes and outputs so far, also the private ones. A test may empty the list."""
        return self._stored.pushes

    @property
    def messages(self) -> list[dict[str, Any]]:
        """The messages that the session has sent, each with `to`, `name`, `input` and perhaps `open`. They are not delivered."""
        return self._stored.messages

    @property
    def alarms(self) -> dict[tuple[str, str], float]:
        """The seconds until each alarm, by name and key."""
        return {id: alarm.due - self._stored.now for id, alarm in self._stored.alarms.items()}

    @property
    def tasks(self) -> list[tuple[str, str]]:
        """The names and keys of the tasks that have not ended."""
        return list(self._stored.tasks)

    @property
    def closed(self) -> bool:
        return self._stored.end is not None

    def items(self, collection: Collection[K, R]) -> dict[K, R]:
        """Returns all committed items of a list or a map, in order."""
        return {place: collection._decode(item) for place, item in self._stored.items.all(collection.name).items()}

    async def advance(self, seconds: float) -> None:
        """Lets time pass, and runs each alarm that is due. An alarm that raises is retried without delay, and then goes to `on_failure`.

        Where a node would keep the failure, this method raises it, and its next call runs the alarm once more.
        """
        stored = self._stored
        end = stored.now + seconds
        while due := [(alarm.due, id) for id, alarm in stored.alarms.items() if alarm.due <= end]:
            when, (name, key) = min(due)
            stored.now, alarm = max(stored.now, when), stored.alarms[name, key]
            with _client_errors():
                await stored.run_until_applied("alarm", name, {}, alarm, key=key, input=alarm.input)
        stored.now = end

    async def run_tasks(self) -> None:
        """Runs tasks and their `done` handlers, one after the other, until none is left. Calls may run meanwhile.

        Failed attempts are retried without delay. A `done` handler that raises is treated like an alarm.
        """
        with _client_errors():
            await run_tasks(self._stored)

    def crash(self) -> None:
        """Ends the running attempt of a task, as the loss of the app does. `run_tasks` goes on with the next attempt."""
        for task in self._stored.tasks.values():
            if task.attempt:
                task.attempt.cancel()

    async def receive(self, sender: str, message: dict[str, Any]) -> None:
        """Runs one of the `messages` of the session `sender`."""
        with _client_errors():
            await self._stored.run("call", message["name"], input=message["input"], sender=sender)

    async def expire(self) -> None:
        """Runs `on_expiry`, and ends the session unless that has set an alarm or started a task."""
        stored = self._stored
        before = [*stored.alarms.values(), *stored.tasks.values()]
        await _run_hook(stored, "expiry")
        if all(work in before for work in [*stored.alarms.values(), *stored.tasks.values()]):
            self.crash()
            stored.end, stored.alarms, stored.tasks = stored.end or "session_expired", {}, {}

    async def join(self, identity: str = "", permission: Permission = "call") -> "TestTab":
        """Attaches a tab that has a ticket: of a user, or anonymous. `on_join` runs if it is its member's first."""
        return await self._attach(TestTab(self._stored, self._tabs, identity, permission, claims=None))

    async def login(self, user: str, claims: Mapping[str, Any] | None = None) -> "TestTab":
        """Attaches a tab of a user who has no ticket. Raises AccessError unless `authorize` admits the user."""
        if not user:
            raise ValueError("a login needs the name of a user")
        text = json.dumps(dict(claims or {}))
        return await self._attach(
            TestTab(self._stored, self._tabs, user, await self._authorize(user, text), claims=text)
        )

    async def _authorize(self, user: str, claims: str | None) -> Permission:
        answer = await _run_hook(self._stored, "authorize", identity=user, claims=claims, opener=self._stored.identity)
        if not answer:
            raise AccessError("permission_denied", f"authorize does not admit {user!r}")
        permission: Permission = answer["permission"]
        return permission

    async def _attach(self, tab: "TestTab") -> "TestTab":
        self._tabs.append(tab)
        await tab._update_members()
        return tab

    async def _authorize_again(self, users: list[str], pushes: list[TestPush]) -> None:
        """An expelled tab gets the `pushes` of its expulsion only if it is admitted again."""
        for tab in [tab for tab in self._tabs if tab._claims is not None and tab.identity in users]:
            try:
                tab.permission = await self._authorize(tab.identity, tab._claims)
            except BatonError:
                tab._hidden_pushes += pushes
                await tab.leave()
            else:
                await tab._update_members()


class TestTab(_Requests):
    """A page that has joined a session."""

    __test__ = False

    def __init__(
        self, stored: Stored, tabs: list["TestTab"], identity: str, permission: Permission, claims: str | None
    ) -> None:
        self._stored, self._tabs = stored, tabs
        self._claims = claims  # as JSON, if the tab has come by a login
        self._hidden_pushes = list(stored.pushes)
        self._final_pushes: list[TestPush] | None = None
        self.id, self.identity, self.permission = "~" + secrets.token_hex(12), identity, permission
        #: The id of its member.
        self.member = "~" + identity if identity.startswith("~") else identity or self.id

    @property
    def pushes(self) -> list[TestPush]:
        """The session's pushes for this tab while it was attached."""
        hidden = set(map(id, self._hidden_pushes))
        pushes = self._stored.pushes if self._final_pushes is None else self._final_pushes
        return [push for push in pushes if id(push) not in hidden and push.to in (None, self.id, self.member)]

    async def leave(self) -> None:
        """Detaches the tab, unless it was expelled. `on_leave` runs if it was its member's last."""
        if self in self._tabs:
            self._tabs.remove(self)
            self._final_pushes = list(self._stored.pushes)
            await self._update_members()

    async def _update_members(self) -> None:
        """Runs `on_join` or `on_leave` if this tab has changed the members."""
        before = self._stored.members
        attached = {tab.member for tab in self._tabs if tab.permission != "listen"}
        self._stored.failed_joins &= attached
        self._stored.members = sorted(attached - self._stored.failed_joins)
        if self._stored.members == before:
            return
        try:
            await _run_hook(
                self._stored, "leave" if self.member in before else "join", member=self.member, identity=self.identity
            )
        except BatonError:
            if self.member not in before:
                self._stored.failed_joins.add(self.member)
                self._stored.members = [member for member in self._stored.members if member != self.member]
            raise

    def _admit(self, kind: str, options: Message) -> Message:
        if self not in self._tabs:
            raise AccessError("permission_denied", "the tab has left, or was expelled")
        if options.get("internal") or (kind == "call" and self.permission == "listen"):
            raise AccessError("permission_denied", "the tab may not call this handler")
        return {"identity": self.identity, "member": self.member, "tab": self.id}


async def _run_hook(stored: Stored, kind: str, **fields: Any) -> Any:
    with _client_errors():
        return await stored.run(kind, kind, **fields) if kind in stored.definition.hooks else None
