"""Compares a value with what its JSON parses as. The errors name places and types, and never quote a value.

The operator == is not enough. It takes True for 1 and a member of a StrEnum for its string, and a class may define it
to ignore fields. So each part must come back in its own class, too.
"""

import copy
import dataclasses
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime, time, timezone
from decimal import Decimal
from typing import Any

from pydantic import BaseModel

from ._columns import are_surely_same
from ._errors import InvalidValueError
from ._json import SCALARS
from ._parts import SECRETS, SEQUENCES, SETS, Path, is_model, is_record, named_parts, unset_nones, unwrap
from ._schema import Schema

NOT_FINITE = "JSON has no NaN and no infinity: use None or a string"
TOO_DEEP = "the value contains itself, or is nested too deeply"
_HIDDEN = (
    "only the state, collections and the inputs of calls take a secret or an excluded field:"
    " keep it in the state, and read it there"
)


class _Difference(Exception):
    """Each enclosing part adds its step to the path."""

    def __init__(self, reason: str, *path: Any) -> None:
        self.reason = reason
        self.path = path


@dataclasses.dataclass(frozen=True)
class Comparison:
    schema: Schema
    #: The JSON has the secrets and the excluded fields.
    is_revealed: bool = True
    #: A field of a model that is None and unset must come back unset.
    keeps_unset: bool = False

    def check(self, value: Any, back: Any, path: Path) -> None:
        """Raises ValueError with the first place at which the two differ, and a remedy."""
        try:
            self._compare(value, back)
        except _Difference as difference:
            raise InvalidValueError(f"{self.schema.format_path(path + difference.path)}: {difference.reason}") from None
        except RecursionError:
            raise InvalidValueError(f"{self.schema.format_path(path)}: {TOO_DEEP}") from None

    def _compare(self, value: Any, back: Any) -> None:
        cls = type(value)
        if not self.keeps_unset and is_equal([value], [back], are_surely_same):
            return
        if is_record(value) and is_record(back):
            self._compare_records(value, back)
        elif cls is not type(back) and not _is_widening(value, back):
            raise _Difference(_explain(value, back))
        elif isinstance(value, SEQUENCES):
            if isinstance(value, deque) and value.maxlen != back.maxlen:
                raise _Difference("the deque would come back with another maxlen: set it in an AfterValidator")
            if len(value) != len(back):
                raise _Difference(_explain(value, back))
            self._compare_parts(range(len(value)), value, back)
        elif isinstance(value, SETS):
            self._compare_members(value, back)
        elif isinstance(value, Mapping):
            self._compare_mappings(value, back)
        elif isinstance(value, SECRETS):
            try:
                self._compare(value.get_secret_value(), back.get_secret_value())
            except _Difference as difference:  # its path may have secret keys
                raise _Difference(difference.reason if self.is_revealed else _HIDDEN) from None
        elif isinstance(value, (datetime, time)):
            _compare_times(value, back)
        elif not is_equal(value, back):
            raise _Difference(_explain(value, back))

    def _compare_parts(self, names: Iterable[Any], parts: Iterable[Any], others: Iterable[Any]) -> None:
        for name, part, other in zip(names, parts, others):
            cls = type(part)
            if cls in SCALARS and cls is type(other) and part == other:
                continue
            try:
                self._compare(part, other)
            except _Difference as difference:
                difference.path = (name, *difference.path)
                raise

    def _compare_members(self, members: Iterable[Any], others: Iterable[Any]) -> None:
        """Compares the members of two sets, or the keys of two dicts."""
        unmatched = {other: other for other in others}
        for member in members:
            if member not in unmatched:
                name = _name(member)
                raise _Difference(f"a key or member would not come back: annotate it as {name}, or declare it", member)
            self._compare(member, unmatched.pop(member))
        if unmatched:
            raise _Difference("the value would come back with more keys or members: set those that have defaults")

    def _compare_mappings(self, value: Mapping[Any, Any], back: Mapping[Any, Any]) -> None:
        if isinstance(value, defaultdict) and isinstance(back, defaultdict):
            factory = value.default_factory
            other = back.default_factory
            if factory is not other and not (factory and other and is_equal(factory(), other())):
                raise _Difference(
                    "the defaultdict would come back with another factory:"
                    " annotate its values with Field(default_factory=...)"
                )
        if not (value.keys() == back.keys() and {*map(type, value), *map(type, back)} <= {str}):
            self._compare_members(value, back)
        self._compare_parts(value, value.values(), map(back.__getitem__, value))

    def _compare_records(self, value: Any, back: Any) -> None:
        cls = type(value)
        fields = named_parts(value)
        others = named_parts(back)
        # Box(1) may come back as Box[int](1), which Pydantic takes for the same class.
        if cls is not type(back) and not (is_model(value) and is_model(back) and are_same_beside_fields(value, back)):
            remedy = "name the class in the annotation, and tell the members of a union apart by a Literal field"
            if isinstance(back, cls):  # a validator has chosen the subclass
                remedy = f"create it as {_name(back)}"
            raise _Difference(f"{_name(value)} would come back as {_name(back)}: {remedy}")
        if fields.keys() != others.keys():
            name = min(fields.keys() ^ others.keys(), key=str)
            raise _Difference("the extra field would not come back as it is: declare it", name)
        names: Iterable[str] = fields
        if self.schema.may_hide and not is_model(value):
            names = [name for name in fields if fields[name] is not None or not self._is_cache(cls, name)]
        try:
            self._compare_parts(names, map(fields.__getitem__, names), map(others.__getitem__, names))
        except _Difference as difference:
            field = self.schema.fields(cls).get(difference.path[0])
            if field and field.excludes:
                raise _Difference(difference.reason if self.is_revealed else _HIDDEN, difference.path[0]) from None
            raise
        if is_model(value):
            self._compare_models(value, back)
        else:
            _compare_dataclasses(value, back, others)

    def _compare_models(self, value: BaseModel, back: BaseModel) -> None:
        """Compares what two models have beside their fields."""
        if not are_same_beside_fields(value, back):
            raise _Difference(
                f"a private attribute of {_name(value)} would come back changed, because it is not stored:"
                " make it a field, which may have exclude=True, or a property"
            )
        if self.keeps_unset and unwrap(value) is value and (names := unset_nones(value) ^ unset_nones(back)):
            raise _Difference(
                "a serializer or a validator changes whether the field is set: leave that to the handler", min(names)
            )

    def _is_cache(self, cls: Any, name: str) -> bool:
        """Returns whether a dataclass declares that a field belongs neither to its JSON nor to its value.

        Parsing may fill such a field while it is None.
        """
        field = self.schema.fields(cls).get(name)
        if not (field and field.excludes):
            return False
        return any(other.name == name and not other.compare for other in dataclasses.fields(cls))


def is_equal(value: Any, other: Any, operator: Callable[[Any, Any], Any] = lambda a, b: a == b) -> bool:
    """Compares with ==, but returns False if that raises an error or returns no bool."""
    try:
        return operator(value, other) is True
    except (ValueError, TypeError, AttributeError, ArithmeticError):  # as for arrays, or a deleted field
        return False


def _compare_dataclasses(value: Any, back: Any, fields: Mapping[str, Any]) -> None:
    """Compares what two instances of a dataclass have beside their fields."""
    cls: Any = type(value)
    for name in getattr(value, "__dict__", ()):
        if name not in fields and not name.startswith("_") and not hasattr(cls, name) and not hasattr(back, name):
            raise _Difference(f"{_name(value)} has no field {name!r}: add it to the class")
    if cls.__eq__ is object.__eq__ or is_equal(value, back):
        return
    twin = copy.copy(value)  # fields may be the same, and yet not ==
    for name, part in fields.items():
        object.__setattr__(twin, name, part)
    if not is_equal(twin, back):
        raise _Difference(f"the {_name(value)} would not equal itself: keep all that its __eq__ compares in fields")


def are_same_beside_fields(model: BaseModel, other: BaseModel) -> bool:
    """Compares classes and private attributes. The == of BaseModel does that, for copies without fields."""
    if is_equal(model, other, BaseModel.__eq__):
        return True
    copies = [copy.copy(model), copy.copy(other)]
    for one in copies:
        vars(one).update(dict.fromkeys(vars(one)))
        if one.model_extra:
            one.model_extra.clear()
    return is_equal(copies[0], copies[1], BaseModel.__eq__)


def _compare_times(value: Any, back: Any) -> None:
    if value.tzinfo and not back.tzinfo:
        raise _Difference(f"the {_name(value)} would come back without its zone: use a fixed offset")
    if isinstance(value, datetime) and value.fold and not value.tzinfo and not back.fold:
        raise _Difference("the datetime would come back in the first of two repeated hours: give it a zone")
    if value == back:
        return
    # A time in the hour that its zone repeats does not equal any time of another zone.
    if not (isinstance(value, datetime) and value.tzinfo and value.astimezone(timezone.utc) == back):
        raise _Difference(_explain(value, back))


def _is_widening(value: Any, back: Any) -> bool:
    """Returns whether a built-in value has become its annotated type, as 0 does in a field of the type float."""
    cls = type(value)
    if cls in (int, float) and type(back) in (float, Decimal):
        return True
    return cls in (str, int, tuple, dict) and isinstance(back, cls) and type(back) is not bool


def _name(value: object) -> str:
    return "None" if value is None else type(value).__name__


def _explain(value: Any, back: Any) -> str:
    if isinstance(value, float) and value - value != 0:
        return NOT_FINITE
    if type(value) is type(back):
        return (
            f"the {_name(value)} would come back changed: use a value that its validators and serializers leave as it"
            " is, and one alias for reading and writing"
        )
    return f"{_name(value)} would come back as {_name(back)}: convert it first, or annotate it as {_name(value)} alone"
