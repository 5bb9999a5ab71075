"""A session engine for Django 5.1 and later. See docs/guides/web-servers.md.

SESSION_ENGINE = "baton.django"
MIDDLEWARE = ["baton.django.SessionMiddleware", ...]  # in place of Django's own
BATON_LOGINS = {"SECRET": os.environ["LOGIN_SECRET"]}

A request stores only the top-level fields that it has changed, so parallel requests keep each other's changes. A request
that has loaded a login before a logout cannot bring that login back.
"""

import math
from asyncio import CancelledError
from datetime import datetime, timezone
from typing import Any, NamedTuple

from asgiref.sync import sync_to_async
from django.conf import settings  # type: ignore[import-untyped]
from django.contrib.sessions import middleware  # type: ignore[import-untyped]
from django.contrib.sessions.backends.base import VALID_KEY_CHARS, CreateError, SessionBase, UpdateError  # type: ignore[import-untyped]
from django.utils.crypto import get_random_string  # type: ignore[import-untyped]

from baton import Contents

from ._login import EXPIRY_KEY, Login, read
from ._settings import load_options

__all__ = ["ListedLogin", "SessionMiddleware", "SessionStore", "end_login", "end_logins", "list_logins"]

# How often end_logins lists the logins at most. It repeats that because a login may get a new id meanwhile.
_END_ROUNDS_MAX = 20
_EXPIRY = "_session_expiry"
# A hundred years.
_TTL_MAX = 3_155_760_000


class SessionStore(SessionBase):  # type: ignore[misc]
    """Keeps a session in Baton. Its methods raise baton.BatonError if the cluster does not serve them."""

    _session_key: str | None

    def __init__(self, session_key: str | None = None) -> None:
        super().__init__(session_key)
        self._options = load_options()
        self._login = Login(self._options.client)
        #: The middleware has yet to save the session.
        self._is_handling = False
        #: Another request has ended the login, and may have given the browser a newer cookie.
        self._is_outdated = False

    def load(self) -> dict[str, Any]:
        id = self._options.id_of(self.session_key or "")
        contents = read(self._options.client, id, peek=False) if self.session_key else None
        if contents is None:
            self._session_key = None
            return {}
        self._login = Login(self._options.client, id, contents)
        return self._decode_fields(contents)

    def exists(self, session_key: str | None) -> bool:
        id = self._login.id if session_key == self.session_key else ""  # the new key of cycle_key may not be stored yet
        return read(self._options.client, id or self._options.id_of(session_key or ""), peek=True) is not None

    def create(self) -> None:
        if not self._login.is_given_up:
            self._login.fork()
        self._choose_key()
        self._store(self._get_session(no_load=True))

    def save(self, must_create: bool = False) -> None:
        data = self._get_session(no_load=must_create)
        if self.session_key is None:
            self._choose_key()
        elif must_create:
            if self.exists(self.session_key):
                raise CreateError
        elif not self._knows_stored_login():
            if data:
                raise UpdateError("the login has ended")
            self._choose_key()  # a logout by `clear` can be repeated
        self._store(data)

    def delete(self, session_key: str | None = None) -> None:
        is_own = session_key in (None, self.session_key)
        if is_own and self._login.id:
            self._login.end()
        elif key := session_key or self.session_key:
            self._options.client.session(self._options.id_of(key)).destroy()
        self._is_outdated &= not is_own

    def cycle_key(self) -> None:
        """In a request, the former session ends when the new one is saved, so that a logout in between still reaches it."""
        data = self._get_session()
        self._login.is_given_up = self._knows_stored_login()
        self._choose_key()
        if not (self._login.is_given_up and self._is_handling):
            self._store(data)

    async def acycle_key(self) -> None:
        await sync_to_async(self.cycle_key)()

    @classmethod
    def clear_expired(cls) -> None:
        """Does nothing, because the cluster removes expired sessions."""

    def _knows_stored_login(self) -> bool:
        if self.session_key and not self._login.id:  # `clear` skips the load
            self.load()
        return bool(self._login.id)

    def _choose_key(self) -> None:
        self._session_key = get_random_string(32, VALID_KEY_CHARS)
        self.modified = True

    def _store(self, data: dict[str, Any]) -> None:
        keys, user = self._encode_fields(data), _name_of(self._options.user(data))
        expiry = data.get(_EXPIRY)
        age = self.get_expiry_age(expiry=expiry)
        if settings.SESSION_SAVE_EVERY_REQUEST and age > 0 and not isinstance(expiry, (str, datetime)):
            next = Contents(keys, user, min(math.ceil(age), _TTL_MAX), "never")
        else:
            deadline = self.get_expiry_date(expiry=expiry).astimezone(timezone.utc)
            next = Contents(keys, user, "never", deadline.replace(microsecond=deadline.microsecond // 1000 * 1000))
        has_chosen_expiry = keys.get(EXPIRY_KEY) != self._login.known.keys.get(EXPIRY_KEY)
        self._is_outdated = not self._login.save(
            self._options.id_of(self.session_key), next, has_chosen_expiry=has_chosen_expiry
        )

    def _encode_fields(self, data: dict[str, Any]) -> dict[str, str]:
        """Each field is one key, which holds what the serializer makes of a session with only that field."""
        serializer = self.serializer()
        stored = serializer.loads(serializer.dumps(data))  # JSON turns other names into strings
        return {_key_of(name): serializer.dumps({name: value}).decode("latin-1") for name, value in stored.items()}

    def _decode_fields(self, contents: Contents) -> dict[str, Any]:
        data: dict[str, Any] = {}
        try:
            for text in contents.keys.values():
                data |= self.serializer().loads(text.encode("latin-1"))
        except Exception:  # as in Django's own stores, after a change of the serializer
            return {}
        return data


class SessionMiddleware(middleware.SessionMiddleware):  # type: ignore[misc]
    """Replaces Django's middleware. The response to a request whose login has ended leaves the browser's cookie alone."""

    def process_request(self, request: Any) -> None:
        super().process_request(request)
        request.session._is_handling = True

    def process_response(self, request: Any, response: Any) -> Any:
        try:
            response = super().process_response(request, response)
        finally:
            _finish(request)
        if getattr(request.session, "_is_outdated", False):
            response.cookies.pop(settings.SESSION_COOKIE_NAME, None)
        return response

    async def __acall__(self, request: Any) -> Any:
        try:
            return await super().__acall__(request)
        except CancelledError:  # the client has disconnected
            await sync_to_async(_finish)(request)
            raise


def _finish(request: Any) -> None:
    """Ends the key that `cycle_key` has given up, if no save has followed."""
    if isinstance(session := getattr(request, "session", None), SessionStore):
        session._is_handling = False
        if session._login.is_given_up:
            session._login.end()


class ListedLogin(NamedTuple):
    """One login of a user. Its `id` does not reveal the cookie."""

    id: str
    session: dict[str, Any]
    is_current: bool


def list_logins(user: Any, current: SessionStore | None = None) -> list[ListedLogin]:
    """Returns the logins of a user, without prolonging them. `user` is a model with a `pk`, or what USER returns."""
    logins = []
    for id in _list_ids(user):
        contents = read(load_options().client, id, peek=True)
        if contents and contents.user == _name_of(user):
            logins.append(ListedLogin(id, SessionStore()._decode_fields(contents), id == _stored_id(current)))
    return logins


def end_login(user: Any, id: str) -> None:
    """Ends the login with an `id` from list_logins. It does nothing unless that is a login of the given user."""
    if id in _list_ids(user):
        load_options().client.session(id).destroy()


def end_logins(user: Any, *, keep: SessionStore | None = None) -> None:
    """Ends all logins of a user, apart from the session `keep`."""
    for _ in range(_END_ROUNDS_MAX):
        if not (ids := [id for id in _list_ids(user) if id != _stored_id(keep)]):
            return
        for id in ids:
            load_options().client.session(id).destroy()
    raise RuntimeError("the user keeps logging in: lock the account, and try again")


def _list_ids(user: Any) -> list[str]:
    options = load_options()
    length = len(options.id_of(""))  # other ids are of a site with a longer prefix
    return [id for id in options.client.list(options.prefix, identity=_name_of(user)) if len(id) == length]


def _stored_id(session: SessionStore | None) -> str:
    return "" if session is None else session._login.id or session._options.id_of(session.session_key or "")


def _name_of(user: Any) -> str:
    name = getattr(user, "pk", user)
    return "" if name is None else str(name)


def _key_of(name: Any) -> str:
    """The dot lets a field have a name that no key may have."""
    return f".{name}" if isinstance(name, str) else repr(name)
