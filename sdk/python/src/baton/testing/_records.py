"""What the engine has reported of sessions, tabs, streams and followed queries."""

import base64
from dataclasses import dataclass, field
from typing import Any

from .._errors import BatonError, error_from_body
from .._protocol import Message
from .._session_type import Permission


@dataclass(frozen=True)
class TestPush:
    __test__ = False

    topic: str
    value: Any
    #: The id of the member or tab of a private push.
    to: str | None = None


@dataclass
class SessionRecord:
    """A session that is opened again has another record."""

    id: str
    #: The JSON of the state's fields.
    state: Message = field(default_factory=dict)
    alarms: list[Message] = field(default_factory=list)
    tasks: list[Message] = field(default_factory=list)
    failed_work: int = 0
    has_ended: bool = False
    pushes: list[TestPush] = field(default_factory=list)
    #: All pushes, by their seq less one. Unlike `pushes`, no test empties it.
    all_pushes: list[TestPush] = field(default_factory=list)
    messages: list[Message] = field(default_factory=list)


@dataclass
class TabRecord:
    number: int
    #: Is set once the tab has attached.
    session: SessionRecord | None = None
    #: Has the `id` of its member, its `identity` and the id of its `tab`.
    caller: Message = field(default_factory=dict)
    permission: Permission = "listen"
    pushes: list[TestPush] = field(default_factory=list)


@dataclass
class StreamRecord:
    number: int
    received: list[Any] = field(default_factory=list)
    is_closed: bool = False
    error: BatonError | None = None


@dataclass
class FollowedRecord:
    number: int
    replies: list[Any] = field(default_factory=list)
    has_ended: bool = False
    error: BatonError | None = None


class Records:
    def __init__(self) -> None:
        #: The sessions that have not ended, by id.
        self.sessions: dict[str, SessionRecord] = {}
        self._tabs: list[TabRecord] = []
        self._streams: list[StreamRecord] = []
        self._followed: list[FollowedRecord] = []

    def session(self, id: str) -> SessionRecord:
        """Returns the record of a session, and adds it if it is missing."""
        return self.sessions.setdefault(id, SessionRecord(id))

    def add_tab(self) -> TabRecord:
        self._tabs.append(TabRecord(len(self._tabs) + 1))
        return self._tabs[-1]

    def add_stream(self) -> StreamRecord:
        self._streams.append(StreamRecord(len(self._streams) + 1))
        return self._streams[-1]

    def add_followed(self) -> FollowedRecord:
        self._followed.append(FollowedRecord(len(self._followed) + 1))
        return self._followed[-1]

    def apply(self, event: Message) -> None:
        if "tab" in event:
            self._apply_to_tab(self._tabs[event["tab"] - 1], event)
        elif "stream" in event:
            self._apply_to_stream(self._streams[event["stream"] - 1], event)
        elif "followed" in event:
            self._apply_to_followed(self._followed[event["followed"] - 1], event)
        else:
            self._apply_to_session(self.session(event["session"]), event)

    def _apply_to_followed(self, followed: FollowedRecord, event: Message) -> None:
        if event["type"] == "followed_ended":
            followed.has_ended = True
        elif "error" in event:
            followed.error = error_from_body(event["error"])
        else:
            followed.error = None
            followed.replies.append(event["value"])

    def _apply_to_stream(self, stream: StreamRecord, event: Message) -> None:
        if event["type"] == "stream_message":
            stream.received.append(base64.b64decode(event["value"]) if "format" in event else event["value"])
        else:
            stream.is_closed = True
            stream.error = error_from_body(event["error"]) if "error" in event else None

    def _apply_to_tab(self, tab: TabRecord, event: Message) -> None:
        if event["type"] == "received" and tab.session:
            tab.pushes.append(tab.session.all_pushes[event["seq"] - 1])
        elif event["type"] == "tab":
            tab.session = tab.session or self.session(event["session"])
            tab.caller = event["caller"]
            tab.permission = event.get("permission", tab.permission)

    def _apply_to_session(self, session: SessionRecord, event: Message) -> None:
        if event["type"] == "push":
            session.pushes.append(TestPush(event.get("name", ""), event["value"], event.get("to")))
            session.all_pushes.append(session.pushes[-1])
        elif event["type"] == "message":
            session.messages.append({"to": event["to"], "name": event["name"], "input": event["value"]})
        elif event["type"] == "session":
            stored = event["stored"]
            session.state = stored["state"]
            session.alarms = stored["alarms"]
            session.tasks = stored["tasks"]
            session.failed_work = stored["failed_work"]
        elif event["type"] == "ended":
            session.has_ended = True
            session.alarms = []
            session.tasks = []
            session.failed_work = 0
            del self.sessions[session.id]
