"""Compares a value with what a serializer returns for it. The results name places and types, and never quote a value.

The operator == is not enough: it rejects NaN and objects that do not define it, and a class may define it to ignore
fields. So values are compared part by part.
"""

import re
from collections import deque
from collections.abc import Mapping, Set
from datetime import datetime
from typing import Any

from langchain_core.messages import AIMessage
from langgraph.types import Send

from baton.adapter import are_same_beside_fields, is_equal, is_model, is_record, named_parts

_SCALARS = frozenset([type(None), bool, int, float, str, bytes])
_SURROGATE = re.compile("[\ud800-\udfff]")


def find_difference(value: Any, back: Any) -> str | None:
    """Returns the first part of a value that has not come back, and how it differs: "Order.note as dict"."""
    return _Comparison().compare(value, back, "")


class _Comparison:
    """A path begins at the outermost object, and is empty in the plain data around it."""

    def __init__(self) -> None:
        #: The values that enclose the present one. Under pickle, a value may contain itself.
        self._enclosing: set[int] = set()

    def compare(self, value: Any, back: Any, path: str) -> str | None:
        if id(value) in self._enclosing:
            return None
        self._enclosing.add(id(value))
        found = self._compare_by_kind(value, back, path)
        self._enclosing.remove(id(value))
        return found

    def _compare_by_kind(self, value: Any, back: Any, path: str) -> str | None:
        cls = type(value)
        place = path or cls.__qualname__
        if isinstance(value, dict) and isinstance(back, dict):
            return self._compare_dicts(value, back, path)
        if type(back) is list and (cls is tuple or isinstance(value, list)):
            return self._compare_lists(value, back, path)
        if isinstance(back, cls):  # Box(1) may come back as its subclass Box[int](1)
            if isinstance(value, (list, tuple)):
                return self._compare_lists(value, back, path)
            if isinstance(value, Set):
                return None if self._are_same_sets(value, back) else f"{place} with other elements"
            if (fields := _list_fields(value)) is not None:
                if found := self._compare_fields(fields, _list_fields(back) or {}, place):
                    return found
                if is_model(value) and not are_same_beside_fields(value, back):
                    return f"{place} with another private attribute"
                return None
        if _are_same_leaves(value, back):
            return None
        if cls is not type(back):
            return f"{place} as {'None' if back is None else type(back).__qualname__}"
        return None if cls not in _SCALARS and self._have_same_state(value, back) else f"{place} with another value"

    def _compare_lists(self, value: Any, back: Any, path: str) -> str | None:
        if len(value) != len(back):
            return f"{path or 'a list'} with another length"
        for index, (part, other) in enumerate(zip(value, back)):
            if not _is_same_scalar(part, other) and (found := self.compare(part, other, path and f"{path}[{index}]")):
                return found
        return None

    def _compare_dicts(self, value: dict[Any, Any], back: dict[Any, Any], path: str) -> str | None:
        """A path has the position of a key, because the key may be secret."""
        if value.keys() == back.keys():
            return self._compare_lists(value.values(), [back[key] for key in value], path) if value else None
        if "type" not in value and back.get("type") == "tool_call":  # a message adds this tag to its calls
            return self._compare_dicts({**value, "type": "tool_call"}, back, path)
        if self._compare_lists(value, back, path):
            return f"{path or 'a dict'} with other keys"
        return self._compare_lists(value.values(), back.values(), path)

    def _compare_fields(self, fields: Mapping[str, Any], others: Mapping[str, Any], path: str) -> str | None:
        if fields.keys() != others.keys():
            return f"{path} with other fields"
        for name, part in fields.items():
            if not _is_same_scalar(part, others[name]) and (
                found := self.compare(part, others[name], f"{path}.{name}")
            ):
                return found
        return None

    def _are_same_sets(self, value: Set[Any], back: Set[Any]) -> bool:
        others = back - value
        return len(value) == len(back) and all(
            any(not self.compare(member, other, "") for other in others) for member in value - back
        )

    def _have_same_state(self, value: Any, back: Any) -> bool:
        """Compares what `copy` would take of two objects for which == does not hold, such as arrays."""
        try:
            states = value.__reduce_ex__(4), back.__reduce_ex__(4)
        except TypeError:  # it cannot be copied
            return False
        return not self.compare(*states, "")


def _list_fields(value: Any) -> Mapping[str, Any] | None:
    """Returns None unless the value has named parts."""
    if is_model(value):
        fields = named_parts(value)
        if isinstance(value, AIMessage) and "parsed" in value.additional_kwargs:
            # ChatOpenAI puts a structured reply there as an object, and also accepts the dict that comes back.
            plain = value.model_dump(include={"additional_kwargs": {"parsed"}})["additional_kwargs"]
            fields = {**fields, "additional_kwargs": value.additional_kwargs | plain}
        if value.model_extra:  # a model that allows extra fields takes its stored computed fields for such
            return {name: part for name, part in fields.items() if name not in type(value).model_computed_fields}
        return fields
    if is_record(value):
        return named_parts(value)
    if isinstance(value, Send):
        return {"node": value.node, "arg": value.arg}
    if isinstance(value, deque):
        return {"maxlen": value.maxlen, "items": list(value)}
    return None


def _is_same_scalar(value: Any, back: Any) -> bool:
    return value is back or (type(value) in _SCALARS and type(back) is type(value) and value == back)


def _are_same_leaves(value: Any, back: Any) -> bool:
    if is_equal(value, back):
        return True
    if isinstance(value, float) and isinstance(back, float):
        return value != value and back != back
    if isinstance(value, str) and isinstance(back, str):  # a model may send a lone surrogate, which UTF-8 lacks
        return _SURROGATE.sub("?", value) == back
    if isinstance(value, datetime) and isinstance(back, datetime):  # == fails in the hour that a zone repeats
        return value.isoformat() == back.isoformat()
    return False
