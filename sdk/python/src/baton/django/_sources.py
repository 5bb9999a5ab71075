"""Reads the live sessions of a site's former SESSION_ENGINE."""

import re
from collections.abc import Iterator
from importlib import import_module
from typing import Any, NamedTuple

from django.core import signing  # type: ignore[import-untyped]
from django.utils import timezone  # type: ignore[import-untyped]

# So many keys are read from Redis at once.
_KEYS_AT_ONCE = 1000
# The replies of PTTL that are no times.
_NO_EXPIRY, _NO_KEY = -1, -2


class SourceError(Exception):
    """An import cannot read all sessions of the former engine."""


class FormerSession(NamedTuple):
    key: str
    data: dict[str, Any]
    #: Is 0 if the engine would keep the session for ever.
    seconds_left: float


def read_sessions(engine: str, skip_unreadable: bool) -> Iterator[FormerSession]:
    store = import_module(engine).SessionStore()
    if hasattr(store, "model"):  # also cached_db, whose cache has nothing that the database lacks
        return _read_database(store, skip_unreadable)
    if hasattr(store, "cache_key_prefix"):
        return _read_redis(store._cache, store.cache_key_prefix)
    raise SourceError(f"cannot list the sessions of {engine}: name an engine that uses a database or a cache in Redis")


def _read_database(store: Any, skip_unreadable: bool) -> Iterator[FormerSession]:
    for row in store.model._default_manager.filter(expire_date__gt=timezone.now()).iterator():
        try:  # the store's own `decode` would hide the error
            data = signing.loads(row.session_data, salt=store.key_salt, serializer=store.serializer)
        except Exception as error:
            if skip_unreadable:
                continue
            raise SourceError(
                "cannot decode a session: use the site's SECRET_KEY, SECRET_KEY_FALLBACKS and SESSION_SERIALIZER."
                " If you do, Django cannot decode it either: pass skip_unreadable=True"
            ) from error
        # Timestamps, because a difference of local times would be wrong across a change of daylight saving time.
        seconds_left = row.expire_date.timestamp() - timezone.now().timestamp()
        if seconds_left > 0:
            yield FormerSession(row.session_key, data, seconds_left)


def _read_redis(cache: Any, prefix: str) -> Iterator[FormerSession]:
    redis = _find_redis(cache)
    stored_prefix = str(cache.make_key(prefix))
    if str(cache.make_key(prefix + "key")) != stored_prefix + "key":
        raise SourceError("the KEY_FUNCTION of the cache hides the sessions' keys, so they cannot be imported")
    pattern = re.sub(r"[\\*?[\]]", r"\\\g<0>", stored_prefix) + "*"
    stored_keys = set(redis.scan_iter(match=pattern, count=_KEYS_AT_ONCE))  # SCAN may repeat a key
    keys = [key.decode().removeprefix(stored_prefix) for key in stored_keys]
    keys = [key for key in keys if not key.startswith("d_db")]  # the prefix of cached_db begins with that of cache
    for first in range(0, len(keys), _KEYS_AT_ONCE):
        group = keys[first : first + _KEYS_AT_ONCE]
        sessions = cache.get_many([prefix + key for key in group])
        pipeline = redis.pipeline(transaction=False)
        for key in group:
            pipeline.pttl(stored_prefix + key)
        for key, left_ms in zip(group, pipeline.execute()):
            if left_ms in (_NO_KEY, 0):
                continue
            if prefix + key not in sessions:  # django-redis can be told to ignore errors
                raise SourceError("the cache has not returned a session that Redis has: import again")
            yield FormerSession(key, sessions[prefix + key], 0 if left_ms == _NO_EXPIRY else left_ms / 1000)


def _find_redis(cache: Any) -> Any:
    """Returns the client for the primary server of Django's RedisCache, or of django-redis."""
    clients = getattr(cache, "client", None) or getattr(cache, "_cache", None)
    if clients is None or not hasattr(clients, "get_client"):
        raise SourceError(f"cannot list the keys of a {type(cache).__name__}: the cache must be in Redis")
    several_servers = SourceError("the cache is spread over several Redis servers, and an import can read only one")
    try:
        redis = clients.get_client(write=True)
    except NotImplementedError:
        raise several_servers from None
    if hasattr(redis, "get_nodes") or redis.info("cluster").get("cluster_enabled"):
        raise several_servers
    return redis
