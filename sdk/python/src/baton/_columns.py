"""A quick proof that two values are the same, for the common classes.

It compares all parts of one depth and one class as two lists, so that the loops run in native code.
"""

import enum
import functools
from collections.abc import Callable, Iterable
from datetime import date, datetime, timedelta
from decimal import Decimal
from itertools import compress, repeat
from operator import attrgetter, iadd, is_
from typing import Any
from uuid import UUID

from pydantic import BaseModel

from ._json import SCALARS
from ._parts import field_names

#: The classes for which == is enough.
_LEAVES = SCALARS | {float, bytes, Decimal, UUID, date, timedelta}
_get_fold = attrgetter("fold")
_get_extra = attrgetter("model_extra")

#: Compares two lists whose elements all have one class. Its third argument is that of are_surely_same.
_Check = Callable[[list[Any], list[Any], bool], bool]


def are_surely_same(values: list[Any], backs: list[Any], are_equal: bool = False) -> bool:
    """Returns false if two lists differ, or have a part of an uncommon class. With `are_equal`, == is known to hold."""
    classes: list[Any] = list(map(type, values))
    if classes != list(map(type, backs)):
        return False
    distinct = set(classes)
    if distinct <= _LEAVES:
        return are_equal or values == backs
    if len(distinct) == 1:
        return _check_for(classes[0])(values, backs, are_equal)
    for cls in distinct - _LEAVES if are_equal else distinct:
        chosen = list(map(is_, classes, repeat(cls)))
        if not _check_for(cls)(list(compress(values, chosen)), list(compress(backs, chosen)), are_equal):
            return False
    return True


@functools.lru_cache(maxsize=1024)
def _check_for(cls: Any) -> _Check:
    if cls in _LEAVES or issubclass(cls, enum.Enum):
        return lambda values, backs, are_equal: values == backs
    if cls is datetime:
        return lambda values, backs, are_equal: (are_equal or values == backs) and _agree(_get_fold, values, backs)
    if cls in (list, tuple):
        return _check_sequences
    if cls in (set, frozenset):
        return lambda values, backs, are_equal: _check_sequences(values, backs, False)
    if cls is dict:
        return _check_dicts
    names = field_names(cls)
    if not names or (issubclass(cls, BaseModel) and cls.model_config.get("extra") == "allow"):
        return lambda values, backs, are_equal: False
    get_fields = attrgetter(*names) if len(names) > 1 else attrgetter(*names, *names)  # one name gives no tuple
    if issubclass(cls, BaseModel) and cls.model_post_init is BaseModel.model_post_init:  # it has no private attribute
        return functools.partial(_check_plain_models, get_fields, cls.__eq__ is BaseModel.__eq__)
    if issubclass(cls, BaseModel):
        return functools.partial(_check_models, get_fields, cls.__eq__ is BaseModel.__eq__)
    return functools.partial(_check_dataclasses, get_fields)


def _check_sequences(values: list[Any], backs: list[Any], are_equal: bool) -> bool:
    return (are_equal or _agree(len, values, backs)) and are_surely_same(_flatten(values), _flatten(backs), are_equal)


def _check_dicts(values: list[Any], backs: list[Any], are_equal: bool) -> bool:
    return _check_sequences(values, backs, False) and are_surely_same(
        _flatten(map(dict.values, values)), _flatten(map(dict.values, backs)), are_equal
    )


def _check_plain_models(
    get_fields: Any, has_base_eq: bool, values: list[Any], backs: list[Any], are_equal: bool
) -> bool:
    """Does without the __eq__ of BaseModel, which is slow."""
    if any(map(_get_extra, values)) or any(map(_get_extra, backs)):
        return False
    fields, others = _flatten(map(get_fields, values)), _flatten(map(get_fields, backs))
    return are_surely_same(fields, others, are_equal and has_base_eq)


def _check_models(get_fields: Any, has_base_eq: bool, values: list[Any], backs: list[Any], are_equal: bool) -> bool:
    """The __eq__ of BaseModel compares all fields, and the private attributes."""
    if not (are_equal and has_base_eq) and not all(map(BaseModel.__eq__, values, backs)):
        return False
    return are_surely_same(_flatten(map(get_fields, values)), _flatten(map(get_fields, backs)), True)


def _check_dataclasses(get_fields: Any, values: list[Any], backs: list[Any], are_equal: bool) -> bool:
    """The __eq__ of a dataclass may ignore fields, and compare other attributes."""
    if not are_equal and values != backs:
        return False
    if hasattr(values[0], "__dict__") and not _agree(len, map(vars, values), map(vars, backs)):
        return False
    return are_surely_same(_flatten(map(get_fields, values)), _flatten(map(get_fields, backs)), False)


def _agree(get: Callable[[Any], Any], values: Iterable[Any], backs: Iterable[Any]) -> bool:
    return list(map(get, values)) == list(map(get, backs))


def _flatten(rows: Iterable[Iterable[Any]]) -> list[Any]:
    return functools.reduce(iadd, rows, [])
