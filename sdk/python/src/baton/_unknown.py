"""The stored fields that this version of an app does not know.

When a run reads a value, Survey compares the stored JSON with the value's own dump, and notes the fields of each object
that only the former has. When the run writes a value, UnknownFields adds them to the JSON of the same objects, wherever
those are by then, and to the JSON of their copies.
"""

import json
from collections.abc import Hashable, Iterator
from dataclasses import dataclass
from typing import Any

from pydantic import BaseModel, ValidationError

from . import _defaults
from ._json import encode_plain
from ._parts import SETS, fields_of, parts, unwrap
from ._schema import Layout, Schema

#: The subject, and then the keys and indexes that lead to a part.
Path = tuple[Any, ...]


class _FieldsSet(set[str]):
    """Replaces the model_fields_set of a model. Copies of the model copy it, and neither == nor a dump looks at it."""

    unknown: dict[str, Any]

    def __repr__(self) -> str:
        return repr(set(self))


@dataclass(eq=False)
class _Origin:
    """A record or a TypedDict that was read with unknown fields."""

    value: Any
    unknown: dict[str, Any]
    path: Path
    #: Its known fields, as they were read.
    fields: dict[str, Any]


class UnknownFields:
    """The unknown fields of all that one transaction has read."""

    def __init__(self) -> None:
        self._by_id: dict[int, _Origin] = {}
        self._by_source: dict[Hashable, list[_Origin]] = {}

    def __bool__(self) -> bool:
        return bool(self._by_id)

    def add(self, schema: Schema, source: Hashable, value: Any, unknown: dict[str, Any], path: Path) -> None:
        """`source` names the state or the item that has the value."""
        own = value if isinstance(value, dict) else getattr(value, "__dict__", {})
        for name, part in _fields(schema, value).items():
            if type(part) is str and _is_traceable(part):
                fresh = (part + " ")[:-1]  # the parser shares equal strings
                if name in own:
                    own[name] = fresh
                elif not isinstance(value, BaseModel):
                    object.__setattr__(value, name, fresh)
        if isinstance(value, BaseModel):
            carrier = _FieldsSet(value.model_fields_set)
            carrier.unknown = unknown
            object.__setattr__(value, "__pydantic_fields_set__", carrier)
        origin = _Origin(value, unknown, path, _fields(schema, value))
        self._by_id[id(value)] = origin
        self._by_source.setdefault(source, []).append(origin)

    def restore(self, schema: Schema, source: Hashable, value: Any, plain: Any, path: Path, *, skips_converted: bool = False) -> None:
        """Adds the unknown fields to the dump of a value that replaces `source`.

        With `skips_converted` it leaves out the models whose validators see the stored JSON, and may have used those fields.
        """
        found = list(_objects(schema, value, plain, path))
        present = {id(part) for part, _, _ in found}
        carried = {id(unknown) for part, _, _ in found if (unknown := _carried(part))}
        gone = _Gone([origin for origin in self._by_source.get(source, ()) if id(origin.value) not in present and id(origin.unknown) not in carried])
        strangers = []
        additions = []
        for part, dump, place in found:
            if skips_converted and _converts(part):
                continue
            origin = self._by_id.get(id(part))
            if unknown := origin.unknown if origin else _carried(part) or gone.take_by_values(part, _fields(schema, part)):
                additions.append((dump, unknown))
            else:
                strangers.append((part, dump, place))
        additions += [(dump, gone.take_by_place(part, _fields(schema, part), place)) for part, dump, place in strangers]
        for dump, unknown in additions:
            dump.update({key: stored for key, stored in unknown.items() if key not in dump})


class _Gone:
    """The objects that were read, and are not written back. A new object may be a changed copy of one of them."""

    def __init__(self, origins: list[_Origin]) -> None:
        self._by_place = {origin.path: origin for origin in origins}
        self._by_value = {(name, id(part)): origin for origin in origins for name, part in origin.fields.items() if _is_traceable(part)}
        self._left = set(origins)

    def take_by_values(self, value: Any, fields: dict[str, Any]) -> dict[str, Any]:
        """A copy, as from dataclasses.replace, has the very objects of its original in the fields that it has kept."""
        origins = [self._by_value.get((name, id(part))) for name, part in fields.items()]
        fitting = [origin for origin in origins if origin and origin in self._left and type(origin.value) is type(value)]
        return self._take(max(fitting, key=fitting.count)) if fitting else {}

    def take_by_place(self, value: Any, fields: dict[str, Any], path: Path) -> dict[str, Any]:
        """Only a model knows that it is a copy. Another object counts as one if it has taken the place of the original."""
        origin = self._by_place.get(path)
        if not origin or origin not in self._left or type(origin.value) is not type(value) or isinstance(value, BaseModel):
            return {}
        if any(type(step) is int for step in path):  # an index says little, because elements move
            if any(map(_is_traceable, origin.fields.values())) or not any(fields.get(name) == part for name, part in origin.fields.items()):
                return {}
        return self._take(origin)

    def _take(self, origin: _Origin) -> dict[str, Any]:
        self._left.remove(origin)
        return origin.unknown


class Survey:
    """Finds where the stored JSON of one state or item has more or fewer fields than its type."""

    def __init__(self, schema: Schema, source: Hashable, unknown: UnknownFields | None, *, stores_defaults: bool = False) -> None:
        """Unless the run `stores_defaults`, a missing field whose default differs each time raises ValueError."""
        self._schema = schema
        self._source = source
        self._unknown = unknown
        self._stores_defaults = stores_defaults

    def visit(self, value: Any, plain: Any, stored: Any, path: Path) -> bool:
        """Notes the unknown fields of a value, whose dump is `plain`. Returns whether a default has filled in for a field."""
        if type(plain) is not type(stored) or type(plain) not in (dict, list) or plain == stored:
            return False
        value = unwrap(value)
        inner = list(parts(self._schema, value, plain))
        places: dict[Any, Any]
        if type(plain) is list:
            is_ordered = not isinstance(value, SETS) and not self._schema.has_validators
            places = {index: index for index in range(len(stored))} if is_ordered else _match(plain, stored)
            lacks = False
        else:
            layout = self._schema.layout(value) or self._typed_dict(value)
            places = {key: key for key in stored}
            if layout:
                places |= {field.key: key for field in layout.fields.values() if field.key not in stored for key in field.accepted if key in stored}
            elif len(plain) == len(stored) and not self._schema.has_validators:
                places = dict(zip(plain, stored))  # a key may have two spellings
            lacks = layout is not None and self._visit_fields(value, layout, plain, stored, path)
        for place, part in inner:
            if place in places:
                lacks |= self.visit(part, plain[place], stored[places[place]], (*path, place))
        return lacks

    def _visit_fields(self, value: Any, layout: Layout, plain: dict[str, Any], stored: dict[str, Any], path: Path) -> bool:
        kept = plain if isinstance(value, (BaseModel, dict)) else ()  # the copy of a dataclass loses what extra="allow" has kept
        unknown = {key: part for key, part in stored.items() if key not in kept and key not in layout.keys}
        if unknown and self._unknown is not None:
            self._unknown.add(self._schema, self._source, value, unknown, path)
        missing = [field for field in layout.fields.values() if field.key in plain and field.key not in stored and field.accepted.isdisjoint(stored)]
        for field in () if self._stores_defaults else missing:
            if _defaults.varies(self._schema, field, value):
                raise ValueError(f"{'.'.join(map(str, path))}.{field.name}: the stored value lacks this field, and {_defaults.ADVICE}")
        return bool(missing)

    def _typed_dict(self, value: Any) -> Layout | None:
        """A dict does not know its TypedDict, so this is the smallest that has all its keys."""
        fitting = [layout for layout in self._schema.typed_dicts if isinstance(value, dict) and value.keys() <= layout.fields.keys()]
        return min(fitting, key=lambda layout: len(layout.fields), default=None)


def drop_forbidden(schema: Schema, text: bytes, error: ValidationError) -> bytes | None:
    """Returns stored JSON without the fields that extra="forbid" has rejected, or None if it has none."""
    stored = json.loads(text)
    dropped = False
    for problem in error.errors():
        if problem["type"] not in ("extra_forbidden", "unexpected_keyword_argument"):
            continue
        *steps, key = problem["loc"]
        parent: Any = stored
        in_union = False
        for step in steps:
            if step in (parent if isinstance(parent, dict) else range(len(parent)) if isinstance(parent, list) else ()):
                parent = parent[step]
            else:
                in_union = True  # the step names a member, and another member may know the key
        if type(parent) is dict and key in parent and not (in_union and any(key in layout.keys for layout in schema.layouts)):
            del parent[key]
            dropped = True
    return encode_plain(stored) if dropped else None


def _match(plain: list[Any], stored: list[Any]) -> dict[int, int]:
    """Returns the index in `stored` of the elements of a set, or of a list that a validator may have sorted or filtered."""
    free = [index for index, element in enumerate(stored) if type(element) in (dict, list)]
    places: dict[int, int] = {}
    unmatched = []
    for index, element in enumerate(plain if free else ()):
        place = next((other for other in free if _agree(element, stored[other])), None)
        if place is None:
            unmatched.append(index)
        else:
            places[index] = place
            free.remove(place)
    return places | dict(zip(unmatched, free)) if len(unmatched) == len(free) else places


def _agree(plain: Any, stored: Any) -> bool:
    if type(plain) is dict and type(stored) is dict:
        return all(_agree(part, stored[key]) for key, part in plain.items() if key in stored)
    if type(plain) is list and type(stored) is list:
        return len(plain) == len(stored) and (all(map(_agree, plain, stored)) or all(any(_agree(part, other) for other in stored) for part in plain))
    return bool(plain == stored)


def _objects(schema: Schema, value: Any, plain: Any, path: Path) -> Iterator[tuple[Any, dict[str, Any], Path]]:
    """Yields each part of a value whose JSON is an object, with that object."""
    value = unwrap(value)
    if type(plain) is dict:
        yield value, plain, path
    for place, part in parts(schema, value, plain):
        yield from _objects(schema, part, plain[place], (*path, place))


def _fields(schema: Schema, value: Any) -> dict[str, Any]:
    return dict(value) if isinstance(value, dict) else fields_of(schema, value) or {}


def _carried(value: Any) -> dict[str, Any] | None:
    return getattr(getattr(value, "__pydantic_fields_set__", None), "unknown", None)


def _converts(value: Any) -> bool:
    validators = getattr(getattr(value, "__pydantic_decorators__", None), "model_validators", {})
    return any(validator.info.mode != "after" for validator in validators.values())


def _is_traceable(value: Any) -> bool:
    """Returns whether Python makes a new object for such a value, so that the object shows where it came from."""
    if type(value) in (str, bytes, tuple):
        return len(value) > 1
    if type(value) is int:
        return not -5 <= value <= 256
    return value is not None and type(value) is not bool and not hasattr(type(value), "__members__")  # an enum has one object for each value
