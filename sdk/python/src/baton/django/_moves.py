"""Moves a site's logins in from its former SESSION_ENGINE, and back."""

import sys
import time
from collections.abc import Callable, Iterator
from datetime import datetime
from typing import Any, NamedTuple

from django.contrib.sessions.backends.base import SessionBase  # type: ignore[import-untyped]
from django.core.exceptions import ImproperlyConfigured  # type: ignore[import-untyped]

from baton import BatonError, ImportedLogin, MatchedLogin

from ._contents import encode, merge, ttl_options, user_of
from ._serializer import Serializer
from ._settings import load_options
from ._sources import FormerSession, Source, SourceError, UnreadableRowError

_PROGRESS_INTERVAL = 5
# How much of a key an error may show: enough to find its session, and far too little to use it.
_SHOWN_CHARS_MAX = 6

Progress = Callable[[int], object]
OnSkip = Callable[[SourceError], object]
Owns = Callable[[str, dict[str, Any]], bool]


def import_logins(
    engine: str,
    *,
    live: bool = False,
    on_skip: OnSkip | None = None,
    skip_unreadable: bool = False,
    progress: Progress | None = None,
) -> int:
    """Copies the live logins of your former SESSION_ENGINE, with their cookies and expiries, and returns their number.

    `engine` keeps its sessions in a database, or in one Redis server. A further import sends only what has changed. So import
    with `live` while your site serves, stop the site, import without `live`, and start it with baton.django. You can repeat an
    import until the site has served a save or a logout.

    live: the former engine still serves. The site then serves nothing from Baton until an import without `live` has succeeded.
    on_skip: gets a SourceError for each login that cannot be copied, and whose user must log in again. Without it, the first
        such error is raised.
    skip_unreadable: leaves out the rows that Django would take for empty sessions too, such as those that a former SECRET_KEY
        has signed, without calling `on_skip`.
    progress: gets the number of logins so far. By default, that is printed every five seconds.
    """
    options, source, store = load_options(), Source(engine), SessionBase()
    if source.cache is not None and options.serializer is None:
        raise ImproperlyConfigured(
            "a cache keeps types that JSON changes, such as the key in {17: 2}, so choose a serializer: in BATON_LOGINS, set"
            ' SERIALIZER to "pickle", which keeps them, or to "json", which refuses them'
        )

    def skip(key: str, user: str, cause: Exception) -> None:
        if on_skip is None:
            raise SourceError(f"{_skip_error(key, user, cause)}. To leave such logins out, pass on_skip") from cause
        on_skip(_skip_error(key, user, cause))

    def convert(key: str, session: FormerSession) -> ImportedLogin:
        if isinstance(session.data, Exception):
            raise session.data
        timeouts = ttl_options(store, session.data)
        contents = encode(options, Serializer(store.serializer()), session.data)
        return ImportedLogin(key, *contents, timeouts.get("ttl", 0), session.seconds_left, timeouts.get("deadline"))

    def read() -> Iterator[ImportedLogin]:
        for keys in source.list_keys(only_live=True):
            for key, session in source.read(keys).items():
                try:
                    yield convert(key, session)
                except Exception as error:  # noqa: BLE001 - USER and a pickled class can raise anything
                    if not (skip_unreadable and isinstance(error, UnreadableRowError)):
                        skip(key, _find_user(session) or "", error)

    return options.logins.import_all(
        read(),
        live=live,
        progress=progress or _print_progress(),
        on_refusal=lambda login, error: skip(login.cookie, login.user, error),
    )


class MoveBackReport(NamedTuple):
    """What move_back does. `cluster`, `site` and `imported` show whether this is the right site."""

    cluster: str
    site: str
    #: When the site's last import began.
    imported: datetime
    #: `kept` and `deleted` count the sessions of the former engine.
    kept: int
    deleted: int
    #: The number of users' logins that only Baton has.
    lost: int


def move_back(
    engine: str,
    *,
    apply: bool = False,
    baton_is_current: bool = False,
    exclusive: bool = False,
    owns: Owns | None = None,
    skip_unreadable: bool = False,
    on_skip: OnSkip | None = None,
    progress: Progress | None = None,
) -> MoveBackReport:
    """Brings your former SESSION_ENGINE up to date, so that your site can go back to it without undoing a logout.

    Stop the site first. A login that lives on with its imported cookie and user gets its present data and expiry. All others
    are deleted. Baton then serves nothing for the site until the next import. After an error, repeat the call.

    It raises SourceError for a site that has not served since its import, and for an engine of which no login lives on.

    apply: changes the former engine, and needs `baton_is_current`, and `exclusive` or `owns`. Without it, move_back only counts.
    baton_is_current: states that only Baton has served your real users since the import, which Baton cannot tell from a rehearsal.
    exclusive: states that no other site uses the engine's table, or its cache and prefix.
    owns: gets the key and the data of a session, and returns whether it is this site's. The others are left alone.
    skip_unreadable: accepts sessions that cannot be read, which otherwise fail the call. Pass it only if your site cannot read
        them either. They are left alone if `owns` is given, and deleted if it is not.
    on_skip: gets a SourceError for each login that is deleted because it cannot be copied. By default, that is printed.
    progress: is as in import_logins.
    """
    if apply and baton_is_current is not True:
        raise SourceError(
            "has only Baton served your real users since the import? If so, pass baton_is_current=True. Otherwise, as after a"
            " rehearsal, moving back would overwrite newer data: see docs/guides/move-logins.md#start-over"
        )
    scope = _Scope(exclusive, owns, skip_unreadable)
    if apply:
        scope.check()
    source, progress = Source(engine), progress or _print_progress()
    try:
        report = _walk(source, scope, progress)
    except BatonError as error:
        raise SourceError(str(error)) from error
    if report is None or report.kept == 0:
        raise SourceError(
            f"no login of {engine} lives on in Baton: check the site, the cluster, SECRET_KEY, CACHES and DATABASES."
            " If they are right, see docs/guides/move-logins.md#start-over"
        )
    if not apply:
        return report
    deleted: set[str] = set()
    report = _walk(source, scope, progress, deleted, on_skip or _print) or report
    # This finds a cache that ignores errors, and the logouts at a web server that has not stopped in time.
    _walk(source, scope, progress, deleted)
    load_options().logins.leave()
    return report


def clear_former(
    engine: str, *, exclusive: bool = False, owns: Owns | None = None, skip_unreadable: bool = False
) -> int:
    """Deletes your site's sessions from a former SESSION_ENGINE, and returns their number.

    Use it before your site goes back to that engine without move_back. It needs `exclusive` or `owns`, as that does, and spares
    the rest of a cache. It needs no cluster, so the logins in Baton stay: end them with `baton logins reset`. It raises
    SourceError if it finds no live session.
    """
    scope = _Scope(exclusive, owns, skip_unreadable)
    scope.check()
    source, count, found_live = Source(engine), 0, False
    for keys in source.list_keys():
        sessions = source.read(keys)
        keys = scope.select(keys, sessions)
        found_live |= any(key in sessions for key in keys)
        source.delete(keys)
        count += len(keys)
    if not found_live:
        raise SourceError(
            f"{engine} has no live session of your site: check SECRET_KEY, CACHES, DATABASES and owns."
            " If they are right, nothing is left to clear"
        )
    return count


class _Scope(NamedTuple):
    """Says which sessions of a former engine are the site's."""

    exclusive: bool
    owns: Owns | None
    skip_unreadable: bool

    def check(self) -> None:
        if not (self.exclusive or self.owns):
            raise SourceError(
                "does another site share the former engine's table, or its cache and prefix? If not, pass exclusive=True."
                " Otherwise pass owns, or else its sessions would be overwritten or deleted"
            )

    def select(self, keys: list[str], sessions: dict[str, FormerSession]) -> list[str]:
        """Includes the sessions that have expired, which no site uses."""
        return [key for key in keys if key not in sessions or self._includes(key, sessions[key].data)]

    def _includes(self, key: str, data: object) -> bool:
        if isinstance(data, Exception) and not self.skip_unreadable:
            raise SourceError(
                f"cannot read the session {_shorten(key)!r} of the former engine: {data}. Use your site's former settings."
                " If your site cannot read that session either, pass skip_unreadable=True"
            ) from data
        return self.owns is None or (isinstance(data, dict) and self.owns(key, data))


def _walk(
    source: Source,
    scope: _Scope,
    progress: Progress,
    deleted: set[str] | None = None,
    on_skip: OnSkip | None = None,
) -> MoveBackReport | None:
    """Compares all sessions of a former engine with the logins in Baton. It returns None if there are none.

    With `deleted`, which has the keys that earlier walks have deleted, it deletes. With `on_skip`, it also updates.
    """
    options, serializer = load_options(), Serializer(SessionBase().serializer())
    matches, count, kept, kept_users = None, 0, 0, 0

    def keep(key: str, session: FormerSession | None, login: MatchedLogin) -> bool:
        # A stored cookie never gets another user, because the former engine may have had a logout since the import.
        if session is None or _find_user(session) != login.user:
            return False
        try:
            data = merge(serializer, login.value, login.fields)
            row = source.encode_row(data)
        except Exception as error:  # noqa: BLE001 - a pickled class can raise anything
            if on_skip:
                on_skip(_skip_error(key, login.user, error))
            return False
        if on_skip:
            source.write(key, data, row, login.left)
        return True

    for keys in source.list_keys():
        if deleted and not deleted.isdisjoint(keys):
            raise SourceError(
                "the former engine still has a session that was deleted: stop all web servers, and repeat the call"
            )
        sessions = source.read(keys)
        keys = scope.select(keys, sessions)
        matches, ended = options.logins.match(keys), []
        for key, login in zip(keys, matches.logins):
            if login and keep(key, sessions.get(key), login):
                kept += 1
                kept_users += login.user != ""
            else:
                ended.append(key)
        if deleted is not None:
            source.delete(ended)
            deleted.update(ended)
        count += len(keys)
        progress(count)
    if matches is None:
        return None
    lost = max(matches.users - kept_users, 0)
    return MoveBackReport(matches.cluster, options.site, matches.imported, kept, count - kept, lost)


def _find_user(session: FormerSession) -> str | None:
    """Returns None if the session is so odd that it has no user, and is not anonymous either."""
    try:
        return None if isinstance(session.data, Exception) else user_of(load_options(), session.data)
    except Exception:  # noqa: BLE001 - USER can raise anything
        return None


def _shorten(key: str) -> str:
    return key[: min(len(key) // 4, _SHOWN_CHARS_MAX)] + "…"


def _skip_error(key: str, user: str, cause: Exception) -> SourceError:
    """Names a login by the beginning of its key, and by its user, who may be unknown."""
    of_user = user and f" of the user {user[:80]!r}"
    return SourceError(f"cannot copy the login {_shorten(key)!r}{of_user}: {cause}")


def _print(message: Any) -> None:
    print(message, file=sys.stderr)


def _print_progress() -> Progress:
    last = time.monotonic()

    def progress(count: int) -> None:
        nonlocal last
        if time.monotonic() - last >= _PROGRESS_INTERVAL:
            last = time.monotonic()
            _print(f"{count} logins so far")

    return progress
