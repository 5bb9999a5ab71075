"""The comparison of stored JSON with the dump of the value that it has parsed as."""

import contextlib
import json
from collections import Counter
from collections.abc import Iterator
from typing import Any, NamedTuple

from pydantic import BaseModel

from . import _defaults
from ._forms import find_forms
from ._json import encode_plain
from ._matching import agree, match
from ._names import Reload, check_one_name
from ._origins import origin_of
from ._parts import SETS, assignments, descendants, parts, unwrap
from ._schema import Field, Layout, without
from ._slots import Slot
from ._unknown import Part, Path, Source, UnknownFields, format_path, restore_object, untraceable_classes


class _Object(NamedTuple):
    """A record or a TypedDict whose stored JSON differs from its dump."""

    slot: Slot
    value: Any
    layout: Layout
    plain: dict[str, Any]
    stored: dict[str, Any]
    path: Path
    #: No validator has put it in the place of another.
    is_own: bool


class Survey:
    """Finds where the stored JSON of one state or item differs from its dump. It changes both."""

    def __init__(
        self,
        root: Slot,
        source: Source,
        unknown: UnknownFields | None,
        reload: Reload,
        *,
        stores_defaults: bool = False,
    ) -> None:
        """Unless the run `stores_defaults`, a missing field whose default differs each time raises ValueError."""
        self._reload = reload
        self._root = root
        self._schema = root.schema
        self._source = source
        self._unknown = unknown
        self._stores_defaults = stores_defaults
        self._objects: list[_Object] = []  # the inner ones first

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
        is_own = not slot.may_move or slot.parses or (self._unknown is not None and agree(plain, stored))
        self._note_unknown(slot, value, layout, plain, stored, is_own)
        incomplete = self.visit_fields(slot, value, layout, plain, stored, path)
        self._objects.append(_Object(slot, value, layout, plain, stored, path, is_own))
        return self._lacks_fields(value, layout, plain, stored, path) or bool(incomplete)

    def note_forms(self) -> None:
        """Notes what the visited objects keep of their stored JSON. The dump and the stored JSON then differ only outside of these."""
        assert self._unknown is not None
        for visited in self._objects:
            slot, value, layout, plain, stored, path, is_own = visited
            origin = origin_of(value)
            is_restored = is_own and not slot.is_serialized
            if origin and (origin.fields is None or not is_restored):
                continue
            found = _by_key(layout, stored)
            absent = self._absent_fields(visited) if self._source in self._unknown.foreign else {}
            if not is_restored:
                stored.clear()
                stored.update({key: found.get(key, part) for key, part in plain.items() if key not in absent})
                continue
            forms = find_forms(plain, found)
            if forms or absent:
                origin = self._unknown.add(
                    self._source, value, {}, untraceable_classes(self._root, slot, value) if forms else set()
                )
                origin.forms = forms
                origin.defaults = {
                    key: (name, encode_plain(plain[key]), assignments(self._schema, value, name))
                    for key, name in absent.items()
                }
            restore_object(Part(value, plain, slot, path))
            stored.clear()
            stored.update(plain)

    def _absent_fields(self, visited: _Object) -> dict[str, str]:
        """Returns the names of the fields whose defaults must not be stored, by key. Another version may read them as former names."""
        absent = {}
        origin = origin_of(visited.value)
        for field in _missing_fields(visited.layout, visited.plain, visited.stored):
            if field.name in getattr(visited.value, "__pydantic_fields_set__", ()) or not _defaults.varies(
                self._schema, field, visited.value
            ):
                absent[field.key] = field.name
            elif origin and origin.fields and not field.excluded:
                raise ValueError(
                    f"{format_path(visited.path)}.{field.name}: the stored value lacks this field and has fields of another version of the"
                    " app, and the default differs each time: use a fixed default, or convert the value in a migration"
                )
        return absent

    def visit_fields(
        self, slot: Slot, value: Any, layout: Layout, plain: dict[str, Any], stored: dict[str, Any], path: Path
    ) -> set[str]:
        """Visits the values of an object's fields, and returns the keys of those in which a default has filled in."""
        check_one_name(layout, plain, stored, path, self._reload if slot.parses else None)
        found = _by_key(layout, stored)
        unset = {
            field.key
            for field in layout.fields.values()
            if isinstance(value, BaseModel) and field.name not in value.model_fields_set
        }
        for field in layout.fields.values() if layout.former_keys else ():
            if self._unknown is not None and not stored.keys().isdisjoint(field.accepted & layout.former_keys):
                self._unknown.former_names[self._source].append((*path, field.key))
        incomplete = set()
        for key, part in parts(self._schema, value, plain):
            if key in found:
                if self.visit(slot.inner(value, key), part, plain[key], found[key], (*path, key)):
                    incomplete.add(key)
            elif slot.parses and key not in unset:  # a validator may have made it from other keys
                self._note_untraced(
                    part, plain[key], [other for name, other in stored.items() if name not in layout.keys]
                )
        return incomplete

    def _visit_elements(self, slot: Slot, value: Any, plain: list[Any], stored: list[Any], path: Path) -> bool:
        if slot.may_reshape or isinstance(value, SETS) or len(plain) != len(stored):
            if Counter(map(encode_plain, plain)) == Counter(map(encode_plain, stored)):
                stored[:] = plain
                return False
            matched = match(plain, stored)
            elements = list(stored)
            if self._is_pruned(slot, plain, stored):
                stored[:] = plain
            if matched is None:
                self._note_untraced(value, plain, elements)
                merged = {key: part for element in elements if type(element) is dict for key, part in element.items()}
                return any(
                    [
                        self._lacks_fields(part, layout, plain[index], merged, (*path, index))
                        for index, part in parts(self._schema, value, plain)
                        if type(plain[index]) is dict and (layout := self._schema.layout(part))
                    ]
                )
            stored = matched
        return any(
            [
                self.visit(slot.inner(value, index), part, plain[index], stored[index], (*path, index))
                for index, part in parts(self._schema, value, plain)
            ]
        )

    def _visit_entries(self, slot: Slot, value: Any, plain: dict[str, Any], stored: dict[str, Any], path: Path) -> bool:
        if len(plain) == len(stored) and not slot.may_reshape:
            stored = dict(zip(plain, stored.values()))  # a key may have two spellings
        left = [part for key, part in stored.items() if key not in plain]
        if self._is_pruned(slot, plain, stored):
            for key in stored.keys() - plain.keys():
                del stored[key]
        lacks = False
        for key, part in parts(self._schema, value, plain):
            if key in stored:
                lacks |= self.visit(slot.inner(value, key), part, plain[key], stored[key], (*path, key))
            else:
                self._note_untraced(part, plain[key], left)
        return lacks

    def _is_pruned(self, slot: Slot, plain: Any, stored: Any) -> bool:
        """Returns whether a validator has removed elements after they were parsed. This version has then understood them."""
        return len(plain) < len(stored) and slot.may_reshape and not slot.parses and not self._schema.omits

    def _note_unknown(
        self, slot: Slot, value: Any, layout: Layout, plain: dict[str, Any], stored: dict[str, Any], is_own: bool
    ) -> None:
        if self._unknown is None:
            return
        kept = (
            plain if isinstance(value, (BaseModel, dict)) or slot.is_serialized else ()
        )  # the copy of a dataclass loses what extra="allow" has kept
        rest = without(stored, [path for field in layout.fields.values() for path in (*field.paths, (field.key,))])
        if rest:
            self._unknown.foreign.add(self._source)
        if fields := {key: part for key, part in rest.items() if key not in kept}:
            self._unknown.add(
                self._source, value, fields if is_own else None, untraceable_classes(self._root, slot, value)
            )

    def _note_untraced(self, value: Any, plain: Any, stored: Any) -> None:
        """Marks all objects of a value that cannot be paired with its stored JSON, if that has fields that none of them has."""
        if self._unknown is None:
            return
        objects = [
            part
            for part in descendants(self._schema, value)
            if self._schema.layout(part) or untraceable_classes(self._root, None, part)
        ]
        if not objects:
            return
        shapes = {layout.keys for part in objects if (layout := self._schema.layout(part))} | set(self._key_sets(plain))
        if any(
            any(keys & shape for shape in shapes) and not any(keys <= shape for shape in shapes)
            for keys in set(self._key_sets(stored))
        ):
            self._unknown.foreign.add(self._source)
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

    def _lacks_fields(
        self, value: Any, layout: Layout, plain: dict[str, Any], stored: dict[str, Any], path: Path
    ) -> bool:
        missing = _missing_fields(layout, plain, stored)
        for field in () if self._stores_defaults else missing:
            if not field.excluded and _defaults.varies(self._schema, field, value):
                raise ValueError(
                    f"{format_path(path)}.{field.name}: the stored value lacks this field, and {_defaults.ADVICE}"
                )
        return bool(missing)


def _by_key(layout: Layout, stored: dict[str, Any]) -> dict[str, Any]:
    """Returns stored JSON in which each field is also under the key that is written."""
    return stored | {field.key: part for field in layout.fields.values() for part in field.find(stored)}


def _missing_fields(layout: Layout, plain: dict[str, Any], stored: dict[str, Any]) -> list[Field]:
    return [
        field
        for field in layout.fields.values()
        if field.key in plain and field.key not in stored and not field.find(stored)
    ]


def _present_fields(slot: Slot, value: Any) -> Layout | None:
    """Returns the fields that a TypedDict has, or None for another value."""
    layouts = slot.typed_dicts(value)
    return (
        Layout(dict, [field for layout in layouts for field in layout.fields.values() if field.name in value])
        if layouts
        else None
    )
