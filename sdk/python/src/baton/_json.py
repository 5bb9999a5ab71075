"""Dicts, lists and scalars as JSON."""

import json
from typing import Any

from pydantic_core import to_json, to_jsonable_python

from ._errors import InvalidValueError

SCALARS = frozenset([type(None), bool, int, str])


def to_plain(value: object, bytes_mode: Any = "utf8") -> Any:
    """Converts models, dataclasses, dates and the like to dicts, lists and scalars. It checks nothing."""
    return to_jsonable_python(value, by_alias=True, bytes_mode=bytes_mode, inf_nan_mode="constants")


def encode_plain(value: object) -> bytes:
    """Returns the JSON of dicts, lists and scalars. Raises ValueError if they have none."""
    try:
        text = to_json(value, inf_nan_mode="constants")
        if type(value) not in SCALARS and (b"NaN" in text or b"Infinity" in text):
            json.dumps(value, allow_nan=False)  # raises unless the words are in strings
    except ValueError as error:
        raise InvalidValueError(str(error)) from None
    return text
