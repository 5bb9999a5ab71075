"""Hashes of values that are the same in each process."""

import dataclasses
import datetime
import enum
import hashlib
import ipaddress
import json
from collections import deque
from collections.abc import Mapping, Set
from decimal import Decimal
from fractions import Fraction
from pathlib import PurePath
from typing import Any
from uuid import UUID

from pydantic import AnyUrl, BaseModel, SecretBytes, SecretStr

# The text of these has their whole value.
_PRINTABLE = (Decimal, Fraction, complex, datetime.date, datetime.time, datetime.timedelta, UUID, PurePath, AnyUrl, ipaddress.IPv4Address,
              ipaddress.IPv6Address)


class Opaque(Exception):
    """A value cannot be compared between processes. The argument describes it."""


def fingerprint(value: Any) -> str:
    try:
        return hashlib.sha256(json.dumps(_describe(value)).encode()).hexdigest()[:32]
    except RecursionError:
        raise Opaque("a value that contains itself") from None


def _describe(value: Any) -> Any:
    name = type(value).__qualname__
    if isinstance(value, enum.Enum):
        return [name, _describe(value.value)]
    if value is None or isinstance(value, (str, int, float)):
        return value
    if isinstance(value, (list, tuple, deque)):  # the serializer returns a tuple as a list
        return ["list", *map(_describe, value)]
    if isinstance(value, Mapping):
        return ["map", *sorted(map(fingerprint, value.items()))]
    if isinstance(value, Set):
        return ["set", *sorted(map(fingerprint, value))]
    if isinstance(value, (bytes, bytearray)):
        return ["bytes", value.hex()]
    if isinstance(value, _PRINTABLE):
        return [name, str(value)]
    if isinstance(value, (SecretStr, SecretBytes)):
        return _describe(value.get_secret_value())
    if isinstance(value, BaseModel):
        return [name, _describe(dict(BaseModel.__iter__(value)))]
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return [name, _describe({field.name: getattr(value, field.name, None) for field in dataclasses.fields(value)})]
    raise Opaque(f"a value of the type {name}")
