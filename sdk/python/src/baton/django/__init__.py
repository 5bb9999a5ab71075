"""A session engine for Django 5.1 and later. See docs/guides/web-servers.md.

SESSION_ENGINE = "baton.django"
MIDDLEWARE = ["baton.django.SessionMiddleware", ...]  # in place of Django's own
BATON_LOGINS = {"SITE": "shop"}

BATON_LOGINS also takes these keys:

- "USER": a function that gets the session, and finds a user who is not that of `django.contrib.auth`.
- "CLIENT": a `baton.BackEnd`, which chooses the nodes or a timeout.
- "SERIALIZER": by default SESSION_SERIALIZER applies, which turns {17: 2} into {"17": 2}. "json" raises a TypeError for a
  value that JSON would change. "pickle" keeps all types. A login is then unpickled only if SECRET_KEY or a fallback has
  signed it, and is otherwise empty. The SDK of 0.7 also finds it empty, so upgrade all web servers first.

A request that has not changed its login stores nothing, and one that has loaded a login before a logout cannot bring it back.
"""

from collections.abc import Callable
from datetime import datetime
from typing import Any, NamedTuple

from asgiref.sync import sync_to_async
from django.conf import settings  # type: ignore[import-untyped]
from django.contrib.sessions import middleware  # type: ignore[import-untyped]
from django.contrib.sessions.backends.base import VALID_KEY_CHARS, CreateError, SessionBase  # type: ignore[import-untyped]
from django.utils.crypto import get_random_string  # type: ignore[import-untyped]

from baton import rotated_cookie

from ._contents import Contents, decode, encode, ttl_options
from ._login import Login, LoginEndedError
from ._moves import MoveBackReport, clear_former, import_logins, move_back
from ._serializer import Serializer
from ._settings import load_options
from ._sources import SourceError
from ._table import refuse_queries
from ._watcher import add_watch

__all__ = [
    "ListedLogin",
    "LoginEndedError",
    "MoveBackReport",
    "SessionMiddleware",
    "SessionStore",
    "SourceError",
    "clear_former",
    "end_login",
    "end_logins",
    "import_logins",
    "list_logins",
    "move_back",
    "watch",
]


class SessionStore(SessionBase):  # type: ignore[misc]
    """Keeps a session in Baton. Its methods raise baton.BatonError if the cluster does not serve them."""

    _session_key: str | None

    def __init__(self, session_key: str | None = None) -> None:
        super().__init__(session_key)
        self._login = Login(Serializer(self.serializer()))
        #: The middleware is saving the session, and not the application.
        self._is_responding = False
        #: Another request has ended or taken over the login, and may have given the browser a newer cookie.
        self._is_outdated = False

    def load(self) -> dict[str, Any]:
        loaded = load_options().logins.load(self.session_key) if self.session_key else None
        if loaded is None:
            self._login.forget(has_ended_elsewhere=True)
            self._session_key = None
            return {}
        # A further call leaves the session's data as they are, so it must leave what they are compared with.
        if self._login.cookie != self.session_key or not hasattr(self, "_session_cache"):
            self._login.adopt(self.session_key, loaded.id, Contents(loaded.user, loaded.value, loaded.fields))
            self._login.loaded_ttl = loaded.ttl
        return decode(self._login.serializer, loaded.value, loaded.fields)

    def exists(self, session_key: str | None) -> bool:
        return session_key is not None and load_options().logins.load(session_key) is not None

    def create(self) -> None:
        with self._login.copying():
            self._store(_first_cookie(), self._get_session(no_load=True))
        self.modified = True

    def save(self, must_create: bool = False) -> None:
        data = self._get_session(no_load=must_create)
        if self.session_key is None:
            self.create()
        elif must_create:
            if self.session_key == self._login.cookie:
                raise CreateError
            with self._login.copying():
                self._store(self.session_key, data)
        elif self._knows_login():
            self._store(self.session_key, data)
        elif data:
            raise LoginEndedError
        else:  # a logout by `clear` can be repeated
            self._session_key = None
            self._is_outdated = True

    def delete(self, session_key: str | None = None) -> None:
        if session_key is None or session_key == self.session_key:
            self._login.end(self.session_key)
            self._is_outdated = False  # a logout deletes the browser's cookie
        else:
            load_options().logins.end(session_key)

    def cycle_key(self) -> None:
        data = self._get_session()
        has_user = self._knows_login() and self._login.known.user
        self._store(rotated_cookie(self._login.id) if has_user else _first_cookie(), data)
        self.modified = True

    async def acycle_key(self) -> None:
        await sync_to_async(self.cycle_key)()

    @classmethod
    def clear_expired(cls) -> None:
        """Does nothing, because the cluster removes expired logins."""

    def _knows_login(self) -> bool:
        """Reports whether the session's key is that of a loaded login. After `clear`, Django has skipped the load."""
        cookie = self.session_key
        if cookie and cookie != self._login.cookie:
            self.load()
            self._session_key = cookie
        return bool(self._login.cookie)

    def _store(self, cookie: str, data: dict[str, Any]) -> None:
        next = encode(load_options(), self._login.serializer, data)
        had_user = self._login.known.user != ""
        is_new = cookie != self._login.cookie
        try:
            is_stored = self._login.save(
                cookie, data, next, ttl_options(self, data), is_explicit=not self._is_responding
            )
        except LoginEndedError:
            self._is_outdated = True
            raise
        self._session_key = cookie if is_stored else None
        if is_new or not is_stored:
            self._is_outdated = not is_stored
        if not is_stored and (next.user or not had_user):  # only a logout has data of its own
            self._session_cache: dict[str, Any] = {}


def _first_cookie() -> str:
    return str(get_random_string(32, VALID_KEY_CHARS))


class SessionMiddleware(middleware.SessionMiddleware):  # type: ignore[misc]
    """Replaces Django's middleware. The response to a request whose login has ended leaves the browser's cookie alone."""

    def __init__(self, get_response: Any) -> None:
        super().__init__(get_response)
        if issubclass(self.SessionStore, SessionStore):
            load_options()  # bad settings fail the start, and not each request
            refuse_queries()

    def process_response(self, request: Any, response: Any) -> Any:
        session = getattr(request, "session", None)
        if not isinstance(session, SessionStore):
            return super().process_response(request, response)
        session._is_responding = True
        try:
            response = super().process_response(request, response)
        finally:
            session._is_responding = False
        if session._is_outdated:
            response.cookies.pop(settings.SESSION_COOKIE_NAME, None)
        return response


class ListedLogin(NamedTuple):
    """One login of a user. Its `id` does not reveal the cookie, and stays the same when the cookie is rotated."""

    id: str
    session: dict[str, Any]
    is_current: bool
    #: When the login got its user.
    user_since: datetime
    #: When the login was last saved or prolonged.
    last_used: datetime


def list_logins(user: Any, current: SessionStore | None = None) -> list[ListedLogin]:
    """Returns the logins of a user, without prolonging them. `user` is a model with a `pk`, or what USER returns."""
    current_id = _login_of(current).id
    serializer = SessionStore()._login.serializer
    return [
        ListedLogin(id, decode(serializer, value, fields), id == current_id, user_since, last_used)
        for id, value, fields, user_since, last_used in load_options().logins.list(_name_of(user))
    ]


def end_login(user: Any, id: str) -> bool:
    """Ends the login with an `id` from list_logins if it is a login of the given user, and returns whether it was."""
    return load_options().logins.end_one(_name_of(user), id)


def end_logins(user: Any, *, keep: SessionStore | None = None) -> int:
    """Ends all logins of a user, and returns their number.

    The session `keep` stays, and first gets a new cookie, because a thief may share the present one. If that fails, its
    login ends too, and the error is raised.
    """
    logins, name = load_options().logins, _name_of(user)
    if keep is None or _login_of(keep).known.user != name:
        return logins.end_all(name)
    try:
        keep.cycle_key()
    except Exception:
        logins.end_all(name)
        raise
    return logins.end_all(name, keep._login.id)


def watch(session: SessionStore, on_end: Callable[[], object]) -> Callable[[], None]:
    """Calls `on_end` once, within five seconds after a session's login has ended, or has got another cookie or user.

    Use it to close a WebSocket or an event stream, and call the returned function when that has closed. `on_end` is called
    in a thread of Baton's. If it returns a coroutine, that runs in the event loop that has called `watch`. An outage of the
    cluster does not call `on_end`. Watching does not prolong the login.

    `watch` does not block, so the session must be loaded, as it is once you have looked at the user. Otherwise it raises
    ValueError. If the session has no stored login, there is nothing to watch.
    """
    login = session._login
    if not login.cookie and session.session_key:
        raise ValueError("load the session before you watch it, for example by looking at its user")
    return add_watch(login.cookie, login.known.user, on_end) if login.cookie else lambda: None


def _login_of(session: SessionStore | None) -> Login:
    session = SessionStore() if session is None else session
    session.keys()  # loads the session
    session._knows_login()
    return session._login


def _name_of(user: Any) -> str:
    name = getattr(user, "pk", user)
    return "" if name is None else str(name)
