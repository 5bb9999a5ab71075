"""Converts between a session's data and what a login holds."""

import logging
from datetime import UTC, datetime
from typing import Any, NamedTuple
from uuid import UUID

from django.conf import settings  # type: ignore[import-untyped]
from django.core.exceptions import ImproperlyConfigured  # type: ignore[import-untyped]

from ._serializer import Serializer, has_former_signature, have_same_fields
from ._settings import Options

# A hundred years, in seconds.
_TTL_MAX = 3_155_760_000

_log = logging.getLogger("baton")


class Contents(NamedTuple):
    """`value` has all fields but the independent ones. Each of those is serialized as a session with only that field."""

    user: str
    value: bytes
    fields: dict[str, bytes]


def encode(options: Options, serializer: Serializer, data: dict[str, Any]) -> Contents:
    fields = {name: serializer.dumps({name: data[name]}) for name in data if options.is_independent(name)}
    main = {name: value for name, value in data.items() if name not in fields}
    user = user_of(options, data)
    try:
        is_user_dependent = bool(fields) and user_of(options, main) != user
    except LookupError:
        is_user_dependent = True
    if (
        is_user_dependent
    ):  # a parallel request could change that field, and so the user, without the cluster's knowledge
        raise ImproperlyConfigured("in BATON_LOGINS, remove the field that USER reads from INDEPENDENT")
    return Contents(user, serializer.dumps(main), fields)


def ttl_options(session: Any, data: dict[str, Any]) -> dict[str, Any]:
    """Returns the arguments of Logins.save for the expiry of a session with the given data."""
    expiry = data.get("_session_expiry")
    age = session.get_expiry_age(expiry=expiry)
    options = {"exact_ttl": not settings.SESSION_SAVE_EVERY_REQUEST}
    if age > 0 and not isinstance(expiry, (str, datetime)):
        return options | {"ttl": min(age, _TTL_MAX)}
    return options | {"deadline": session.get_expiry_date(expiry=expiry).astimezone(UTC)}


def decode(serializer: Serializer, value: bytes, fields: dict[str, bytes]) -> dict[str, Any]:
    try:
        return merge(serializer, value, fields)
    except Exception as error:  # as in Django's own stores, after a change of the serializer or of SECRET_KEY
        _log.warning("a login cannot be decoded, and counts as empty: %s: %s", type(error).__name__, error)
        return {}


def merge(serializer: Serializer, value: bytes, fields: dict[str, bytes]) -> dict[str, Any]:
    data: dict[str, Any] = serializer.loads(value)
    for field in fields.values():
        data.update(serializer.loads(field))
    return data


class Changes(NamedTuple):
    """What takes a login from one state to the next."""

    #: Is false if both states have equal fields, even if a deploy has changed which of them are independent.
    exist: bool
    has_value: bool
    #: The independent fields to set, or with None to delete.
    fields: dict[str, bytes | None]


def find_changes(serializer: Serializer, known: Contents, next: Contents, data: dict[str, Any]) -> Changes:
    """`next` is the encoding of `data`. `known` is decoded at most once."""
    if known == next:
        return Changes(False, False, {})
    fields: dict[str, bytes | None] = dict.fromkeys(known.fields.keys() - next.fields.keys())
    try:
        main = serializer.loads(known.value)
        apart = {name: serializer.loads(field)[name] for name, field in known.fields.items()}
    except Exception:  # the load has logged that
        return Changes(True, True, {**fields, **next.fields})
    if any(map(has_former_signature, [known.value, *known.fields.values()])):
        return Changes(True, True, {**fields, **next.fields})
    for name, field in next.fields.items():
        is_same = name in apart and (
            known.fields[name] == field or have_same_fields({name: apart[name]}, {name: data[name]})
        )
        if not is_same:
            fields[name] = field
    next_main = {name: value for name, value in data.items() if name not in next.fields}
    has_value = known.value != next.value and not have_same_fields(main, next_main)
    may_have_moved = not main.keys().isdisjoint([*known.fields, *next.fields]) or not next_main.keys().isdisjoint(apart)
    exist = has_value or bool(fields)
    return Changes(exist and not (may_have_moved and have_same_fields(main | apart, data)), has_value, fields)


def user_of(options: Options, data: dict[str, Any]) -> str:
    user = options.user(data)
    if isinstance(user, bool) or not isinstance(user, str | int | UUID | None):
        raise ImproperlyConfigured(
            f"in BATON_LOGINS, USER has returned a {type(user).__name__}: return a str, an int, a UUID or None,"
            ' such as session.get("member_id")'
        )
    return "" if user is None else str(user)
