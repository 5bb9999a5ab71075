"""Defaults that differ each time, such as a random id or the present time."""

import enum
import functools
import gc
import sys
from collections.abc import Callable, Hashable, MutableMapping, MutableSequence, MutableSet
from datetime import datetime, timedelta
from types import FrameType
from typing import Any

from pydantic import BaseModel

from ._parts import fields_of, inner_values, unwrap
from ._refusals import Comparison, is_runtime_object
from ._schema import Field, Schema, is_record

# The built-in functions that read a clock, chance or the process. Two results of date.today are equal, so comparing is not enough.
_SOURCES = frozenset(
    "time time_ns monotonic monotonic_ns perf_counter perf_counter_ns localtime gmtime now utcnow today"
    " random getrandbits urandom getpid gethostname".split()
)

ADVICE = "the default differs each time, so two runs would see two values: use a fixed default such as None, and assign the value in a call"
SHARED = (
    "all sessions would share a part of the default: let a default_factory make all of it anew, as copy.deepcopy does"
)


def varies(schema: Schema, field: Field, record: Any) -> bool:
    """Returns whether the default of a record's field may differ between two runs."""
    if not field.has_factory:
        return _is_time_of_import(field.default.get("default"))
    if is_runtime_object(field, record):
        return False
    factory = field.default["default_factory"]
    arguments = [fields_of(schema, record) or record] if field.default.get("default_factory_takes_data") else []
    first, reads = _watch(factory, arguments)
    try:
        Comparison(schema).check(first, factory(*arguments), "")
    except ValueError:
        return True
    return reads > 0 or _has_varying_default(schema, first)


def check_made(
    schema: Schema, value: Any, load: Callable[[], Any], load_complete: Callable[[], Any], subject: str
) -> None:
    """Raises ValueError if a validator or an initializer fills the fields that some JSON lacks with values that may differ.

    `load` has returned the value. `load_complete` parses the value's dump, which lacks nothing.
    """
    again, reads = _watch(load, [])
    try:
        Comparison(schema, allows_hidden=True).check(value, again, subject)
    except ValueError as error:
        raise ValueError(f"{str(error).partition(': ')[0]}: {ADVICE}") from None
    if not reads or any(
        field.excluded and field.has_factory for layout in schema.layouts for field in layout.fields.values()
    ):
        return
    try:
        is_for_default = (
            reads > _watch(load_complete, [])[1]
        )  # a validator that only checks a time reads the clock in both
    except ValueError:
        return
    if is_for_default:
        raise ValueError(
            f"{subject}: a validator or an initializer makes a default from the clock or from chance, and {ADVICE}"
        )


def is_shared(schema: Schema, default: Any, other: Any) -> bool:
    """Returns whether the defaults of two objects have a part in common that can be changed."""
    return not _mutable_parts(schema, default).keys().isdisjoint(_mutable_parts(schema, other))


def check_unshared(schema: Schema, subject: str) -> None:
    """Raises TypeError if the instances of a class within a type would share a default."""
    for layout in schema.layouts:
        for field in layout.fields.values():
            try:
                defaults = _make_default(field), _make_default(field)
            except Exception:  # the factory needs the other fields, or a running handler
                continue
            if is_shared(schema, *defaults):
                raise TypeError(f"{subject}: {layout.cls.__name__}.{field.name}: {SHARED}")


def _make_default(field: Field) -> Any:
    if field.has_factory:
        return field.default["default_factory"]()
    default: Hashable = field.default.get("default")
    hash(default)  # Pydantic copies a default that has no hash
    return default


def _mutable_parts(schema: Schema, value: Any) -> dict[int, Any]:
    seen = {}
    waiting = [value]
    while waiting:
        part = waiting.pop()
        if id(part) not in seen and not isinstance(part, enum.Enum):
            seen[id(part)] = part
            waiting += [unwrap(part), *inner_values(schema, part)]
    return {key: part for key, part in seen.items() if _is_mutable(part)}


def _is_mutable(value: Any) -> bool:
    if isinstance(value, BaseModel):
        return not value.model_config.get("frozen")
    return isinstance(value, (MutableSequence, MutableMapping, MutableSet)) or (
        is_record(value) and not value.__dataclass_params__.frozen
    )


def _is_time_of_import(default: object) -> bool:
    """Recognizes `created: datetime = datetime.now()`, which differs between processes."""
    return (
        isinstance(default, datetime)
        and default.microsecond != 0
        and abs(datetime.now(default.tzinfo) - default) < timedelta(days=1)
    )


def _watch(factory: Callable[..., Any], arguments: list[Any]) -> tuple[Any, int]:
    """Returns the result of a factory, and how often it has called one of _SOURCES."""
    inner = factory
    while isinstance(inner, functools.partial):
        inner = inner.func
    called = [getattr(inner, "__name__", "")]

    def note_call(frame: FrameType, event: str, function: Any) -> None:
        if event == "c_call":
            called.append(function.__name__)

    if sys.getprofile() is not None:  # a profiler could not be put back
        return factory(*arguments), sum(name in _SOURCES for name in called)
    collects = gc.isenabled()
    gc.disable()  # its callbacks and finalizers may read a clock
    sys.setprofile(note_call)
    try:
        result = factory(*arguments)
    finally:
        sys.setprofile(None)
        if collects:
            gc.enable()
    return result, sum(name in _SOURCES for name in called)


def _has_varying_default(schema: Schema, value: Any) -> bool:
    """Pydantic calls the factories of a model from native code, which _watch does not see."""
    layout = schema.layout(value)
    if layout and isinstance(value, BaseModel):
        if any(
            varies(schema, field, value) for name, field in layout.fields.items() if name not in value.model_fields_set
        ):
            return True
    return any(_has_varying_default(schema, part) for part in inner_values(schema, value))
