"""The stores for scs and express-session follow the same rules as this file. test/logins checks all three."""

import time
from dataclasses import replace
from datetime import datetime, timezone
from typing import Any

from django.contrib.sessions.backends.base import UpdateError  # type: ignore[import-untyped]

from baton import BackEnd, BatonError, ConditionFailedError, Contents, UnknownSessionError

# How often a login is copied to its new id at most, while other requests go on changing it.
_RENEWALS_MAX = 8
_LONG_AGO = datetime.fromtimestamp(0, timezone.utc)
_ENDED = "the login has ended or changed its user during the request, so the changes were not stored"
_NOTHING = Contents({}, "", "never", "never")


def read(client: BackEnd, id: str, *, peek: bool) -> Contents | None:
    try:
        contents = client.session(id).get_all(peek=peek)
    except UnknownSessionError:
        return None
    # Just after an outage, the cluster's clock is behind.
    return None if contents.deadline != "never" and contents.deadline.timestamp() <= time.time() else contents


class Login:
    """What one request knows of its login."""

    def __init__(self, client: BackEnd, id: str = "", known: Contents = _NOTHING) -> None:
        self._client = client
        #: The session as the request has loaded or stored it. The id is empty if there is none.
        self.id = id
        self.known = known

    def save(self, id: str, next: Contents, *, has_chosen_expiry: bool) -> bool:
        """Stores the request's changes under an id, which may be new.

        If the login has ended, it raises UpdateError, or returns False if the request has lost nothing.
        """
        if not self.id:
            self._create(id, next)
        elif id != self.id:
            self._renew(id, next)
        elif not self._change(next, has_chosen_expiry):
            return False
        self.id, self.known = id, next
        return True

    def end(self) -> None:
        """Ends the login. If another request has done so first, this one cannot store a user afterwards."""
        if self._client.session(self.id).destroy():
            self.id, self.known = "", _NOTHING

    def _create(self, id: str, c: Contents) -> None:
        self._client.session(id).update(c.keys, clear=True, user=c.user, ttl=c.ttl, deadline=c.deadline, open=True)

    def _changes_to(self, next: Contents) -> dict[str, Any]:
        """Returns the update that turns the known keys into those of `next`. A new user replaces all fields."""
        if next.user != self.known.user:
            return {"set": next.keys, "clear": True, "user": next.user}
        changed = {key: value for key, value in next.keys.items() if value != self.known.keys.get(key)}
        return {"set": changed, "delete": self.known.keys.keys() - next.keys.keys()}

    def _is_logout(self, next: Contents) -> bool:
        return self.known.user != "" and next.user == ""

    def _try_update(self, **update: Any) -> bool:
        try:
            self._client.session(self.id).update(if_user=self.known.user, **update)
        except (ConditionFailedError, UnknownSessionError):
            return False
        return True

    def _change(self, next: Contents, has_chosen_expiry: bool) -> bool:
        changes = self._changes_to(next)
        expiry = {"ttl": next.ttl, "deadline": next.deadline}
        if has_chosen_expiry or "clear" in changes:
            changes |= expiry
        elif (next.ttl, next.deadline) != (self.known.ttl, self.known.deadline):
            # Each save moves the deadline. If another request has saved meanwhile, it may have chosen a later one.
            version = self.known.version or self._read_version_if_unchanged()
            if self._try_update(**changes, **expiry, if_version=version):
                return True
        if not any(changes.values()):  # the cookie is about to be sent again
            return read(self._client, self.id, peek=False) is not None
        if self._is_logout(next):
            return self._log_out(changes)
        if not self._try_update(**changes):
            raise UpdateError(_ENDED)
        return True

    def _log_out(self, changes: dict[str, Any]) -> bool:
        try:
            return self._try_update(**changes)
        except BatonError:  # a full cluster stores no fields, but still deletes
            self._client.session(self.id).destroy()
            return False

    def _read_version_if_unchanged(self) -> str:
        """Returns the version of what this request has stored, or "" if the session has other keys by now."""
        current = read(self._client, self.id, peek=True)
        return current.version if current and current.keys == self.known.keys else ""

    def _renew(self, id: str, next: Contents) -> None:
        """Moves the login to a new id.

        It creates the new session before it ends the old one, so a list of the user's logins always has one of them. Nobody
        learns the new id unless this request is the one that ends the old session.
        """
        if self._is_logout(next):
            self.end()
            return self._create(id, next)
        changes, version = self._changes_to(next), self.known.version
        failure = "the key was not renewed, because other requests keep changing the login"
        for _ in range(_RENEWALS_MAX):
            self._create(id, next)
            if self._try_update(if_version=version, deadline=_LONG_AGO):
                return
            current = read(self._client, self.id, peek=True)
            if current is None or current.user != self.known.user:
                if self.known.user == "":  # no login returns: the user may have sent her password twice
                    return
                failure = _ENDED
                break
            if "clear" not in changes:
                kept = {key: value for key, value in current.keys.items() if key not in changes["delete"]}
                next = replace(next, keys=kept | changes["set"])
            version = current.version
        self._client.session(id).destroy()
        raise UpdateError(failure)
