"""Ties unknown fields to the object that was read with them, and to the copies that provably stem from it."""

import copy
import copyreg
import dataclasses
import sys
import weakref
from dataclasses import dataclass, field
from types import FrameType
from typing import Any

from pydantic import BaseModel

from ._forms import Forms

# The functions that make a copy of their first argument. From Python 3.13 on, replace leaves that to _replace.
_COPIERS = {
    function.__code__
    for function in (getattr(dataclasses, "_replace", dataclasses.replace), getattr(copy, "_reconstruct"))
}
_NEW_OBJECT = getattr(copyreg, "__newobj__").__code__


@dataclass(eq=False)
class Origin:
    """A record or a TypedDict as it was read."""

    #: Its unknown fields. None means that there are some in or near it, but that nothing shows whose they are.
    fields: dict[str, Any] | None
    forms: Forms = field(default_factory=dict)
    #: The fields that its stored JSON lacks, and shall lack until the handler changes them: the name, the JSON and the assignments, by key.
    defaults: dict[str, tuple[str, bytes, list[Any]]] = field(default_factory=dict)
    #: The dataclasses and dicts that have this origin. The list keeps their ids in use.
    objects: list[Any] = field(default_factory=list)


_BY_ID: "weakref.WeakValueDictionary[int, Origin]" = weakref.WeakValueDictionary()


class _FieldsSet(set[str]):
    """Replaces the model_fields_set of a model. Copies of the model copy it, and neither == nor a dump looks at it."""

    origin: Origin

    def __repr__(self) -> str:
        return repr(set(self))


def origin_of(value: Any) -> Origin | None:
    if isinstance(value, BaseModel):
        return getattr(value.model_fields_set, "origin", None)
    return _BY_ID.get(id(value))


def attach(value: Any, origin: Origin) -> None:
    """Gives a value an origin. A dataclass or a dict has it only as long as the caller keeps the origin."""
    if isinstance(value, BaseModel):
        carrier = _FieldsSet(value.model_fields_set)
        carrier.origin = origin
        object.__setattr__(value, "__pydantic_fields_set__", carrier)
        return
    origin.objects.append(value)
    _BY_ID[id(value)] = origin
    if not isinstance(value, dict):
        _trace_copies(type(value))


def _trace_copies(cls: Any) -> None:
    """Lets the copies of a dataclass inherit its origin. An attribute would show in vars(), and replace would drop it."""
    create = cls.__new__
    if getattr(create, "_baton_traces", False):
        return

    def create_and_trace(cls: type, /, *args: Any, **options: Any) -> Any:
        value = create(cls) if create is object.__new__ else create(cls, *args, **options)
        original = _being_copied(sys._getframe().f_back)
        if type(original) is cls and (origin := origin_of(original)):
            attach(value, origin)
        return value

    setattr(create_and_trace, "_baton_traces", True)
    setattr(create_and_trace, "__wrapped__", cls.__init__)  # for inspect.signature
    cls.__new__ = staticmethod(create_and_trace)


def _being_copied(caller: FrameType | None) -> Any:
    if caller and caller.f_code is _NEW_OBJECT:
        caller = caller.f_back
    return caller.f_locals[caller.f_code.co_varnames[0]] if caller and caller.f_code in _COPIERS else None
