"""The parts of a value, and their places in its dump. A dump is a value's JSON as dicts, lists and scalars.

A record is an instance of a model or a dataclass.
"""

import dataclasses
import functools
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Any, Literal, get_args, get_origin

from pydantic import BaseModel, RootModel, Secret, SecretBytes, SecretStr
from pydantic.fields import FieldInfo

from ._json import SCALARS
from ._schema import Schema

#: The subject, such as "state", and then the names, keys and indexes that lead to a part.
Path = tuple[Any, ...]

SECRETS = (Secret, SecretStr, SecretBytes)
SETS = (set, frozenset)
SEQUENCES = (list, tuple, deque)
#: The value of a field that was deleted.
ABSENT: Any = object()


@functools.lru_cache(maxsize=1024)
def field_names(cls: Any) -> tuple[str, ...] | None:
    """Returns None unless the class is that of a record."""
    if issubclass(cls, BaseModel):
        return tuple(cls.model_fields)
    return tuple(field.name for field in dataclasses.fields(cls)) if dataclasses.is_dataclass(cls) else None


def is_record(value: Any) -> bool:
    """Returns whether the value is an instance of a model or a dataclass."""
    cls: Any = type(value)
    return field_names(cls) is not None


def is_model(value: Any) -> bool:
    """Returns whether the value is a Pydantic model, several times faster than isinstance, which runs Python code."""
    return BaseModel in type(value).__mro__


def unwrap(value: Any) -> Any:
    """Returns the value whose JSON a RootModel has."""
    while RootModel in type(value).__mro__:
        value = value.root
    return value


def named_parts(value: Any) -> Mapping[Any, Any]:
    """Returns the parts of a record or a container, by name, key or index."""
    cls: Any = type(value)
    if (names := field_names(cls)) is not None:
        fields = {name: getattr(value, name, ABSENT) for name in names}
        return fields | value.model_extra if is_model(value) and value.model_extra else fields
    if isinstance(value, SEQUENCES + SETS):
        return dict(enumerate(value))
    return value if isinstance(value, Mapping) else {}


def descendants(value: Any, path: Path = ()) -> Iterator[tuple[Path, Any]]:
    """Yields a value and all that it contains, each once and with its path, but no scalars."""
    waiting = [(path, value)]
    seen = {}
    while waiting:
        path, part = waiting.pop()
        if id(part) not in seen:
            seen[id(part)] = part  # keeps the id in use
            yield path, part
            waiting += [
                ((*path, name), inner) for name, inner in named_parts(part).items() if type(inner) not in SCALARS
            ]


def placed_parts(schema: Schema, value: Any, plain: Any) -> Mapping[Any, Any]:
    """Returns the parts of a value by their keys or indexes in `plain`, which is the value's dump.

    A serializer of the application may have moved the parts, so the caller must check whatever it makes of them.
    """
    if type(plain) is list:
        return dict(enumerate(value)) if isinstance(value, SEQUENCES + SETS) and len(value) == len(plain) else {}
    if type(plain) is not dict:
        return {}
    if is_record(value):
        fields = schema.fields(type(value))
        keyed = {fields[name].key if name in fields else name: part for name, part in named_parts(value).items()}
        return {key: part for key, part in keyed.items() if key in plain}
    if not isinstance(value, Mapping):
        return {}
    if len(value) == len(plain) and value.keys() != plain.keys():  # the keys were converted to strings
        return dict(zip(plain, value.values()))
    return {key: part for key, part in value.items() if key in plain}


def unset_nones(model: BaseModel) -> set[str]:
    """Returns the names of the fields that are None, and were never set. A patch leaves such fields alone."""
    fields = vars(model)
    return {name for name in type(model).model_fields.keys() - model.model_fields_set if fields.get(name, 0) is None}


def unset_defaults(model: BaseModel) -> set[str]:
    """Returns the names of the fields that were never set, and that get the same value again if the JSON lacks them.

    That leaves out a Literal of one value, because it may be the tag of a union.
    """
    fields, values = type(model).model_fields, vars(model)
    unset = (fields.keys() & values.keys()) - model.model_fields_set
    return unset_nones(model) | {
        name for name in unset if not _is_tag(fields[name]) and _is_default(fields[name], values[name])
    }


def _is_tag(field: FieldInfo) -> bool:
    return get_origin(field.annotation) is Literal and len(get_args(field.annotation)) == 1


def _is_default(field: FieldInfo, value: Any) -> bool:
    factory: Any = field.default_factory
    if factory is None:
        return (value == field.default) is True
    if is_model(value):
        return factory is type(value) and unset_defaults(value) == type(value).model_fields.keys()
    code = getattr(factory, "__code__", None)
    is_constant = code is not None and not (
        code.co_names or code.co_freevars or code.co_argcount
    )  # so it reads no clock
    return (is_constant or factory in (*SEQUENCES, *SETS, dict, str)) and bool(value == factory())
