"""The setting BATON_LOGINS."""

import functools
import re
from collections.abc import Callable
from typing import Any, NamedTuple

from django.conf import settings  # type: ignore[import-untyped]
from django.core.exceptions import ImproperlyConfigured  # type: ignore[import-untyped]
from django.core.signals import setting_changed  # type: ignore[import-untyped]

from baton import BackEnd, Logins

_NAMES = ("SITE", "USER", "INDEPENDENT", "CLIENT", "SERIALIZER")
# These fields are valid only together with the others.
_DEPENDENT = ("_auth_user_id", "_auth_user_backend", "_auth_user_hash", "_session_expiry")


class Options(NamedTuple):
    logins: Logins
    user: Callable[[dict[str, Any]], Any]
    independent_names: frozenset[str]
    independent_prefixes: tuple[str, ...]
    site: str
    #: Is "json", "pickle", or None if the site has not chosen.
    serializer: str | None

    def is_independent(self, name: Any) -> bool:
        return isinstance(name, str) and (name in self.independent_names or name.startswith(self.independent_prefixes))


@functools.cache
def load_options() -> Options:
    """Raises ImproperlyConfigured, which says what to write."""
    if "django.contrib.sessions.middleware.SessionMiddleware" in settings.MIDDLEWARE:
        raise ImproperlyConfigured(
            "in MIDDLEWARE, replace Django's SessionMiddleware with baton.django.SessionMiddleware"
        )
    given = getattr(settings, "BATON_LOGINS", None)
    if not isinstance(given, dict):
        raise ImproperlyConfigured('set BATON_LOGINS to a dict such as {"SITE": "shop"}')
    for name in given:
        _require(name != "PREFIX", 'replace PREFIX by the name of the site, such as "SITE": "shop"')
        _require(name in _NAMES, f"remove {name}: the keys are {', '.join(_NAMES)}")
    _require("SITE" in given, 'add the name of the site, such as "SITE": "shop"')
    user = given.get("USER", lambda session: session.get("_auth_user_id"))
    _require(callable(user), 'set USER to a function such as lambda session: session.get("member_id")')
    entries = given.get("INDEPENDENT", ())
    _require(
        isinstance(entries, (list, tuple, set, frozenset))
        and all(isinstance(entry, str) and re.fullmatch(r"[^*]+\*?", entry) for entry in entries),
        'set INDEPENDENT to a list of names and prefixes, such as ["theme", "tab:*"]',
    )
    _require(isinstance(given.get("CLIENT"), BackEnd | None), "set CLIENT to a baton.BackEnd")
    _require(given.get("SERIALIZER") in (None, "json", "pickle"), 'set SERIALIZER to "json" or "pickle"')
    try:
        logins = (given.get("CLIENT") or BackEnd()).logins(given["SITE"])
    except ValueError as error:
        raise ImproperlyConfigured(f"BATON_LOGINS: {error}") from error
    prefixes = tuple(entry[:-1] for entry in entries if entry.endswith("*"))
    options = Options(logins, user, frozenset(entries), prefixes, given["SITE"], given.get("SERIALIZER"))
    for name in _DEPENDENT:
        _require(not options.is_independent(name), f"remove the entry of INDEPENDENT that matches {name}")
    return options


def _require(condition: bool, advice: str) -> None:
    if not condition:
        raise ImproperlyConfigured(f"in BATON_LOGINS, {advice}")


setting_changed.connect(lambda **_: load_options.cache_clear(), weak=False)
