"""Describes why a value has no JSON, or why its JSON is invalid."""

from typing import Any

from pydantic import BaseModel, ValidationError

from ._comparison import NOT_FINITE, TOO_DEEP
from ._json import encode_plain, to_plain
from ._parts import SECRETS, Path, named_parts, unwrap
from ._schema import Schema

_DEPTH_MAX = 64


def describe_invalid(error: ValidationError, subject: str, schema: Schema | None = None) -> str:
    """Describes the first problems. Given a schema that may have secrets, it omits the messages of validators."""
    problems = []
    for problem in error.errors()[:5]:
        path = (subject, *problem["loc"])
        place = schema.format_path(path) if schema else ".".join(map(str, path))
        if schema and schema.may_hide and problem["type"] != "missing":
            problems.append(f"{place}: the value is invalid ({problem['type']})")
        else:
            problems.append(f"{place}: {problem['msg']}")
    return "; ".join(problems)


def describe_unwritable(schema: Schema, value: Any, path: Path) -> str:
    """Finds the part for which a value has no JSON. It never quotes a value."""
    for _ in range(_DEPTH_MAX):
        value = unwrap(value)
        found = [(name, part) for name, part in named_parts(value).items() if not _has_json(value, name, part)]
        if not found:
            return f"{schema.format_path(path)}: {_explain(value)}"
        name, value = found[0]
        path = (*path, name)
    return f"{schema.format_path(path[:4])}: {TOO_DEEP}"


def _explain(value: Any) -> str:
    if isinstance(value, SECRETS):
        value = value.get_secret_value()
    name = type(value).__name__
    if isinstance(value, float) and value - value != 0:
        return NOT_FINITE
    if isinstance(value, (bytes, bytearray)):
        return 'the bytes are not UTF-8: set ser_json_bytes and val_json_bytes to "base64" in the model\'s config'
    if type(value) is str:
        return (
            "this str does not have the annotated type, or is not valid Unicode:"
            " convert it, as with SecretStr(...), also in a default"
        )
    if hasattr(value, "__await__"):
        return f"{name} has no JSON: await it"
    return (
        f"this {name} has no JSON, or its serializer fails:"
        " use a value of the annotated type, or add a serializer and a validator"
    )


def _has_json(parent: Any, name: Any, part: Any) -> bool:
    try:
        if isinstance(parent, BaseModel):
            encode_plain(BaseModel.model_dump(parent, mode="json", include={name}, warnings=False))
        else:
            encode_plain(to_plain(part))
    except (ValueError, TypeError):
        return False
    return True
