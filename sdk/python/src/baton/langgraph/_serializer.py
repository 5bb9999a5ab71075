"""Checks that objects come back from LangGraph's serializer.

That serializer returns None or a dict, without an error, for an object that it cannot build again. The graph would go
on with that, and its next checkpoint would replace the stored object.
"""

import dataclasses
from collections import deque
from collections.abc import Iterator, Mapping, Set
from typing import Any

import ormsgpack
from langchain_core.messages import BaseMessage
from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.checkpoint.serde.encrypted import EncryptedSerializer
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from langgraph.types import Send
from pydantic import BaseModel

from baton import AppError

_SCALARS = frozenset([type(None), bool, int, float, str, bytes])
# LangChain's own messages always come back. They are most of a long thread, so neither check builds them again.
_MESSAGES = "langchain_core.messages."


class CheckedSerializer(SerializerProtocol):
    """Wraps a serializer, and raises an AppError for an object that would come back as None or as a dict."""

    def __init__(self, serde: SerializerProtocol) -> None:
        self._serde = serde

    def dumps_typed(self, obj: Any) -> tuple[str, bytes]:
        data = self._serde.dumps_typed(obj)
        for one in _find_objects(obj):
            alone = self._serde.dumps_typed(one)
            losses = _compare(one, self._serde.loads_typed(alone), type(one).__qualname__)
            if lost := next(losses, None) or _find_unreadable(self._serde, *alone):
                raise AppError(
                    "unstorable_value",
                    f"LangGraph's serializer would return {lost} as None or as a dict: use plain data there, as from"
                    " model_dump(), or a class at the top level of a module, whose constructor takes all its fields",
                    permanent=True,
                )
        return data

    def loads_typed(self, data: tuple[str, bytes]) -> Any:
        value = self._serde.loads_typed(data)
        if lost := _find_unreadable(self._serde, *data):
            raise AppError(
                "unreadable_value",
                f"the thread has an object of the class {lost}, which this app cannot build: keep that class under"
                " that name, let it accept the stored fields, and allow it in the serializer; or delete the thread",
                permanent=True,
            )
        return value


def _find_objects(value: Any) -> list[Any]:
    """Returns the outermost parts of a value that are not known to come back."""
    kind = type(value)
    if kind is list or kind is tuple or kind is dict:
        parts = value.values() if kind is dict else value
        return [one for part in parts if type(part) not in _SCALARS for one in _find_objects(part)]
    if kind is Send:
        return _find_objects(value.arg)
    if kind.__module__.startswith(_MESSAGES) and isinstance(value, BaseMessage):
        return [value] if _find_objects([vars(value), value.model_extra]) else []
    return [] if kind in _SCALARS else [value]


def _compare(value: Any, copy: Any, path: str) -> Iterator[str]:
    """Yields the path of each part of a value that its copy has as None or as a dict."""
    if value is None:
        return
    if copy is None or (isinstance(copy, dict) and not isinstance(value, Mapping)):
        yield path
    elif isinstance(value, Set):
        if isinstance(copy, Set) and None in copy and None not in value:
            yield f"an element of {path}"
    else:
        copies = _list_parts(copy)
        for step, part in _list_parts(value).items():
            yield from _compare(part, copies.get(step), path + step)


def _list_parts(value: Any) -> dict[str, Any]:
    """Returns the parts of a value by the last step of their paths. It leaves out keys, which may be secret."""
    if isinstance(value, (list, tuple, deque, Mapping)):
        parts = value.values() if isinstance(value, Mapping) else value
        return {f"[{index}]": part for index, part in enumerate(parts)}
    if isinstance(value, Send):
        return {".arg": value.arg}
    if isinstance(value, BaseModel):
        names = [*type(value).model_fields, *(value.model_extra or ())]
    elif dataclasses.is_dataclass(value):
        names = [field.name for field in dataclasses.fields(value)]
    else:
        names = []
    return {f".{name}": getattr(value, name, None) for name in names}


def _find_unreadable(serde: SerializerProtocol, format: str, data: bytes) -> str | None:
    """Returns the class of a stored object that the serializer does not build, if there is one.

    In MessagePack each object is an extension, which begins with the module and the name of its class.
    """
    if isinstance(serde, EncryptedSerializer):
        format, _, cipher = format.partition("+")
        return _find_unreadable(serde.serde, format, serde.cipher.decrypt(cipher, data) if cipher else data)
    if format != "msgpack" or not isinstance(serde, JsonPlusSerializer):
        return None
    lost = []

    def check_extension(code: int, content: bytes) -> None:
        fields = ormsgpack.unpackb(content, ext_hook=check_extension, option=ormsgpack.OPT_NON_STR_KEYS)
        name = ".".join(part for part in fields[:2] if isinstance(part, str)) if isinstance(fields, list) else ""
        if not name.startswith(_MESSAGES):
            built = serde.loads_typed((format, ormsgpack.packb(ormsgpack.Ext(code, content))))
            if built is None or type(built) is dict or _has_raw_field(built):
                lost.append(name)

    ormsgpack.unpackb(data, ext_hook=check_extension, option=ormsgpack.OPT_NON_STR_KEYS)
    return lost[0] if lost else None


def _has_raw_field(value: Any) -> bool:
    """The serializer builds a model that no longer validates without validation, so the models within it stay dicts."""
    if not isinstance(value, BaseModel):
        return False
    try:
        value.model_dump(include={name for name, part in vars(value).items() if _has_dict(part)}, warnings="error")
    except ValueError:
        return True
    return False


def _has_dict(value: Any) -> bool:
    return type(value) is dict or (type(value) is list and any(map(_has_dict, value)))
