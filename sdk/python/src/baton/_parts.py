"""The parts of a value, and their places in its JSON."""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from pydantic import BaseModel, RootModel, Secret, SecretBytes, SecretStr

from ._json import SCALARS, to_plain
from ._schema import Field, Schema

SECRETS = (Secret, SecretStr, SecretBytes)
SETS = (set, frozenset)
SEQUENCES = (list, tuple, deque)
#: The value of a field that was deleted.
ABSENT: Any = object()


def unwrap(value: Any) -> Any:
    """Returns the value whose JSON a RootModel or a secret has."""
    while True:
        if RootModel in type(value).__mro__:
            value = value.root
        elif isinstance(value, SECRETS):
            value = value.get_secret_value()
        else:
            return value


def fields_of(schema: Schema, value: Any) -> dict[str, Any] | None:
    """Returns the fields of a record by name, also the extra ones, or None for another value."""
    layout = schema.layout(value)
    if layout is None:
        return None
    if not isinstance(value, BaseModel):
        return {name: getattr(value, name, ABSENT) for name in layout.fields}
    own = vars(value)
    return {name: own.get(name, ABSENT) for name in type(value).__pydantic_fields__} | (value.__pydantic_extra__ or {})


def named_parts(schema: Schema, value: Any) -> Iterable[tuple[Any, Any]]:
    """Returns the parts of a container or a record, each with its key, index or name."""
    if isinstance(value, Mapping):
        return value.items()
    if isinstance(value, SEQUENCES + SETS):
        return enumerate(value)
    return (fields_of(schema, value) or {}).items()


def equal_members(value: Iterable[Any], other: Iterable[Any]) -> list[tuple[Any, Any]]:
    """Returns the members that two sets share and that are no scalars, each as it is in the one and in the other."""
    others = {member: member for member in other if type(member) not in SCALARS}
    return [(member, others[member]) for member in value if member in others]


def inner_values(schema: Schema, value: Any) -> list[Any]:
    return [part for _, part in named_parts(schema, value)]


def descendants(schema: Schema, value: Any) -> Iterator[Any]:
    """Yields a value and all that it contains, each once, but no scalars."""
    waiting = [value]
    seen = {}
    while waiting:
        part = unwrap(waiting.pop())
        if type(part) not in SCALARS and id(part) not in seen:
            seen[id(part)] = part
            yield part
            waiting += inner_values(schema, part)


def assignments(schema: Schema, record: Any, name: str) -> list[Any]:
    """Returns what changes when a field of a model is first assigned: this field, or one within its value."""
    inner = [
        set(part.model_fields_set)
        for part in descendants(schema, getattr(record, name, None))
        if isinstance(part, BaseModel)
    ]
    return [isinstance(record, BaseModel) and name in record.model_fields_set, *inner]


def parts(schema: Schema, value: Any, plain: Any) -> Iterator[tuple[Any, Any]]:
    """Yields the key or index in `plain`, which is the dump of a value, of each part that is no scalar, with that part."""
    found: Any = ()
    if type(plain) is list:
        if isinstance(value, SEQUENCES + SETS) and len(value) == len(plain):
            found = enumerate(value)
    elif type(plain) is dict:
        if isinstance(value, Mapping):
            in_order = len(value) == len(plain) and value.keys() != plain.keys()  # the keys were converted
            found = (
                zip(plain, value.values()) if in_order else [(key, part) for key, part in value.items() if key in plain]
            )
        elif layout := schema.layout(value):
            named = (fields_of(schema, value) or {}).items()
            keyed = [
                (layout.fields[name].key if name in layout.fields and layout.fields[name].key in plain else name, part)
                for name, part in named
            ]
            found = [(key, part) for key, part in keyed if key in plain]
    return ((place, part) for place, part in found if type(part) not in SCALARS)


def reveal(schema: Schema, value: Any, plain: Any, bytes_mode: str = "utf8") -> Any:
    """Returns the dump of a value with its secrets and its excluded fields. It changes `plain`."""
    while RootModel in type(value).__mro__:
        value = value.root
    if isinstance(value, SECRETS):
        is_masked = plain == to_plain(value)  # or else a serializer of the application has written it
        return (
            reveal(schema, value.get_secret_value(), to_plain(value.get_secret_value(), bytes_mode), bytes_mode)
            if is_masked
            else plain
        )
    layout = schema.layout(value)
    if layout and type(plain) is dict:
        bytes_mode = layout.bytes_mode
        for field in layout.fields.values():
            if field.excluded and field.key not in plain:
                _add_excluded(value, field, plain, bytes_mode)
    for place, part in parts(schema, value, plain):
        plain[place] = reveal(schema, part, plain[place], bytes_mode)
    return plain


def _add_excluded(record: Any, field: Field, plain: dict[str, Any], bytes_mode: str) -> None:
    value = getattr(record, field.name, ABSENT)
    if (
        value is None
        and field.default.get("default", ABSENT) is None
        and field.default["schema"]["type"] not in ("nullable", "any")
    ):
        return  # the type rejects its own default
    try:
        plain[field.key] = to_plain(value, bytes_mode)
    except ValueError:
        pass  # a validator may make it again; if none does, the comparison refuses the value
