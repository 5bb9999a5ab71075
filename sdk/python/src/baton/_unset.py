"""Leaves the fields of models that were never set out of an input, so that a patch overwrites nothing."""

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from pydantic import BaseModel

from ._json import SCALARS
from ._parts import ABSENT, SEQUENCES, SETS, descendants, equal_members, fields_of, parts, reveal, unwrap
from ._schema import Field, Schema


class UnsetFields:
    """The unset fields of the models in one value.

    A model is found in the dump by its place. If a serializer may have moved it, it is found by its own JSON.
    """

    def __init__(self, schema: Schema, value: Any, *, reveals: bool, only_none: bool) -> None:
        self._schema = schema
        self._value = value
        self._reveals = reveals
        self._only_none = only_none
        #: The models by the text of their own JSON, and then by their identity.
        self._models: dict[str, dict[int, BaseModel]] = {}
        #: The JSON of each model that has the JSON of another one but other unset fields, by its identity.
        self._twins: dict[int, dict[str, Any]] = {}
        if schema.may_rearrange:
            self._find_models()
        #: Whether `omit` may have taken one model for another.
        self.needs_check = bool(self._twins)

    def omit(self, plain: Any) -> None:
        """Removes the fields from the value's dump."""
        self._omit(self._value, plain)

    def is_same_in(self, back: Any) -> bool:
        """Returns whether the same fields are unset in what has come back."""
        return all(
            model.model_fields_set == other.model_fields_set
            for model, other in _equal_models(self._schema, self._value, back)
        )

    def check(self, back: Any, full: Any, path: str) -> None:
        """Raises ValueError if `omit` has taken one model for another.

        `back` is what its result parses as, and `full` what the dump with all fields does.
        """
        if self._has_exchanged_twins(back) or self._count_lost(back) > self._count_lost(full):
            raise ValueError(
                f"{path}: a serializer moves models so that their unset fields would not come back: let it keep their"
                " order, or leave their JSON as it is and give each model a field that tells it from the others"
            )

    def _find_models(self) -> None:
        dumps = {}
        for model in descendants(self._schema, self._value):
            if isinstance(model, BaseModel) and type(plain := self._dump(model)) is dict:
                text = repr(plain)
                dumps[text] = plain
                self._models.setdefault(text, {})[id(model)] = model
        for text, models in self._models.items():
            if len(models) > 1 and len({self._keys(model, dumps[text]) for model in models.values()}) > 1:
                self._twins |= dict.fromkeys(models, dumps[text])

    def _dump(self, model: BaseModel) -> Any:
        with contextlib.suppress(ValueError, TypeError):  # it may need the serializer of what contains it
            plain = model.__pydantic_serializer__.to_python(
                model, mode="json", by_alias=True, round_trip=True, warnings=False
            )
            return reveal(self._schema, model, plain) if self._reveals and self._schema.hides else plain
        return None

    def _omit(self, value: Any, plain: Any) -> None:
        value = self._identify(unwrap(value), plain)
        keys = self._keys(value, plain)
        if (
            keys and self._models and repr(plain) not in self._models
        ):  # a serializer has changed it, so only its place is known
            self.needs_check = True
        for key in keys:
            del plain[key]
        found = dict(parts(self._schema, value, plain))
        for place in _inner_places(plain) if self._models else found:
            self._omit(found.get(place), plain[place])

    def _identify(self, guess: Any, plain: Any) -> Any:
        """Returns the model whose JSON this is, or else what the value has at its place."""
        if not self._models or type(plain) is not dict or isinstance(guess, Mapping):
            return guess
        models = self._models.get(repr(plain))
        return next(iter(models.values())) if models and id(guess) not in models else guess

    def _keys(self, value: Any, plain: Any) -> frozenset[str]:
        """Returns the keys that the dump of a model can do without.

        A field stays unless its default is sure to give the same value. So does a Literal, which may tell a union's members apart.
        """
        if not (isinstance(value, BaseModel) and type(plain) is dict and (layout := self._schema.layout(value))):
            return frozenset()
        unset = [
            (layout.fields[name], getattr(value, name, ABSENT))
            for name in layout.fields.keys() - value.model_fields_set
        ]
        return frozenset(
            field.key
            for field, part in unset
            if field.key in plain and (part is None or not self._only_none) and _is_fixed_default(field, part)
        )

    def _has_exchanged_twins(self, back: Any) -> bool:
        return any(
            self._keys(model, plain) != self._keys(other, plain)
            for model, other in _equal_models(self._schema, self._value, back)
            if (plain := self._twins.get(id(model)))
        )

    def _count_lost(self, back: Any) -> int:
        """Counts the fields that are set in the value, and unset in what has come back."""
        return sum(
            len(model.model_fields_set - other.model_fields_set)
            for model, other in _equal_models(self._schema, self._value, back)
        )


def _inner_places(plain: Any) -> list[Any]:
    """Returns the keys or indexes at which some JSON has an object or a list."""
    placed: Iterable[tuple[Any, Any]] = (
        plain.items() if type(plain) is dict else enumerate(plain) if type(plain) is list else ()
    )
    return [place for place, part in placed if type(part) in (dict, list)]


def _equal_models(schema: Schema, value: Any, back: Any) -> Iterator[tuple[BaseModel, BaseModel]]:
    """Pairs the models within two equal values."""
    value = unwrap(value)
    back = unwrap(back)
    if isinstance(value, BaseModel) and isinstance(back, BaseModel):
        yield value, back
    for part, other in _equal_parts(schema, value, back):
        if type(part) not in SCALARS:
            yield from _equal_models(schema, part, other)


def _equal_parts(schema: Schema, value: Any, back: Any) -> list[tuple[Any, Any]]:
    if isinstance(value, SEQUENCES) and isinstance(back, SEQUENCES):
        return list(zip(value, back))
    if isinstance(value, SETS) and isinstance(back, SETS):
        return equal_members(value, back)
    named = value if isinstance(value, Mapping) else fields_of(schema, value) or {}
    others = back if isinstance(back, Mapping) else fields_of(schema, back) or {}
    return [(part, others.get(name)) for name, part in named.items()]


def _is_fixed_default(field: Field, value: Any) -> bool:
    node = field.default
    if not node or field.has_factory or node["schema"]["type"] == "literal":
        return False
    default = node["default_factory"]() if "default_factory" in node else node.get("default")
    return type(value) is type(default) and (value == default) is True
