"""The node's operations on the logins of a web server, without I/O (see _cluster). baton.django is built on them."""

import hashlib
import json
import math
import re
import secrets
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime, timezone
from itertools import islice
from typing import Any, Literal, NamedTuple

from ._cluster import Cluster, Operation
from ._codes import NO_ROOM
from ._errors import BatonError, InvalidValueError
from ._outage import Outage
from ._records import Response, asks_for_patience

#: "ended" means that the login had ended already.
LoginOutcome = Literal["done", "refused", "ended"]

_SITE = re.compile("[a-z0-9][a-z0-9._-]{0,62}")
_COOKIE_ALPHABET = "abcdefghijklmnopqrstuvwxyz234567"
_COOKIE_RANDOM_LENGTH = 21
_WRITES = ("save", "end", "end-one", "end-all")
# A request of an import has at most so many logins, and more bytes only if it has one login.
_IMPORTED_LOGINS_MAX = 256
_IMPORTED_BYTES_MAX = 256 << 10
_IMPORT_TAG_BYTES = 16

#: The most logins in one call of `check`.
CHECKED_LOGINS_MAX = 1000


class LoadedLogin(NamedTuple):
    """A login, in the encodings that its store has chosen."""

    #: Stays the same when a user's cookie is rotated, and is no secret.
    id: str
    #: Is "" for an anonymous login.
    user: str
    #: The login's data as the store has encoded it, apart from `fields`.
    value: bytes
    #: The independent fields: values that are stored one by one, so that parallel requests keep each other's changes.
    fields: dict[str, bytes]
    #: The idle timeout in seconds, or 0.
    ttl: float
    #: When the login ends even if it is in use.
    deadline: datetime | None
    #: For so many seconds after the call of `load`, `prolong` would write nothing.
    prolong_in: float


class UsersLogin(NamedTuple):
    """A login in the list of its user."""

    id: str
    value: bytes
    fields: dict[str, bytes]
    #: When the login got its user.
    user_since: datetime
    #: When the login was last saved or prolonged.
    last_used: datetime


class SavedLogin(NamedTuple):
    """The result of a save. It has an `id` if the outcome is "done"."""

    outcome: LoginOutcome
    id: str


class ImportedLogin(NamedTuple):
    """A live login of a site's former store. All fields but `ttl_left` are as in a save."""

    cookie: str
    user: str
    value: bytes
    fields: Mapping[str, bytes]
    ttl: float = 0
    #: What remains of the idle timeout in seconds, or 0 for all of it.
    ttl_left: float = 0
    deadline: datetime | None = None


class MatchedLogin(NamedTuple):
    """A login that lives on under the cookie that a former store has."""

    user: str
    value: bytes
    fields: dict[str, bytes]
    #: For so many seconds the login lasts without a use. It is never 0.
    left: float


class Matches(NamedTuple):
    """The result of `match`."""

    #: The cluster's id.
    cluster: str
    #: When the site's last import began, or when it was reset.
    imported: datetime
    #: The number of all logins of the site that have a user.
    users: int
    #: Has an element for each cookie, which is None if the cookie is dead.
    logins: list[MatchedLogin | None]


def rotated_cookie(id: str) -> str:
    """Returns a new random cookie for the login `id`. Pass it as `new_cookie` to rotate the cookie of a user's login."""
    return f"{id}.{''.join(secrets.choice(_COOKIE_ALPHABET) for _ in range(_COOKIE_RANDOM_LENGTH))}"


class LoginOperations:
    """The methods that Logins and AsyncLogins share."""

    def __init__(self, cluster: Cluster, site: str) -> None:
        if not isinstance(site, str) or not _SITE.fullmatch(site):
            raise InvalidValueError('a site has a name such as "shop": 1 to 63 of a-z, 0-9 and, after the first, . _ -')
        self.cluster = cluster
        self._path = f"/v1/logins/{site}/"
        self._outage = Outage(cluster.time_limit(None))

    def load(self, cookie: str, *, timeout: float | None = None) -> Operation[LoadedLogin | None]:
        """Returns the login of a cookie, or None if the cookie is not valid. It does not prolong the login."""
        reply = yield from self._send("load", {"cookie": cookie}, timeout)
        deadline_ms = reply.get("deadline_ms", 0)
        # Just after an outage the cluster's clock is behind, so the deadline is checked here too.
        if reply["outcome"] != "done" or 0 < deadline_ms <= time.time() * 1000:
            return None
        return LoadedLogin(
            reply["id"],
            reply.get("user", ""),
            *_decode_contents(reply),
            ttl=reply.get("ttl_ms", 0) / 1000,
            deadline=_decode_time(deadline_ms) if deadline_ms else None,
            prolong_in=reply.get("prolong_in_ms", 0) / 1000,
        )

    def prolong(
        self, cookie: str, *, loaded_ttl: float = 0, ttl: float = 0, timeout: float | None = None
    ) -> Operation[bool]:
        """Restarts a login's idle timeout, and returns whether the cookie is valid.

        If the site's idle timeout has changed, pass the new one as `ttl`, and the one that `load` has returned as
        `loaded_ttl`. The login gets the new timeout if it still has the loaded one. Both are in seconds.
        """
        body = {"cookie": cookie, "loaded_ttl_ms": round(loaded_ttl * 1000), "ttl_ms": round(ttl * 1000)}
        reply = yield from self._send("prolong", body, timeout)
        return bool(reply["outcome"] == "done")

    def save(
        self,
        *,
        user: str,
        cookie: str = "",
        loaded_user: str = "",
        new_cookie: str = "",
        value: bytes | None = None,
        fields: Mapping[str, bytes | None] | None = None,
        ttl: float = 0,
        exact_ttl: bool = False,
        deadline: datetime | None = None,
        timeout: float | None = None,
    ) -> Operation[SavedLogin]:
        """Creates or changes a login.

        The outcome is "refused" if the login has another cookie, or a user who is neither `loaded_user` nor `user`.

        user: the user from now on, or "" for nobody. A save that removes the user is a logout, with the outcomes of `end`.
            If a logout has too much data to store, the login is ended instead.
        cookie, loaded_user: what the request has loaded or last stored. Without a cookie, the save creates a login.
        new_cookie: the cookie from now on. If the login had a user, it must come from `rotated_cookie`. Otherwise it is any
            text with at least 100 random bits that does not have the form of a rotated cookie.
        value: replaces the login's data and its timeouts; if omitted, both stay. Required if the cookie or the user changes.
        fields: the independent fields to set (see LoadedLogin); None deletes a field. If the cookie or the user changes,
            all other stored fields are deleted.
        ttl: the idle timeout in seconds, or 0 for none. Unless `exact_ttl` is set, the cluster adds a grace period of an
            eighth of the timeout, so that most calls of `prolong` need not write.
        deadline: when the login ends even if it is in use.
        """
        body = {
            "cookie": cookie or None,
            "new_cookie": new_cookie or None,
            "loaded_user": _check_unicode(loaded_user),
            "user": _check_unicode(user),
            "value": _encode_bytes(value),
            "fields": _encode_fields(fields or {}),
            "ttl_ms": round(ttl * 1000),
            "exact_ttl": exact_ttl,
            "deadline_ms": _encode_deadline(deadline),
        }
        given = {name: item for name, item in body.items() if item is not None}
        try:
            reply = yield from self._send("save", given, timeout)
        except BatonError as error:
            is_logout = loaded_user and not user
            if not is_logout or error.code != "request_too_large":
                raise
            outcome = yield from self.end(cookie, loaded_user, timeout=timeout)
            return SavedLogin("ended" if outcome == "done" else outcome, "")
        return SavedLogin(reply["outcome"], reply.get("id", ""))

    def end(self, cookie: str, loaded_user: str = "", *, timeout: float | None = None) -> Operation[LoginOutcome]:
        """Ends the login that has `cookie`.

        `loaded_user` is the user that the login had when the request loaded it. The outcome is "refused" if that user's login
        has got a new cookie meanwhile, and so still exists.
        """
        reply = yield from self._send("end", {"cookie": cookie, "loaded_user": _check_unicode(loaded_user)}, timeout)
        outcome: LoginOutcome = reply["outcome"]
        return outcome

    def list(self, user: str, *, timeout: float | None = None) -> Operation[list[UsersLogin]]:
        """Returns all logins of a user, without prolonging them."""
        logins = []
        body = {"user": _check_user(user)}
        while True:
            page = yield from self._send("list", body, timeout)
            for login in page.get("logins") or ():
                times = _decode_time(login.get("user_since_ms", 0)), _decode_time(login.get("used_ms", 0))
                logins.append(UsersLogin(login["id"], *_decode_contents(login), *times))
            if not page.get("next"):
                return logins
            body["after"] = page["next"]

    def end_one(self, user: str, id: str, *, timeout: float | None = None) -> Operation[bool]:
        """Ends the login `id` if it is one of `user`, and returns whether it was."""
        reply = yield from self._send("end-one", {"user": _check_user(user), "id": id}, timeout)
        return bool(reply["outcome"] == "done")

    def end_all(self, user: str, except_id: str = "", *, timeout: float | None = None) -> Operation[int]:
        """Ends all logins of a user, apart from the one with the id `except_id`, and returns their number.

        It fails unless every cell (Raft group) of the cluster has answered.
        """
        reply = yield from self._send("end-all", {"user": _check_user(user), "except": except_id}, timeout)
        return int(reply.get("count", 0))

    def check(self, logins: Sequence[tuple[str, str]], *, timeout: float | None = None) -> Operation[Sequence[int]]:
        """Takes up to 1,000 pairs of a cookie and a user, and returns the indexes of those that are no longer valid.

        It leaves out the logins that the cluster cannot read at the moment, and prolongs none.
        """
        body = {"logins": [{"cookie": cookie, "user": user} for cookie, user in logins]}
        # A node responds to a check even in an outage, so that is no sign of life.
        node, response = yield from self._prepare("check", body)(self.cluster.time_limit(timeout))
        return tuple(_decode_reply(node, response)["ended"])

    def import_all(
        self,
        logins: Iterable[ImportedLogin],
        *,
        live: bool = False,
        progress: Callable[[int], object] | None = None,
        on_refusal: Callable[[ImportedLogin, Exception], object] | None = None,
    ) -> Operation[int]:
        """Stores the given logins for the site, and returns their number.

        Of those that an earlier import has stored, it sends only the ones that differ, and ends those that are not among the
        given ones. You can repeat an import after an error. It fails with `condition_failed` once the site has served a save
        or a logout.

        live: the former store still serves. The site then serves nothing from Baton until an import without `live` has
            succeeded, because it would undo the logouts in between.
        progress: gets the number of logins so far, after each group.
        on_refusal: gets each login that is too large or malformed. Unless it raises, the import goes on without that login.
        """
        begun = yield from self._send("import", {}, None)
        confirms = begun.get("confirms", False)
        if live and not confirms:
            raise InvalidValueError("a live import needs a cluster whose upgrade to 0.8 is finalized")
        step = {"run": begun["run"]} | ({"live": True} if live else {})

        def store(group: Sequence[ImportedLogin]) -> Operation[int]:
            """Returns the number of refusals. It halves a group that is too large or is refused, and so finds their causes."""
            try:
                if len(group) == 1 or sum(map(_size_of, group)) <= _IMPORTED_BYTES_MAX:
                    encoded = [_describe(login, confirms) | _encode_imported(login) for login in group]
                    yield from self._send("import", step | {"logins": encoded}, None)
                    return 0
            except (BatonError, InvalidValueError) as error:
                is_refusal = isinstance(error, InvalidValueError) or error.code in ("bad_request", "request_too_large")
                if not is_refusal or on_refusal is None:
                    raise
                if len(group) == 1:
                    on_refusal(group[0], error)
                    return 1
            return (yield from store(group[: len(group) // 2])) + (yield from store(group[len(group) // 2 :]))

        count, remaining = 0, iter(logins)
        while group := tuple(islice(remaining, _IMPORTED_LOGINS_MAX)):
            count += len(group)
            if confirms:
                confirm = [_describe(login, confirms) for login in group]
                reply = yield from self._send("import", step | {"confirm": confirm}, None)
                group = tuple(group[index] for index in reply.get("send", ()))
            if group:
                count -= yield from store(group)
            if progress:
                progress(count)
        if count == 0:
            raise InvalidValueError("the former store has no live logins: check its address and its prefix")
        body = step | {"finish": True}
        while after := (yield from self._send("import", body, None)).get("next"):
            body["after"] = after
        return count

    def match(self, cookies: Sequence[str]) -> Operation[Matches]:
        """Finds the logins that have the given cookies, for a site that goes back to its former store.

        It fails unless it has a definite answer for each, and prolongs none. It fails with `condition_failed` unless the site
        has served since its last import, because the former store may be newer then.
        """
        logins: Any = []
        while True:
            hashes = [_hash_of(cookie) for cookie in cookies[len(logins) : len(logins) + _IMPORTED_LOGINS_MAX]]
            page = yield from self._send("match", {"hashes": hashes}, None)
            logins += [
                login and MatchedLogin(login.get("user", ""), *_decode_contents(login), login["left_ms"] / 1000)
                for login in page["logins"]
            ]
            if len(logins) >= len(cookies):
                return Matches(page["cluster"], _decode_time(page["imported_ms"]), page["count"], logins)

    def leave(self) -> Operation[None]:
        """Closes the site, once its former store is up to date. It then serves and matches nothing until the next import."""
        yield from self._send("leave", {}, None)

    def _send(self, name: str, input: dict[str, Any], timeout: float | None) -> Operation[dict[str, Any]]:
        time_limit = None if timeout is None else self.cluster.time_limit(timeout)
        node, response = yield from self._outage.run(self._prepare(name, input), time_limit)
        return _decode_reply(node, response)

    def _prepare(self, name: str, input: dict[str, Any]) -> Callable[[float], Operation[tuple[str, Response]]]:
        """Returns a function that sends a request, given its time limit in seconds."""
        headers = {"Content-Type": "application/json"}
        if name in _WRITES:
            headers["Idempotency-Key"] = secrets.token_hex(16)
        body = json.dumps(input).encode()
        return lambda seconds: self.cluster.send("POST", self._path + name, headers, body, seconds, self._inspect)

    def _inspect(self, error: BatonError, response: Response) -> None:
        if asks_for_patience(response):
            self._outage.note_life()
        if error.code in NO_ROOM:  # room seldom returns within a deadline, so retries would only hold up the web server
            raise BatonError(error.code, error.message, error.status)


def _decode_reply(node: str, response: Response) -> dict[str, Any]:
    try:
        reply = response.json()
    except ValueError:
        reply = None
    if not isinstance(reply, dict) or "outcome" not in reply:
        raise BatonError("bad_response", f"the response from {node} is not Baton's: check the URLs of the nodes")
    return reply


def _describe(login: ImportedLogin, with_tag: bool) -> dict[str, Any]:
    """Returns what both a confirmation and a stored login have."""
    return {
        "cookie_sha256": _hash_of(login.cookie),
        "ttl_ms": math.ceil(login.ttl * 1000),
        "ttl_left_ms": math.ceil(login.ttl_left * 1000),
        "deadline_ms": _encode_deadline(login.deadline),
    } | ({"tag": _tag_of(login)} if with_tag else {})


def _encode_imported(login: ImportedLogin) -> dict[str, Any]:
    fields = _encode_fields(login.fields)
    return {"user": _check_unicode(login.user), "value": _encode_bytes(login.value), "fields": fields}


def _hash_of(cookie: str) -> str | None:
    return _encode_bytes(hashlib.sha256(cookie.encode()).digest())


def _tag_of(login: ImportedLogin) -> str | None:
    head = json.dumps([login.user, {name: len(field) for name, field in login.fields.items()}]).encode()
    digest = hashlib.sha256(b"".join([head, *login.fields.values(), login.value])).digest()
    return _encode_bytes(digest[:_IMPORT_TAG_BYTES])


def _size_of(login: ImportedLogin) -> int:
    return len(login.user) + len(login.value) + sum(len(name) + len(field) for name, field in login.fields.items())


def _encode_fields(fields: Mapping[str, bytes | None]) -> dict[str, str | None]:
    return {_check_unicode(name): _encode_bytes(data) for name, data in fields.items()}


def _encode_deadline(deadline: datetime | None) -> int:
    return max(round(deadline.timestamp() * 1000), 1) if deadline else 0


def _decode_contents(reply: dict[str, Any]) -> tuple[bytes, dict[str, bytes]]:
    fields = {name: b64decode(text) for name, text in (reply.get("fields") or {}).items()}
    return b64decode(reply.get("value") or ""), fields


def _decode_time(unix_ms: int) -> datetime:
    return datetime.fromtimestamp(unix_ms / 1000, timezone.utc)


def _encode_bytes(data: bytes | None) -> str | None:
    return None if data is None else b64encode(data).decode()


def _check_unicode(name: str) -> str:
    """The node would replace each surrogate by the same character, and so take two names for one."""
    try:
        name.encode()
    except UnicodeEncodeError:
        raise InvalidValueError(f"{name!r} is not valid Unicode: remove its surrogates") from None
    return name


def _check_user(user: str) -> str:
    if not user:
        raise InvalidValueError("the user is empty: pass the name of a user")
    return _check_unicode(user)
