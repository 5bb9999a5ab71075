"""Why a value would not come back as it is. The texts name places and types, and never quote a value."""

from collections import defaultdict, deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, time, timezone
from typing import Any

from pydantic import BaseModel, ValidationError

from ._json import encode_plain, to_plain
from ._parts import SECRETS, SEQUENCES, SETS, equal_members, fields_of, named_parts, unwrap
from ._private import INITIAL, initial_value
from ._schema import Field, Schema, is_record

_HIDDEN = "only the state, collections and the inputs of calls take a secret or an excluded field: keep it in the state, and read it there"
_DEPTH_MAX = 64


@dataclass(frozen=True)
class Comparison:
    """Compares a value with what its JSON parses as. Records are compared by their fields, whatever their __eq__ does."""

    schema: Schema
    #: Secrets and excluded fields were written.
    revealed: bool = True
    #: A part may come back as its JSON form, as a date does as a string.
    allows_json: bool = False
    #: Secrets, excluded fields and private attributes do not count.
    allows_hidden: bool = False
    #: Only the class of each record counts.
    allows_changes: bool = False

    def check(self, value: Any, back: Any, path: str) -> None:
        """Raises ValueError with the first place at which the two differ."""
        if self.schema.compares_all and _equal(value, back):
            return
        if is_record(value) and is_record(back):
            return self._check_record(value, back, path)
        if isinstance(value, SECRETS) and type(back) is type(value):
            return self._check_hidden(value.get_secret_value(), back.get_secret_value(), path)
        if self.allows_json and _is_json_form(value, back) and (self.allows_hidden or not self._has_hidden(value)):
            return
        if not self.allows_hidden:
            self._check_behaviour(value, back, path)
        if isinstance(value, Mapping) and isinstance(back, Mapping):
            return self._check_mapping(value, back, path)
        if isinstance(value, SETS) and isinstance(back, SETS):
            for member, other in equal_members(value, back):  # == may ignore some of their fields
                self.check(member, other, path)
        if any(isinstance(value, kind) and isinstance(back, kind) for kind in SEQUENCES) and len(value) == len(back):
            for index, (part, other) in enumerate(zip(value, back)):
                self.check(part, other, f"{path}.{index}")
        elif not (
            _equal(value, back)
            or _is_same_odd_value(value, back)
            or self._is_same_set(value, back)
            or self.allows_changes
        ):
            raise ValueError(f"{path}: {_explain(value, back)}")

    def _check_behaviour(self, value: Any, back: Any, path: str) -> None:
        """Compares what == ignores."""
        if isinstance(value, deque) and isinstance(back, deque) and value.maxlen != back.maxlen:
            raise ValueError(
                f"{path}: the deque would come back with another maxlen: set it in an AfterValidator, or trim a list"
            )
        if isinstance(value, time) and isinstance(back, time) and value.tzinfo and not back.tzinfo:
            raise ValueError(
                f"{path}: the time would come back without its zone: use a fixed offset, or keep the zone in a field of its own"
            )
        if isinstance(value, defaultdict) and isinstance(back, defaultdict):
            factory = value.default_factory
            other = back.default_factory
            if factory is not other and not (factory and other and self._is_same(factory(), other())):
                raise ValueError(
                    f"{path}: the defaultdict would come back with another factory: annotate its values with Field(default_factory=...)"
                )

    def _check_record(self, value: Any, back: Any, path: str) -> None:
        if _origin(value) is not _origin(back):
            if self.allows_changes and not isinstance(value, type(back)):
                return
            raise ValueError(
                f"{path}: {_name(value)} would come back as {_name(back)}: name the class in the annotation,"
                " and tell the members of a union apart by a Literal field"
            )
        layout = self.schema.layout(value)
        fields = fields_of(self.schema, value) or {}
        others = fields_of(self.schema, back) or {}
        for name in fields.keys() ^ others.keys():
            if not self.allows_changes:
                raise ValueError(f"{path}.{name}: the extra field would not come back as it is: declare it")
        for name in filter(others.__contains__, fields):
            field = layout.fields.get(name) if layout else None
            if not (field and field.excluded):
                self.check(fields[name], others[name], f"{path}.{name}")
            elif not is_runtime_object(field, value):
                self._check_hidden(fields[name], others[name], f"{path}.{name}")
        if isinstance(value, BaseModel) and not self.allows_hidden:
            self._check_private(value, back.__pydantic_private__ or {}, path)

    def _check_private(self, model: BaseModel, others: dict[str, Any], path: str) -> None:
        private = model.__pydantic_private__ or {}
        for name in private.keys() | others.keys():
            value = private.get(name)
            if name == INITIAL or self._is_same(value, others.get(name)):
                continue
            factory = getattr(model.__private_attributes__.get(name), "default_factory", None)
            initial = initial_value(model, name)
            if not (
                self._is_made_anew(factory, others.get(name)) and (value is initial or self._is_same(value, initial))
            ):
                raise ValueError(
                    f"{path}.{name}: a private attribute is not stored: make it a field, which may have exclude=True, or a property"
                )

    def _is_made_anew(self, factory: Callable[[], Any] | None, made: Any) -> bool:
        """Returns whether a factory gives each instance another value, such as a lock."""
        try:
            return factory is not None and not self._is_same(made, factory())
        except TypeError:  # it takes the model's data
            return False

    def _check_hidden(self, value: Any, back: Any, path: str) -> None:
        """The path ends here, because the keys of a hidden dict are hidden, too."""
        if not self.allows_hidden and not self._is_same(value, back):
            raise ValueError(f"{path}: {_explain(value, back) if self.revealed else _HIDDEN}")

    def _check_mapping(self, value: Mapping[Any, Any], back: Mapping[Any, Any], path: str) -> None:
        for key, part in value.items():
            if key in back:
                self.check(part, back[key], f"{path}.{key}")
            elif not self._may_lack(key):
                advice = (
                    "declare it, and do not exclude it"
                    if type(key) is str
                    else f"annotate the keys as {_name(key)}, or use strings"
                )
                raise ValueError(f"{path}.{key}: the key would not come back: {advice}")
        if len(back) > len(value) and not self.allows_changes:
            raise ValueError(f"{path}: the dict would come back with more keys: set those that have defaults")

    def _may_lack(self, key: Any) -> bool:
        return self.allows_changes or (self.allows_hidden and key in self.schema.hidden_keys)

    def _has_hidden(self, value: Any) -> bool:
        layout = self.schema.layout(value)
        if isinstance(value, SECRETS) or (layout and any(field.excluded for field in layout.fields.values())):
            return True
        return any(self._has_hidden(part) for _, part in named_parts(self.schema, value))

    def _is_same(self, value: Any, back: Any) -> bool:
        try:
            self.check(value, back, "")
        except ValueError:
            return False
        return True

    def _is_same_set(self, value: Any, back: Any) -> bool:
        if not (isinstance(value, SETS) and isinstance(back, SETS) and len(value) == len(back)):
            return False
        return all(any(self._is_same(part, other) for other in back - value) for part in value - back)


def is_runtime_object(field: Field, record: Any) -> bool:
    """Returns whether an excluded field has an object from its factory that has neither JSON nor a value to compare, as a lock."""
    value = getattr(record, field.name, None)
    if not (field.excluded and field.has_factory) or field.name in getattr(record, "__pydantic_fields_set__", ()):
        return False
    return getattr(type(value), "__eq__") is object.__eq__ and not _has_json(None, field.name, value)


def _equal(value: Any, back: Any) -> bool:
    try:
        return bool(value == back)
    except (ValueError, TypeError, AttributeError, ArithmeticError):  # as for arrays, or a deleted field
        return False


def _is_same_odd_value(value: Any, back: Any) -> bool:
    """NaN does not equal itself. Nor does a time in the hour that a zone repeats equal any time of another zone."""
    if isinstance(value, datetime) and isinstance(back, datetime) and value.tzinfo and back.tzinfo:
        return value.astimezone(timezone.utc) == back.astimezone(timezone.utc)
    return (
        type(value) is type(back) and not _equal(value, value) and not _equal(back, back) and repr(value) == repr(back)
    )


def _is_json_form(value: Any, back: Any) -> bool:
    try:
        return _equal(to_plain(value), back)
    except ValueError:
        return False


def _origin(record: Any) -> Any:
    return getattr(record, "__pydantic_generic_metadata__", {}).get("origin") or type(record)


def _name(value: object) -> str:
    return "None" if value is None else type(value).__name__


def _explain(value: Any, back: Any) -> str:
    if isinstance(value, float) and value - value != 0:
        return "JSON has no NaN and no infinity: use None or a string"
    if type(value) is type(back):
        return f"the {_name(value)} would come back changed: use a value that its validators and serializers leave as it is, and precise annotations"
    return f"{_name(value)} would come back as {_name(back)}: annotate it as {_name(value)} alone, or convert it first"


def describe_invalid(error: ValueError, subject: str, schema: Schema | None = None) -> str:
    """Describes the first problems of an invalid value. Given a schema that hides something, it omits what validators say."""
    if not isinstance(error, ValidationError):
        return f"{subject}: {error}"
    problems = []
    for problem in error.errors()[:5]:
        path = [subject]
        for step in problem["loc"]:
            path.append(str(step))
            if schema and step in schema.hidden_keys:
                break
        may_quote = schema and schema.hides and problem["type"] != "missing"
        problems.append(
            f"{'.'.join(path)}: {'the value is invalid (' + problem['type'] + ')' if may_quote else problem['msg']}"
        )
    return "; ".join(problems)


def describe_unwritable(schema: Schema, value: Any, path: str) -> str:
    """Finds the part for which a value has no JSON."""
    for _ in range(_DEPTH_MAX):
        found = next(
            ((name, part) for name, part in named_parts(schema, value) if not _has_json(value, name, part)), None
        )
        if not found:
            break
        layout = schema.layout(value)
        path += f".{found[0]}"
        value = found[1]
        if layout and found[0] in layout.fields and layout.fields[found[0]].excluded:
            break
    else:
        return f"{'.'.join(path.split('.')[:4])}: the value contains itself, or is nested too deeply"
    value = unwrap(value)
    if isinstance(value, float) and value - value != 0:
        return f"{path}: JSON has no NaN and no infinity: use None or a string"
    if isinstance(value, (bytes, bytearray)):
        return (
            f'{path}: the bytes are not UTF-8: set ser_json_bytes and val_json_bytes to "base64" in the model\'s config'
        )
    if type(value) is str:
        return f"{path}: this str does not have the annotated type, or is not valid Unicode: convert it, as with SecretStr(...), also in a default"
    if hasattr(value, "__await__"):
        return f"{path}: {_name(value)} has no JSON: await it"
    return f"{path}: this {_name(value)} has no JSON, or its serializer fails: use a value of the annotated type, or add a serializer and a validator"


def _has_json(parent: Any, name: Any, part: Any) -> bool:
    try:
        if isinstance(parent, BaseModel) and name != "root":
            encode_plain(parent.__pydantic_serializer__.to_python(parent, mode="json", include={name}, warnings=False))
        else:
            encode_plain(to_plain(part))
    except (ValueError, TypeError):
        return False
    return True
