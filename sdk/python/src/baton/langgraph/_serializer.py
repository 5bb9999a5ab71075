"""Checks that values come back from LangGraph's serializer.

That serializer raises no error for what it cannot build again: it returns None, a dict, or a model without some of its
values. The graph would go on with that, and its next checkpoint would replace the stored object.
"""

import logging
from collections.abc import Iterable, Sequence
from enum import Enum
from typing import Any

import ormsgpack
from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.checkpoint.serde.encrypted import EncryptedSerializer
from langgraph.checkpoint.serde.jsonplus import JsonPlusSerializer
from pydantic import BaseModel

from baton import AppError
from baton.adapter import is_record, named_parts, unwrap

from ._differences import find_difference

log = logging.getLogger("baton")

# LangChain's own messages keep any stored field. They are most of a long thread, so a read does not build them twice.
_MESSAGES = "langchain_core.messages."


class CheckedSerializer(SerializerProtocol):
    """Wraps a serializer. It raises an AppError for a value that writing or loading would change."""

    def __init__(self, serde: SerializerProtocol) -> None:
        self._serde = serde

    def dumps_typed(self, obj: Any, parts: Iterable[Sequence[Any]] = ()) -> tuple[str, bytes]:
        """`parts` are the keys and values of the state that `obj` contains. A refusal names the key, and is logged."""
        data = self._try_dump(obj)
        if not isinstance(data, str):
            return data
        place = "a value"
        for key, part in parts:
            if isinstance(problem := self._try_dump(part), str):
                place = f"the key {key!r}"
                data = problem
                break
        refusal = _refuse_write(place, data)
        log.error("%s", refusal)
        raise refusal

    def _try_dump(self, obj: Any) -> tuple[str, bytes] | str:
        """Returns the serialized value, or why it is refused."""
        try:
            data = self._serde.dumps_typed(obj)
        except TypeError as error:
            return f"fails ({error})"
        if change := find_difference(obj, self._serde.loads_typed(data)):
            return f"would return {change}"
        if loss := _find_loss(self._serde, *data):
            return f"could not read back {loss}"
        return data

    def loads_typed(self, data: tuple[str, bytes]) -> Any:
        value = self._serde.loads_typed(data)
        if loss := _find_loss(self._serde, *data):
            raise AppError(
                "unreadable_value",
                f"the thread has {loss}, which this app cannot load: keep that class under that name, allow it in"
                ' the serializer, let it keep all stored fields, as a model does with extra="allow", and let its'
                " validators and aliases leave stored values as they are;"
                " or deploy the app that has stored it, or delete the thread",
                permanent=True,
            )
        return value


def _refuse_write(place: str, problem: str) -> AppError:
    return AppError(
        "unstorable_value",
        f"cannot store {place}, because LangGraph's serializer {problem}:"
        " use plain data there, or a class at the top level of a module whose"
        " constructor takes all its fields by name and leaves them as they are. In a model, annotate each field with"
        " its exact class, exclude none, keep no data in private attributes, and set validate_by_name=True for aliases",
        permanent=True,
    )


def _find_loss(serde: SerializerProtocol, format: str, data: bytes) -> str | None:
    """Returns a stored object that the serializer does not build, or a field that it drops or changes, if any.

    In MessagePack each object is an extension: a list of the module and the name of its class, and of its content.
    """
    if isinstance(serde, EncryptedSerializer):
        format, _, cipher = format.partition("+")
        return _find_loss(serde.serde, format, serde.cipher.decrypt(cipher, data) if cipher else data)
    if format != "msgpack" or not isinstance(serde, JsonPlusSerializer):
        return None
    losses: list[str] = []

    def build(code: int, content: bytes) -> Any:
        return serde.loads_typed((format, ormsgpack.packb(ormsgpack.Ext(code, content))))

    def read_fields(code: int, content: bytes) -> Any:
        return ormsgpack.unpackb(content, ext_hook=build, option=ormsgpack.OPT_NON_STR_KEYS)[2]

    def check_extension(code: int, content: bytes) -> None:
        stored = ormsgpack.unpackb(content, ext_hook=check_extension, option=ormsgpack.OPT_NON_STR_KEYS)
        name = ".".join(part for part in stored[:2] if isinstance(part, str)) if isinstance(stored, list) else ""
        if losses or name.startswith(_MESSAGES):
            return
        built = build(code, content)
        if built is None or type(built) is dict or _has_raw_field(built):
            losses.append(f"an object of the class {name}")
        elif is_record(built) or isinstance(built, Enum):
            new_format, written = serde.dumps_typed(built)
            if new_format != format or written.endswith(content):
                return
            fields = ormsgpack.unpackb(written, ext_hook=read_fields, option=ormsgpack.OPT_NON_STR_KEYS)
            if (path := _find_change(read_fields(code, content), fields, built)) is not None:
                losses.append(f"the value {name}{path}")

    ormsgpack.unpackb(data, ext_hook=check_extension, option=ormsgpack.OPT_NON_STR_KEYS)
    return losses[0] if losses else None


def _find_change(stored: Any, written: Any, built: Any) -> str | None:
    """Returns the path of a stored part that is missing or different when the object built of it is written again.

    The object may have gained fields, and its computed fields may differ. A path has the position of a dict's key,
    which may be secret.
    """
    built = unwrap(built)
    is_list = type(stored) is list and type(written) is list and len(stored) == len(written)
    if not (is_list or (type(stored) is dict and type(written) is dict)):
        return "" if find_difference(stored, written) else None
    kept = named_parts(written)
    parts = named_parts(built)
    computed = type(built).model_computed_fields if isinstance(built, BaseModel) else ()
    for index, (key, part) in enumerate(named_parts(stored).items()):
        rest = None if key in computed else _find_change(part, kept[key], parts.get(key)) if key in kept else ""
        if rest is not None:
            return (f".{key}" if is_record(built) else f"[{index}]") + rest
    return None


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
