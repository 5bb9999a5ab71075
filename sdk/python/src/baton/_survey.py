"""The comparison of stored JSON with the dump of the value that it has parsed as."""

import contextlib
import json
from collections import Counter
from collections.abc import Iterator
from typing import Any

from pydantic import BaseModel

from . import _defaults
from ._json import encode_plain
from ._parts import SETS, descendants, parts, unwrap
from ._schema import Layout, without
from ._slots import Slot
from ._unknown import Path, Source, UnknownFields, format_path, untraceable_classes


class Survey:
    """Finds where the stored JSON of one state or item has more or fewer fields than its type."""

    def __init__(self, root: Slot, source: Source, unknown: UnknownFields | None, *, stores_defaults: bool = False) -> None:
        """Unless the run `stores_defaults`, a missing field whose default differs each time raises ValueError."""
        self._root = root
        self._schema = root.schema
        self._source = source
        self._unknown = unknown
        self._stores_defaults = stores_defaults

    def visit(self, slot: Slot, value: Any, plain: Any, stored: Any, path: Path) -> bool:
        """Notes the unknown fields of a value, whose dump is `plain`. Returns whether a default has filled in for a field."""
        if plain == stored:
            return False
        value = unwrap(value)
        if slot.is_serialized or type(plain) is not type(stored):
            self._note_untraced(value, plain, stored)
        if type(plain) is not type(stored) or type(plain) not in (dict, list):
            return False
        if type(plain) is list:
            return self._visit_elements(slot, value, plain, stored, path)
        layout = self._schema.layout(value) or _present_fields(slot, value)
        if layout is None:
            return self._visit_entries(slot, value, plain, stored, path)
        self._note_unknown(slot, value, layout, plain, stored)
        incomplete = self.visit_fields(slot, value, layout, plain, stored, path)
        return self._lacks_fields(value, layout, plain, stored, path) or bool(incomplete)

    def visit_fields(self, slot: Slot, value: Any, layout: Layout, plain: dict[str, Any], stored: dict[str, Any], path: Path) -> set[str]:
        """Visits the values of an object's fields, and returns the keys of those in which a default has filled in."""
        found = stored | {field.key: part for field in layout.fields.values() for part in field.find(stored)}
        unset = {field.key for field in layout.fields.values() if isinstance(value, BaseModel) and field.name not in value.model_fields_set}
        incomplete = set()
        for key, part in parts(self._schema, value, plain):
            if key in found:
                if self.visit(slot.inner(value, key), part, plain[key], found[key], (*path, key)):
                    incomplete.add(key)
            elif slot.parses and key not in unset:  # a validator may have made it from other keys
                self._note_untraced(part, plain[key], [other for name, other in stored.items() if name not in layout.keys])
        return incomplete

    def _visit_elements(self, slot: Slot, value: Any, plain: list[Any], stored: list[Any], path: Path) -> bool:
        if slot.may_reshape or isinstance(value, SETS) or len(plain) != len(stored):
            if Counter(map(encode_plain, plain)) == Counter(map(encode_plain, stored)):
                return False
            matched = _match(plain, stored)
            if matched is None:
                self._note_untraced(value, plain, stored)
                merged = {key: part for element in stored if type(element) is dict for key, part in element.items()}
                return any([self._lacks_fields(part, layout, plain[index], merged, (*path, index))
                            for index, part in parts(self._schema, value, plain) if type(plain[index]) is dict and (layout := self._schema.layout(part))])
            stored = matched
        return any([self.visit(slot.inner(value, index), part, plain[index], stored[index], (*path, index))
                    for index, part in parts(self._schema, value, plain)])

    def _visit_entries(self, slot: Slot, value: Any, plain: dict[str, Any], stored: dict[str, Any], path: Path) -> bool:
        if len(plain) == len(stored) and not slot.may_reshape:
            stored = dict(zip(plain, stored.values()))  # a key may have two spellings
        left = [part for key, part in stored.items() if key not in plain]
        lacks = False
        for key, part in parts(self._schema, value, plain):
            if key in stored:
                lacks |= self.visit(slot.inner(value, key), part, plain[key], stored[key], (*path, key))
            else:
                self._note_untraced(part, plain[key], left)
        return lacks

    def _note_unknown(self, slot: Slot, value: Any, layout: Layout, plain: dict[str, Any], stored: dict[str, Any]) -> None:
        if self._unknown is None:
            return
        kept = plain if isinstance(value, (BaseModel, dict)) or slot.is_serialized else ()  # the copy of a dataclass loses what extra="allow" has kept
        rest = without(stored, [path for field in layout.fields.values() for path in (*field.paths, (field.key,))])
        if fields := {key: part for key, part in rest.items() if key not in kept}:
            is_own = not slot.may_move or slot.parses or _agree(plain, stored)
            self._unknown.add(self._source, value, fields if is_own else None, untraceable_classes(self._root, slot, value))

    def _note_untraced(self, value: Any, plain: Any, stored: Any) -> None:
        """Marks all objects of a value that cannot be paired with its stored JSON, if that has fields that none of them has."""
        if self._unknown is None:
            return
        objects = [part for part in descendants(self._schema, value) if self._schema.layout(part) or untraceable_classes(self._root, None, part)]
        if not objects:
            return
        shapes = {layout.keys for part in objects if (layout := self._schema.layout(part))} | set(self._key_sets(plain))
        if any(any(keys & shape for shape in shapes) and not any(keys <= shape for shape in shapes) for keys in set(self._key_sets(stored))):
            for part in objects:
                self._unknown.add(self._source, part, None, untraceable_classes(self._root, None, part))

    def _key_sets(self, plain: Any) -> Iterator[frozenset[str]]:
        """Yields the keys of each object within some JSON."""
        if type(plain) is str and self._schema.has_json:
            with contextlib.suppress(ValueError):
                plain = json.loads(plain)
        if type(plain) is dict:
            yield frozenset(plain)
        for part in plain.values() if type(plain) is dict else plain if type(plain) is list else ():
            yield from self._key_sets(part)

    def _lacks_fields(self, value: Any, layout: Layout, plain: dict[str, Any], stored: dict[str, Any], path: Path) -> bool:
        missing = [field for field in layout.fields.values() if field.key in plain and field.key not in stored and not field.find(stored)]
        for field in () if self._stores_defaults else missing:
            if not field.excluded and _defaults.varies(self._schema, field, value):  # release 0.2 stored no excluded field
                raise ValueError(f"{format_path(path)}.{field.name}: the stored value lacks this field, and {_defaults.ADVICE}")
        return bool(missing)


def _present_fields(slot: Slot, value: Any) -> Layout | None:
    """Returns the fields that a TypedDict has, or None for another value."""
    layouts = slot.typed_dicts(value)
    return Layout(dict, [field for layout in layouts for field in layout.fields.values() if field.name in value]) if layouts else None


def _match(plain: list[Any], stored: list[Any]) -> list[Any] | None:
    """Returns the stored form of each element of a set, or of a list that a validator may have changed, if there is no doubt."""
    if len(plain) == len(stored) and all(map(_agree, plain, stored)):
        return stored
    matched = []
    for element in plain:
        candidates = [other for other in stored if _agree(element, other)] if type(element) in (dict, list) else [element]
        if not candidates or any(other != candidates[0] for other in candidates):
            return None
        matched.append(candidates[0])
    has_surplus = Counter(encode_plain(element) for element in matched if type(element) in (dict, list)) - Counter(map(encode_plain, stored))
    return None if has_surplus else matched


def _agree(plain: Any, stored: Any) -> bool:
    if type(plain) is dict and type(stored) is dict:
        return all(_agree(part, stored[key]) for key, part in plain.items() if key in stored)
    if type(plain) is list and type(stored) is list:
        return len(plain) == len(stored) and (all(map(_agree, plain, stored)) or all(any(_agree(part, other) for other in stored) for part in plain))
    return bool(plain == stored)
