"""Hashes of values that are the same in each process."""

import dataclasses
import datetime
import enum
import hashlib
import ipaddress
import json
import secrets
from collections import deque
from collections.abc import Callable, Mapping, Set
from decimal import Decimal
from fractions import Fraction
from pathlib import PurePath
from typing import Any
from uuid import UUID

from langchain_core.messages import AIMessage, BaseMessage
from langgraph.types import Send
from pydantic import AnyUrl, BaseModel, SecretBytes, SecretStr

# The text of these has their whole value.
_PRINTABLE = (
    Decimal,
    Fraction,
    complex,
    datetime.date,
    datetime.time,
    datetime.timedelta,
    UUID,
    PurePath,
    AnyUrl,
    ipaddress.IPv4Address,
    ipaddress.IPv6Address,
)


class Opaque(Exception):
    """A value cannot be compared between processes. The argument describes it."""


def fingerprint(value: Any) -> str:
    return _hash(value, _refuse)


def sketch(value: Any) -> str:
    """Is fingerprint for any value. An opaque part counts by its repr, so the result may differ in another process."""
    try:
        return _hash(value, repr)
    except Opaque:
        return secrets.token_hex(16)


def _refuse(value: Any) -> str:
    raise Opaque(f"a value of the type {type(value).__qualname__}")


def _hash(value: Any, opaque: Callable[[Any], str]) -> str:
    try:
        return hashlib.sha256(json.dumps(_describe(value, opaque)).encode()).hexdigest()[:32]
    except RecursionError:
        raise Opaque("a value that contains itself") from None


def _describe(value: Any, opaque: Callable[[Any], str]) -> Any:
    name = type(value).__qualname__
    if isinstance(value, enum.Enum):
        return [name, _describe(value.value, opaque)]
    if value is None or isinstance(value, (str, int, float)):
        return value
    if isinstance(value, (list, tuple, deque)):  # the serializer returns a tuple as a list
        return ["list", *(_describe(item, opaque) for item in value)]
    if isinstance(value, Mapping):
        return ["map", *sorted(_hash(item, opaque) for item in value.items())]
    if isinstance(value, Set):
        return ["set", *sorted(_hash(item, opaque) for item in value)]
    if isinstance(value, (bytes, bytearray)):
        return ["bytes", value.hex()]
    if isinstance(value, _PRINTABLE):
        return [name, str(value)]
    if isinstance(value, (SecretStr, SecretBytes)):
        return _describe(value.get_secret_value(), opaque)
    if isinstance(value, AIMessage):  # its ids and its metadata differ in each run of a model
        return [
            name,
            _describe([value.name, value.content, [[call["name"], call["args"]] for call in value.tool_calls]], opaque),
        ]
    if isinstance(value, BaseMessage):
        return [name, _describe({**dict(value), "id": None, "tool_call_id": None}, opaque)]
    if isinstance(value, Send):
        return [name, _describe([value.node, value.arg], opaque)]
    if isinstance(value, BaseModel):
        return [name, _describe(dict(BaseModel.__iter__(value)), opaque)]
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return [
            name,
            _describe({field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)}, opaque),
        ]
    return [name, opaque(value)]
