"""The JSON that callers get: what Pydantic writes. A value is refused if that would show an excluded field."""

import functools
from collections.abc import Iterator
from typing import Any

from pydantic import BaseModel

from ._comparison import is_equal
from ._errors import InvalidValueError
from ._json import SCALARS, encode_plain, to_plain
from ._parts import descendants, field_names, is_model, named_parts
from ._problems import describe_unwritable
from ._schema import Field, Schema, always, list_adapter, schema_of

MISTYPED = (
    "a part does not have its annotated type, so its secrets and excluded fields cannot be hidden:"
    " use an instance of the class instead of a dict, and a SecretStr instead of a str, also in a default"
)

_ANY = Schema({})


def encode_public(value: object, subject: str) -> bytes:
    """Returns the JSON of a value without an annotation. Raises ValueError with a path that begins with `subject`."""
    try:
        if type(value) in SCALARS:
            return encode_plain(value)
        if type(value) is not dict and isinstance(value, Iterator):
            value = list(value)
        plain = to_plain(value)
        text = encode_plain(plain)
    except (ValueError, TypeError):
        raise InvalidValueError(describe_unwritable(_ANY, value, (subject,))) from None
    check_hidden(value, plain, subject)
    return text


def check_hidden(value: Any, plain: Any, subject: str) -> None:
    """Raises ValueError if the dump of a value may have something that a class within the value hides."""
    if type(value) is type(plain) and is_equal(value, plain):
        return
    waiting = [value]
    seen = {}
    while waiting:
        part = waiting.pop()
        cls: Any = type(part)
        if cls in SCALARS or id(part) in seen:
            continue
        seen[id(part)] = part  # keeps the id in use
        if field_names(cls) is not None:
            _check_record(part, plain, subject)
            waiting += [getattr(part, name, None) for name in _shown_names(cls)]
            waiting += part.model_extra.values() if is_model(part) and part.model_extra else ()
        elif hasattr(cls, "__next__"):
            raise InvalidValueError(f"{subject}: the elements of an iterator cannot be checked: make it a list")
        else:
            waiting += named_parts(part).values()


def _check_record(record: Any, plain: Any, subject: str) -> None:
    cls: Any = type(record)
    schema = schema_of(cls)
    if schema.exposure:
        raise InvalidValueError(f"{subject}: {schema.exposure}")
    if not schema.may_hide:
        return
    try:  # Pydantic writes a part of another type as it is, and only warns
        list_adapter(cls).dump_python([record], mode="json", warnings="error")
    except (ValueError, TypeError):
        raise InvalidValueError(f"{subject}: {cls.__name__}: {MISTYPED}") from None
    for name, field, keys in _overridden_fields(cls):
        is_excluded = field.excludes and field.excludes(getattr(record, name))
        if is_excluded and any(type(part) is dict and keys <= part.keys() for _, part in descendants(plain)):
            raise InvalidValueError(
                f"{subject}: {cls.__name__}.{name} is excluded, but the annotation names a base class that shows it:"
                f" annotate the value as {cls.__name__}"
            )


@functools.lru_cache(maxsize=1024)
def _shown_names(cls: Any) -> list[str]:
    """Returns the fields of a record that Pydantic may write, also the computed ones."""
    schema = schema_of(cls)
    hidden = [name for name, field in schema.fields(cls).items() if field.excludes is always]
    return [name for name in field_names(cls) or () if name not in hidden] + schema.computed.get(cls, [])


@functools.lru_cache(maxsize=1024)
def _overridden_fields(cls: Any) -> list[tuple[str, Field, set[str]]]:
    """Returns the fields that a class excludes and one of its bases does not, each with the keys of this base."""
    fields = schema_of(cls).fields(cls)
    found = []
    for base in cls.__mro__[1:]:
        if base is not BaseModel and field_names(base):
            shown = {name: field.key for name, field in schema_of(base).fields(base).items() if not field.excludes}
            found += [(name, fields[name], set(shown.values())) for name in shown if fields[name].excludes]
    return found
