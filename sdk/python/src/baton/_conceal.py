"""Keeps excluded fields from callers where Pydantic would write them."""

import enum
import functools
import sys
from collections.abc import Callable, Generator, Iterator
from types import FrameType
from typing import Any

from pydantic import BaseModel, RootModel, TypeAdapter

from ._parts import descendants, parts
from ._schema import Layout, Schema, is_record, own_layout, schema_of


def conceal(schema: Schema, value: Any, plain: Any, path: str, dump: Callable[[Any], Any]) -> None:
    """Corrects a dump for callers where Pydantic had no annotation to follow, and refuses one that has lost or shows something.

    Pydantic then writes the excluded fields of a dataclass, merges the keys 1 and "1", and may write NaN as null.
    """
    if _correct(schema, value, plain, path) or schema.runs_code:
        _check_results(schema, value, plain, path, dump)


def check_hidden(adapter: TypeAdapter[Any], value: Any, path: str) -> None:
    """Refuses a value that does not fit its type. Pydantic would write such a part as it is, with all that the type hides."""
    try:
        adapter.serializer.to_python(value, mode="json", warnings="error")
    except (ValueError, TypeError):
        raise ValueError(
            f"{path}: a part does not have its annotated type, so its secrets and excluded fields cannot be hidden:"
            " use an instance of the class instead of a dict, and a SecretStr instead of a str"
        ) from None


@functools.lru_cache(maxsize=1024)
def _adapter_of(cls: type) -> TypeAdapter[Any]:
    return TypeAdapter(cls)


def _correct(schema: Schema, value: Any, plain: Any, path: str) -> bool:
    """Returns whether a part has a serializer or a computed field, whose result is not among the parts."""
    cls: type = type(value)
    if isinstance(value, enum.Enum):
        return _correct(schema, value.value, plain, path)
    if isinstance(value, float):
        if plain is None and value - value != 0:
            raise ValueError(f"{path}: JSON has no NaN and no infinity: use None or a string")
        return False
    runs_code = False
    if is_record(value):
        own = schema_of(cls)
        runs_code = own is not None and own.runs_code
        if own and own.hides:
            check_hidden(_adapter_of(cls), value, path)
        elif own and BaseModel in cls.__mro__ and not (own.has_any or runs_code or own.has_subclasses()):
            return False
        if RootModel in cls.__mro__:
            return _correct(own if own and own.has_any else schema, value.root, plain, path) or runs_code
        if type(plain) is dict:
            for key, _ in _exposed(cls, schema.layout(value)):
                plain.pop(key, None)
        schema = own if own and own.has_any else schema
    elif isinstance(value, dict):
        if type(plain) is dict and len(plain) < len(value) and not all(type(key) is str for key in value):
            raise ValueError(f"{path}: two keys are the same in JSON: use strings as keys")
    elif schema.has_any and hasattr(cls, "__next__") and any(_objects(plain)):
        raise ValueError(f"{path}: the excluded fields of an iterator's elements cannot be hidden: make it a list")
    for place, part in parts(schema, value, plain):
        runs_code |= _correct(schema, part, plain[place], f"{path}.{place}")
    return runs_code


@functools.lru_cache(maxsize=1024)
def _exposed(cls: type, layout: Layout | None) -> list[tuple[str, frozenset[str]]]:
    """Returns the keys under which a class's excluded fields may be written, each with all keys of such an object.

    That happens to a dataclass without an annotation, and to a subclass under the annotation of a base that shows the field.
    """
    fields = layout.fields if layout else {}
    hidden = [name for name, field in fields.items() if field.excluded]
    exposed = [] if issubclass(cls, BaseModel) else [(name, frozenset(fields)) for name in hidden]
    for base in cls.__mro__[1:] if hidden else ():
        if base is not BaseModel and (issubclass(base, BaseModel) or hasattr(base, "__dataclass_fields__")):
            shown = {name: field.key for name, field in own_layout(base).fields.items() if not field.excluded}
            exposed += [(shown[name], frozenset(shown.values())) for name in hidden if name in shown]
    return exposed


def _check_results(schema: Schema, value: Any, plain: Any, path: str, dump: Callable[[Any], Any]) -> None:
    """Refuses a dump in which a serializer or a computed field has put an object with its excluded fields."""
    results = _results(dump, value)
    objects = set(_objects(plain))
    if any(isinstance(part, Iterator) and not isinstance(part, Generator) for part in descendants(schema, results)):
        if any(any(_objects(part)) for part in (plain.values() if type(plain) is dict else [plain])):
            raise ValueError(
                f"{path}: a serializer or a computed field returns an iterator, whose excluded fields cannot be hidden: return a list"
            )
    found = list(descendants(schema, [value, results]))
    cached = [
        vars(part).get(name)
        for part in found
        if isinstance(part, BaseModel)
        for name in type(part).__pydantic_computed_fields__
    ]
    records: dict[type, Any] = {type(part): part for part in [*found, *descendants(schema, cached)] if is_record(part)}
    for cls, record in records.items():
        for key, keys in _exposed(cls, schema.layout(record)):
            if any(keys <= other for other in objects):
                raise ValueError(
                    f"{path}: a serializer or a computed field would show the excluded field {cls.__name__}.{key}:"
                    f" name {cls.__name__} in the annotation of its result"
                )


def _results(dump: Callable[[Any], Any], value: Any) -> list[Any]:
    """Returns what the functions that Pydantic calls during a dump return or yield. It offers no other way to see that."""
    results: list[Any] = []
    depth = 0

    def note(frame: FrameType, event: str, result: Any) -> None:
        nonlocal depth
        if event == "call":
            depth += 1
        elif event == "return":
            depth -= 1
            if depth and (depth == 1 or not isinstance(result, Iterator)):  # a helper's iterator is not written
                results.append(result)

    if sys.getprofile() is None:  # a profiler could not be put back
        sys.setprofile(note)
        try:
            dump(value)
        finally:
            sys.setprofile(None)
    return results


def _objects(plain: Any) -> Iterator[frozenset[str]]:
    """Yields the keys of each object within some JSON."""
    if type(plain) is dict:
        yield frozenset(plain)
    for part in plain.values() if type(plain) is dict else plain if type(plain) is list else ():
        yield from _objects(part)
