"""Leaves the fields of models that were never set out of an input, so that a patch overwrites nothing."""

from collections.abc import Mapping
from typing import Any

from pydantic import BaseModel

from ._parts import ABSENT, SEQUENCES, SETS, equal_members, fields_of, parts, unwrap
from ._schema import Field, Schema


def omit_unset(schema: Schema, value: Any, plain: Any, *, only_none: bool) -> None:
    """Removes from a dump the fields of models that were never set.

    A field stays unless its default is sure to give the same value. So does a Literal, which may tell a union's members apart.
    """
    value = unwrap(value)
    if isinstance(value, BaseModel) and type(plain) is dict and (layout := schema.layout(value)):
        for name in layout.fields.keys() - value.model_fields_set:
            field = layout.fields[name]
            part = getattr(value, name, ABSENT)
            if field.key in plain and (part is None or not only_none) and _is_fixed_default(field, part):
                del plain[field.key]
    for place, part in parts(schema, value, plain):
        omit_unset(schema, part, plain[place], only_none=only_none)


def omit_unset_none(plain: Any, lean: Any) -> None:
    """Removes each None from a dump that `lean`, the same dump with exclude_unset, lacks.

    Unlike omit_unset, it finds the models that a serializer has moved.
    """
    if type(plain) is list and type(lean) is list and len(plain) == len(lean):
        for part, lean_part in zip(plain, lean):
            omit_unset_none(part, lean_part)
    elif type(plain) is dict and type(lean) is dict:
        for key, part in list(plain.items()):
            if key in lean:
                omit_unset_none(part, lean[key])
            elif part is None:
                del plain[key]


def loses_set_field(schema: Schema, value: Any, back: Any) -> bool:
    """Returns whether a field that is set in a value is unset in an equal one."""
    value = unwrap(value)
    back = unwrap(back)
    if isinstance(value, BaseModel) and isinstance(back, BaseModel) and value.model_fields_set - back.model_fields_set:
        return True
    return any(loses_set_field(schema, part, other) for part, other in _equal_parts(schema, value, back))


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
