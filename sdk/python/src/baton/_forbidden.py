"""The stored fields that extra="forbid" rejects. Another version of the app has written them."""

import json
from typing import Any

from pydantic import ValidationError

from ._json import encode_plain

#: The rest of an error's location, and whether the error is about an extra field.
_Problem = tuple[tuple[Any, ...], bool]
#: Keys, each with its object.
_Extras = list[tuple[dict[str, Any], str]]


def drop_forbidden(text: bytes, error: ValidationError) -> bytes | None:
    """Returns stored JSON without the fields that were rejected as extra, or None if something else is wrong with it."""
    stored = json.loads(text)
    extras = _find(
        stored,
        [
            (problem["loc"], problem["type"] in ("extra_forbidden", "unexpected_keyword_argument"))
            for problem in error.errors()
        ],
    )
    for parent, key in extras or ():
        parent.pop(key, None)
    return encode_plain(stored) if extras else None


def _find(stored: Any, problems: list[_Problem]) -> _Extras | None:
    """Returns the fewest keys without which some JSON has none of its problems, or None if there are no such keys."""
    groups: dict[Any, list[_Problem]] = {}
    for location, is_extra in problems:
        if not location:
            return None
        groups.setdefault(location[0], []).append((location[1:], is_extra))
    found = [_find_below(stored, step, group) for step, group in groups.items()]
    if None not in found:
        return [extra for extras in found for extra in extras or ()]
    # In a union, a step names a member, and one member is enough. Its tag may also be a key.
    members = [
        group
        for step, group in groups.items()
        if not _has(stored, step) or (type(stored) is dict and step in stored.values())
    ]
    return min(filter(None, (_find(stored, group) for group in members)), key=len, default=None)


def _find_below(stored: Any, step: Any, problems: list[_Problem]) -> _Extras | None:
    if not _has(stored, step):
        return None
    return [(stored, step)] if problems == [((), True)] and type(stored) is dict else _find(stored[step], problems)


def _has(stored: Any, step: Any) -> bool:
    return step in (stored if type(stored) is dict else range(len(stored)) if type(stored) is list else ())
