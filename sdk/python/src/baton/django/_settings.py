"""The setting BATON_LOGINS."""

import functools
import hmac
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from django.conf import settings  # type: ignore[import-untyped]
from django.core.exceptions import ImproperlyConfigured  # type: ignore[import-untyped]
from django.core.signals import setting_changed  # type: ignore[import-untyped]

from baton import BackEnd


def _user_of_auth(session: dict[str, Any]) -> Any:
    return session.get("_auth_user_id")


@dataclass(frozen=True)
class Options:
    secret: str = field(repr=False)
    user: Callable[[dict[str, Any]], Any] = _user_of_auth
    client: BackEnd = field(default_factory=BackEnd)
    prefix: str = "login:"

    def id_of(self, session_key: str) -> str:
        """Returns the id of a cookie's session.

        The id is a hash, because operators and logs see ids. The hash has a key, because a client that may open sessions
        could otherwise store a login for a cookie of its choice.
        """
        return (
            self.prefix + hmac.digest(self.secret.encode(), session_key.encode(errors="replace"), "sha256")[:16].hex()
        )


@functools.cache
def load_options() -> Options:
    given = {name.lower(): value for name, value in getattr(settings, "BATON_LOGINS", {}).items()}
    if len(given.get("secret") or "") < 16:
        raise ImproperlyConfigured(
            'set BATON_LOGINS["SECRET"] to at least 16 random characters, such as from `openssl rand -hex 16`'
        )
    if "django.contrib.sessions.middleware.SessionMiddleware" in settings.MIDDLEWARE:
        raise ImproperlyConfigured(
            "in MIDDLEWARE, replace Django's SessionMiddleware with baton.django.SessionMiddleware"
        )
    try:
        options = Options(**given)
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(f"BATON_LOGINS: {error}") from error
    if ":" not in options.prefix or not callable(options.user):
        raise ImproperlyConfigured("in BATON_LOGINS, PREFIX has a colon, and USER is a function")
    return options


setting_changed.connect(lambda **_: load_options.cache_clear(), weak=False)
