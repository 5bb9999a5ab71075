"""The conversion of an application's values to JSON and back."""

import json
from typing import Any, Generic, TypeVar

from pydantic import TypeAdapter, ValidationError
from pydantic_core import to_json, to_jsonable_python

T = TypeVar("T")

_SCALARS = frozenset([type(None), bool, int, str])


def encode(value: object) -> bytes:
    """Returns the JSON of a value, which may contain models and dataclasses. Raises ValueError if it has none."""
    return to_json(value) if type(value) in _SCALARS else encode_plain(to_plain(value))


def to_plain(value: object) -> Any:
    """Converts models, dataclasses, dates and the like to dicts, lists and scalars."""
    return to_jsonable_python(value, by_alias=True, inf_nan_mode="constants")


def encode_plain(value: object) -> bytes:
    """Is encode for dicts, lists and scalars."""
    text = to_json(value, inf_nan_mode="constants")
    if type(value) not in _SCALARS and (b"NaN" in text or b"Infinity" in text):
        json.dumps(value, allow_nan=False)  # raises unless the words are in strings
    return text


def describe(error: ValueError, subject: str) -> str:
    """Describes the first problems of an invalid value, without quoting it."""
    if not isinstance(error, ValidationError):
        return f"{subject}: {error}"
    return "; ".join(f"{'.'.join([subject, *map(str, e['loc'])])}: {e['msg']}" for e in error.errors()[:5])


class Codec(Generic[T]):
    """Converts the values of one annotation. Its methods raise ValueError, with `subject` in the message."""

    def __init__(self, annotation: Any, subject: str) -> None:
        self._subject = subject
        self._is_any = annotation is Any
        adapter: TypeAdapter[T] = TypeAdapter(annotation)
        self._validator, self._serializer = adapter.validator, adapter.serializer

    def parse(self, text: bytes) -> T:
        try:
            value: T = self._validator.validate_json(text)
        except ValueError as error:
            raise ValueError(describe(error, self._subject)) from None
        return value

    def decode(self, plain: Any) -> T:
        """Converts the result of json.loads. It is validated as JSON, so that a strict model accepts a date as a string."""
        return plain if self._is_any else self.parse(json.dumps(plain).encode() if type(plain) is not int else b"%d" % plain)

    def to_plain(self, value: T, round_trip: bool = True) -> Any:
        if self._is_any:
            return to_plain(value)
        return self._serializer.to_python(value, mode="json", by_alias=True, round_trip=round_trip, warnings=False)

    def encode_reply(self, value: T) -> bytes:
        """Encodes a value for a client, with its computed fields."""
        return encode_plain(self.to_plain(value, False))

    def encode(self, value: T) -> bytes:
        """Encodes a value that is stored, and checks that it can be read again."""
        text = encode_plain(self.to_plain(value))
        if not self._is_any:
            self.parse(text)
        return text
