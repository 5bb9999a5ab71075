"""Encodes a session's data as SERIALIZER in BATON_LOGINS says."""

import hmac
import json
import pickle
from typing import Any

from django.conf import settings  # type: ignore[import-untyped]
from django.core.signing import BadSignature  # type: ignore[import-untyped]
from django.utils.crypto import salted_hmac  # type: ignore[import-untyped]

from ._settings import load_options

# A pickle follows this mark and its signature.
_PICKLE_MARK = b"\0pickle\0"
_PICKLE_START = len(_PICKLE_MARK) + 32
# Web servers with different versions of Python must read each other's logins.
_PICKLE_PROTOCOL = 5
_JSON_SCALARS = frozenset([str, int, float, bool, type(None)])


class Serializer:
    """Reads both forms whatever the setting says, so that a deploy that changes it empties no login."""

    def __init__(self, plain: Any) -> None:
        #: The site's SESSION_SERIALIZER.
        self._plain = plain

    def dumps(self, data: dict[str, Any]) -> bytes:
        choice = load_options().serializer
        if choice == "pickle":
            pickled = pickle.dumps(data, _PICKLE_PROTOCOL)
            return _PICKLE_MARK + _sign(pickled, settings.SECRET_KEY) + pickled
        if choice == "json":
            check_json(data)
        encoded: bytes = self._plain.dumps(data)
        return encoded

    def loads(self, stored: bytes) -> Any:
        if not stored.startswith(_PICKLE_MARK):
            return self._plain.loads(stored)
        if not any(_is_signed(stored, key) for key in (settings.SECRET_KEY, *settings.SECRET_KEY_FALLBACKS)):
            raise BadSignature("neither SECRET_KEY nor one of SECRET_KEY_FALLBACKS has signed the login")
        return pickle.loads(stored[_PICKLE_START:])


def has_former_signature(stored: bytes) -> bool:
    """Reports whether a value that could be loaded must be stored again, before its key leaves SECRET_KEY_FALLBACKS."""
    may_be_former = bool(settings.SECRET_KEY_FALLBACKS) and stored.startswith(_PICKLE_MARK)
    return may_be_former and not _is_signed(stored, settings.SECRET_KEY)


def have_same_fields(a: dict[str, Any], b: dict[str, Any]) -> bool:
    """Compares encodings, because == would take True for 1, ignores the order within a field, and fails for most classes."""
    encode: Any = pickle.dumps if load_options().serializer == "pickle" else json.dumps
    names = sorted(b, key=lambda name: type(b[name]) not in _JSON_SCALARS)  # the cheap ones first
    try:
        return a.keys() == b.keys() and all(encode(a[name]) == encode(b[name]) for name in names)
    except (TypeError, ValueError, AttributeError, pickle.PickleError):  # SESSION_SERIALIZER may take more types
        return False


def check_json(data: dict[str, Any]) -> None:
    """Raises TypeError if a field would come back from JSON with another type."""
    for name, value in data.items():
        if changed := _find_changed({name: value}):
            raise TypeError(
                f'JSON would change {changed} in the field {name!r}: convert it, or set SERIALIZER to "pickle"'
            )


def _find_changed(value: Any) -> str | None:
    if type(value) is dict:
        for key in value:
            if type(key) is not str:
                return f"a key of the type {type(key).__name__}"
        value = value.values()
    elif type(value) is not list:
        return f"a value of the type {type(value).__name__}"
    for item in value:
        if type(item) not in _JSON_SCALARS and (changed := _find_changed(item)):
            return changed
    return None


def _sign(pickled: bytes, key: Any) -> bytes:
    return bytes(salted_hmac(f"baton.django:{load_options().site}", pickled, key, algorithm="sha256").digest())


def _is_signed(stored: bytes, key: Any) -> bool:
    return hmac.compare_digest(stored[len(_PICKLE_MARK) : _PICKLE_START], _sign(stored[_PICKLE_START:], key))
