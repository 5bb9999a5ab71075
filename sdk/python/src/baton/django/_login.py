"""What one request knows of its login."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from django.contrib.sessions.backends.base import CreateError, UpdateError  # type: ignore[import-untyped]
from django.contrib.sessions.exceptions import SessionInterrupted  # type: ignore[import-untyped]

from baton import Logins

from ._contents import Changes, Contents, find_changes
from ._serializer import Serializer
from ._settings import load_options

_NOTHING = Contents("", b"", {})


class LoginEndedError(UpdateError, SessionInterrupted):  # type: ignore[misc]
    """A request's changes or its logout were not stored, because another request has ended or changed the login first."""

    def __init__(
        self, message: str = "the login has ended, or has got a new cookie or user, during the request"
    ) -> None:
        super().__init__(message)


class Login:
    def __init__(self, serializer: Serializer) -> None:
        self.serializer = serializer
        #: What the request has loaded or last stored. The cookie is empty if there is nothing.
        self.cookie, self.id, self.known = "", "", _NOTHING
        #: The idle timeout that the request has loaded, in seconds.
        self.loaded_ttl = 0.0
        #: Another request has ended the user's login. This request can then store no user.
        self._is_outlived = False
        #: The cookie and the user with which a logout is sent. They outlast `forget`, so that the node decides about it.
        self._logout: tuple[str, str] | None = None

    @property
    def _logins(self) -> Logins:
        """Is no attribute, so that a session can be copied and pickled."""
        return load_options().logins

    def adopt(self, cookie: str, id: str, known: Contents) -> None:
        self.cookie, self.id, self.known = cookie, id, known
        self._logout = cookie, known.user

    def forget(self, *, has_ended_elsewhere: bool) -> None:
        self._is_outlived |= has_ended_elsewhere and self.known.user != ""
        self.cookie, self.id, self.known = "", "", _NOTHING

    @contextmanager
    def copying(self) -> Iterator[None]:
        """Leaves the stored login as it is, so that a save in the block makes a copy.

        A copy must not outlive a logout of the original, so that is checked once the copy exists.
        """
        cookie, user = self.cookie, self.known.user
        self.forget(has_ended_elsewhere=False)
        self._logout = None
        yield
        if not user or ((original := self._logins.load(cookie)) and original.user == user):
            return
        self._is_outlived = True
        if self.known.user:
            self.end(None)
            raise LoginEndedError

    def save(
        self, cookie: str, data: dict[str, Any], next: Contents, ttl_options: dict[str, Any], *, is_explicit: bool
    ) -> bool:
        """Stores a login under a cookie, which may be new. Unless the save is explicit, it stores only what has changed.

        `next` is the encoding of `data`. If the login has ended, it raises LoginEndedError, or returns False if the request
        has lost nothing.
        """
        if self._is_outlived and next.user:
            raise LoginEndedError
        replaces_all = cookie != self.cookie or next.user != self.known.user
        changes = (
            Changes(True, True, {**next.fields})
            if replaces_all
            else find_changes(self.serializer, self.known, next, data)
        )
        if not (changes.exist or is_explicit):
            if self._logins.prolong(cookie, loaded_ttl=self.loaded_ttl, ttl=ttl_options.get("ttl", 0)):
                return True
            self.forget(has_ended_elsewhere=True)
            return False

        has_value = changes.has_value or is_explicit
        outcome, id = self._logins.save(
            cookie=self.cookie,
            loaded_user=self.known.user,
            new_cookie="" if cookie == self.cookie else cookie,
            user=next.user,
            value=next.value if has_value else None,
            fields=changes.fields,
            **(ttl_options if has_value else {"exact_ttl": ttl_options["exact_ttl"]}),
        )
        if outcome == "done":
            self.adopt(cookie, id or self.id, next)
            return True
        if not self.cookie:
            raise CreateError
        is_repeated_logout = outcome == "ended" and self.known.user and not next.user
        if changes.exist and not is_repeated_logout:
            raise LoginEndedError
        self.forget(has_ended_elsewhere=True)
        return False

    def end(self, cookie: str | None) -> None:
        """Logs out. `cookie` is the session's key, for a request that has loaded nothing."""
        if not (logout := self._logout or (cookie and (cookie, ""))):
            return
        outcome = self._logins.end(*logout)
        if outcome == "refused":
            raise LoginEndedError
        self.forget(has_ended_elsewhere=outcome == "ended")
        self._logout = None
