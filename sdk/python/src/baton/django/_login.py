"""backend/scsstore/login.go lists the rules of the three stores, and test/logins checks them."""

import time
from contextlib import suppress
from datetime import datetime, timezone
from typing import Any

from django.contrib.sessions.backends.base import UpdateError  # type: ignore[import-untyped]

from baton import BackEnd, BatonError, ConditionFailedError, Contents, UnknownSessionError

EXPIRY_KEY = "._session_expiry"
# How long a sealed session lasts if its renewal does not finish.
_SEAL_SECONDS = 60
_LONG_AGO = datetime.fromtimestamp(0, timezone.utc)
_ENDED = "the login has ended or changed its user during the request, so the changes were not stored"
_NOTHING = Contents({}, "", "never", "never")


def read(client: BackEnd, id: str, *, peek: bool) -> Contents | None:
    """Only `peek` finds a sealed session."""
    try:
        contents = client.session(id).get_all(peek=peek)
    except UnknownSessionError:
        return None
    if contents.user == id and not peek:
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
        #: Set from `cycle_key` until the attempt to store the new id.
        self.is_given_up = False
        #: Another request has ended the user's login, or has changed its user.
        self._is_outlived = False

    def save(self, id: str, next: Contents, *, has_chosen_expiry: bool) -> bool:
        """Stores the request's changes under an id, which may be new.

        If the login has ended, it raises UpdateError, or returns False if the request has lost nothing.
        """
        if self._is_outlived and next.user:
            raise UpdateError(_ENDED)
        self.is_given_up = False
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
        try:
            self._client.session(self.id).update(if_user=self.known.user, deadline=_LONG_AGO)
        except BatonError:  # a full cluster still deletes
            self._is_outlived |= self.known.user != ""
            self._client.session(self.id).destroy()
        self.id, self.known, self.is_given_up = "", _NOTHING, False

    def fork(self) -> None:
        """Leaves the stored login as it is, so that the next save makes a copy."""
        if self.known.user:
            current = read(self._client, self.id, peek=True)
            self._is_outlived |= current is None or current.user != self.known.user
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
        elif (next.ttl, next.deadline) != (self.known.ttl, self.known.deadline) and self._try_prolong(changes | expiry):
            return True
        if not any(changes.values()):  # the cookie is about to be sent again
            return read(self._client, self.id, peek=False) is not None
        if self._is_logout(next):
            return self._log_out(changes)
        if not self._try_update(**changes):
            raise UpdateError(_ENDED)
        return True

    def _log_out(self, changes: dict[str, Any]) -> bool:
        with suppress(BatonError):
            if self._try_update(**changes):
                return True
        self._is_outlived = True
        self._end_unless_user_is("")
        return False

    def _end_unless_user_is(self, user: str) -> None:
        """Follows an update that has failed, because the user has changed or the cluster is full."""
        current = read(self._client, self.id, peek=True)
        if current and current.user != user:
            self._client.session(self.id).destroy()

    def _try_prolong(self, update: dict[str, Any]) -> bool:
        """Each save moves the deadline, unless another request has chosen an expiry meanwhile."""
        if self.known.version and self._try_update(**update, if_version=self.known.version):
            return True
        current = read(self._client, self.id, peek=True)
        if current is None or current.keys.get(EXPIRY_KEY) != self.known.keys.get(EXPIRY_KEY):
            return False
        return self._try_update(**update, if_version=current.version)

    def _renew(self, id: str, next: Contents) -> None:
        """Moves the login to a new id.

        It creates the new session before it ends the old one, so a list of the user's logins always has one of them. Nobody
        learns the new id unless this request is the one that ends the old session.
        """
        if self._is_logout(next):
            self.end()
            return self._create(id, next)
        try:
            self._move(id, next)
        except (ConditionFailedError, UnknownSessionError):
            self._end_unless_user_is(self.id)  # a sealed session is left to its renewal
            if self.known.user == "":  # a guest goes on, because she may have sent her password twice
                return
            self._client.session(id).destroy()
            raise UpdateError(_ENDED) from None

    def _move(self, id: str, next: Contents) -> None:
        """Creates the new session, and ends the old one.

        If other requests have changed the old session, it seals that session, and copies their changes. A sealed session has
        its own id for its user, so no request can load or change it.
        """
        old, changes = self._client.session(self.id), self._changes_to(next)
        self._create(id, next)
        if "clear" in changes or not next.user:
            old.update(if_user=self.known.user, deadline=_LONG_AGO)
        elif not self._try_update(if_version=self.known.version, deadline=_LONG_AGO):
            old.update(if_user=self.known.user, user=self.id, ttl=_SEAL_SECONDS)
            kept = {key: value for key, value in old.get_all(peek=True).keys.items() if key not in changes["delete"]}
            self._client.session(id).update(kept | changes["set"], clear=True)
            old.update(deadline=_LONG_AGO)
