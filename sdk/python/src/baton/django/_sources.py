"""Reads and changes the sessions of a site's former SESSION_ENGINE."""

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import UTC, datetime
from importlib import import_module
from time import time
from typing import Any, NamedTuple

from django.conf import settings  # type: ignore[import-untyped]
from django.core import signing  # type: ignore[import-untyped]
from django.utils import timezone  # type: ignore[import-untyped]

from ._serializer import check_json

# So many sessions are read at once.
_KEYS_AT_ONCE = 256
_SCANNED_AT_ONCE = 1000
# The replies of PTTL that are no times.
_NO_EXPIRY, _NO_KEY = -1, -2


class SourceError(Exception):
    """An import or the way back cannot use the former engine, or one of its sessions."""


class UnreadableRowError(SourceError):
    """Django would take this row for an empty session."""


class FormerSession(NamedTuple):
    #: Is the error if the session cannot be decoded.
    data: dict[str, Any] | Exception
    #: Is 0 if the engine would keep the session for ever.
    seconds_left: float


class Source:
    """An engine with a database, with a cache in Redis, or with a database behind any cache.

    It does not use the engine's own methods. They hide errors, restart the expiry, and need `Session.objects`.
    """

    def __init__(self, engine: str) -> None:
        self._store = import_module(engine).SessionStore()
        self._rows = self._store.model._default_manager if hasattr(self._store, "model") else None
        self._prefix = getattr(self._store, "cache_key_prefix", "")
        self.cache: Any = self._store._cache if hasattr(self._store, "cache_key_prefix") else None
        if self._rows is None and self.cache is None:
            raise SourceError(
                f"cannot list the sessions of {engine}: name an engine that uses a database or a cache in Redis"
            )

    def list_keys(self, *, only_live: bool = False) -> Iterator[list[str]]:
        """Yields groups of keys. Unless `only_live` is set, they include expired rows, and what a cache has beside its rows."""
        if self._rows is None:
            keys = self._scan_redis()
        else:
            rows = self._rows.filter(expire_date__gt=timezone.now()) if only_live else self._rows
            keys = set(rows.values_list("session_key", flat=True))
            if self.cache is not None and not only_live:
                with suppress(SourceError):  # only Redis can list
                    keys |= self._scan_redis()
        listed = list(keys)
        for first in range(0, len(listed), _KEYS_AT_ONCE):
            yield listed[first : first + _KEYS_AT_ONCE]

    def read(self, keys: list[str]) -> dict[str, FormerSession]:
        """Returns those of the sessions that are live. The site sees a cached session, whose row may have other types."""
        cached = self._read_cache(keys)
        if self._rows is None:
            return self._add_expiries(keys, cached)
        sessions = {}
        for key, text, date in self._rows.filter(session_key__in=keys).values_list(
            "session_key", "session_data", "expire_date"
        ):
            # Timestamps, because a difference of local times would be wrong across a change of daylight saving time.
            if (seconds_left := date.timestamp() - time()) > 0:
                sessions[key] = FormerSession(cached[key] if key in cached else self._decode_row(text), seconds_left)
        return sessions

    def encode_row(self, data: dict[str, Any]) -> str:
        """Returns "" if the engine has no rows. It raises an error if the site would not get the same data back."""
        if self.cache is None and self._store.serializer is signing.JSONSerializer:
            check_json(data)
        return "" if self._rows is None else str(self._store.encode(data))

    def write(self, key: str, data: dict[str, Any], row: str, seconds_left: float) -> None:
        if self._rows is not None:
            if self.cache is not None:
                self.cache.delete(self._prefix + key)  # after a failure, the cache must not hide the new row
            date = datetime.fromtimestamp(time() + seconds_left, UTC if settings.USE_TZ else None)
            self._rows.filter(session_key=key).update(session_data=row, expire_date=date)
        if self.cache is not None:
            self.cache.set(self._prefix + key, data, max(int(seconds_left), 1))

    def delete(self, keys: list[str]) -> None:
        """Deletes from the cache first, because a repetition finds a cached session by its row."""
        if keys and self.cache is not None:
            self.cache.delete_many([self._prefix + key for key in keys])
        if keys and self._rows is not None:
            self._rows.filter(session_key__in=keys).delete()

    def _decode_row(self, text: str) -> Any:
        try:
            return signing.loads(text, salt=self._store.key_salt, serializer=self._store.serializer)
        except Exception:
            return UnreadableRowError(
                "it cannot be decoded with this SECRET_KEY, SECRET_KEY_FALLBACKS and SESSION_SERIALIZER"
            )

    def _read_cache(self, keys: list[str]) -> dict[str, Any]:
        if self.cache is None:
            return {}
        try:
            found = self.cache.get_many([self._prefix + key for key in keys])
        except Exception as error:
            if len(keys) == 1:
                self.cache.has_key(self._prefix + keys[0])  # fails too if the cause is an outage, and not this session
                return {keys[0]: error}
            return self._read_cache(keys[: len(keys) // 2]) | self._read_cache(keys[len(keys) // 2 :])
        return {name.removeprefix(self._prefix): data for name, data in found.items()}

    def _add_expiries(self, keys: list[str], cached: dict[str, Any]) -> dict[str, FormerSession]:
        stored_prefix, pipeline = (
            str(self.cache.make_key(self._prefix)),
            _find_redis(self.cache).pipeline(transaction=False),
        )
        for key in keys:
            pipeline.pttl(stored_prefix + key)
        sessions = {}
        for key, left_ms in zip(keys, pipeline.execute()):
            if left_ms in (_NO_KEY, 0):
                continue
            if key not in cached:  # django-redis can be told to ignore errors
                raise SourceError("the cache has not returned a session that Redis has: repeat the call")
            sessions[key] = FormerSession(cached[key], 0 if left_ms == _NO_EXPIRY else left_ms / 1000)
        return sessions

    def _scan_redis(self) -> set[str]:
        redis, stored_prefix = _find_redis(self.cache), str(self.cache.make_key(self._prefix))
        if str(self.cache.make_key(self._prefix + "key")) != stored_prefix + "key":
            raise SourceError("the KEY_FUNCTION of the cache hides the sessions' keys, so they cannot be listed")
        pattern = re.sub(r"[\\*?[\]]", r"\\\g<0>", stored_prefix) + "*"
        keys = {
            key.decode().removeprefix(stored_prefix) for key in redis.scan_iter(match=pattern, count=_SCANNED_AT_ONCE)
        }
        return {key for key in keys if not key.startswith("d_db")}  # the prefix of cached_db begins with that of cache


def _find_redis(cache: Any) -> Any:
    """Returns the client for the primary server of Django's RedisCache, or of django-redis."""
    clients = getattr(cache, "client", None) or getattr(cache, "_cache", None)
    if clients is None or not hasattr(clients, "get_client"):
        raise SourceError(f"cannot list the keys of a {type(cache).__name__}: the cache must be in Redis")
    several_servers = SourceError("the cache is spread over several Redis servers, and only one can be listed")
    try:
        redis = clients.get_client(write=True)
    except NotImplementedError:
        raise several_servers from None
    if hasattr(redis, "get_nodes") or redis.info("cluster").get("cluster_enabled"):
        raise several_servers
    return redis
