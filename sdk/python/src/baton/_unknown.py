"""Keeps what another version of the app has stored, or refuses the write that would lose it.

When a transaction reads a value, it compares the value's dump with the stored JSON. The fields that only the stored
JSON has are kept for their record or dict, and are added to that object's JSON wherever the transaction writes it.
Any other difference is a loss: the item, or the field of the state, can be read but not changed.
"""

import contextlib
import dataclasses
import functools
import itertools
from collections.abc import Callable, Iterable, Iterator
from datetime import date, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from pydantic import TypeAdapter

from ._json import SCALARS, encode_plain
from ._parts import SECRETS, SETS, Path, descendants, is_model, is_record, named_parts, placed_parts, unwrap
from ._schema import Schema

#: The name of a collection and the key of an item, or STATE.
Source = tuple[str, Any]
STATE: Source = ("", None)

_REMEDY = "leave the change to that version, or raise state_version and convert the value in `migrate`"
LOSS = f"this write would lose data of another version of the app: {_REMEDY}"

#: The entry of a model's __dict__ by which the model and its copies find what is kept for them. Pydantic treats it
#: like the value of a cached_property: model_copy copies it, and neither == nor a dump looks at it.
_MARK = "_baton_origin"
_marks = itertools.count()


@dataclasses.dataclass
class _Kept:
    """How the stored JSON of one record or dict differs from its dump. The dicts are by JSON key."""

    source: Source
    path: Path
    cls: type
    #: The fields that the dump lacks.
    unknown: dict[str, Any] = dataclasses.field(default_factory=dict)
    #: The dumped and the stored form of the scalars that were read as something else, as by an enum's _missing_.
    forms: dict[str, tuple[Any, Any]] = dataclasses.field(default_factory=dict)
    #: The defaults that the stored JSON lacks.
    defaults: dict[str, Any] = dataclasses.field(default_factory=dict)
    is_lost: bool = False


class UnknownFields:
    """What one transaction has read and does not know. It is false while there is nothing of that kind."""

    def __init__(self) -> None:
        self._kept: dict[int, _Kept] = {}  # by the id of the object
        self._marked: dict[int, _Kept] = {}  # by the mark of the model
        #: All objects of the values that have something kept, by id. None of them is a copy.
        self._originals: dict[int, Any] = {}
        self._losses: dict[Source, list[Path]] = {}
        #: What is kept for the values that were replaced or removed, and the origins of what was written.
        self._replaced: list[_Kept] = []
        self._written: set[tuple[Source, Path]] = set()
        #: For each class, where a new object of it was written.
        self._new: dict[type, str] = {}

    def __bool__(self) -> bool:
        return bool(self._kept or self._losses)

    def note_read(
        self, schema: Schema, source: Source, value: Any, plain: Any, stored: Any, redump: Callable[[Any], Any]
    ) -> None:
        """Compares the dump of a value with its stored JSON, which this changes. `redump` parses JSON and dumps it."""
        path = (source[0] or "state",)
        survey = _Survey(schema, source)
        losses = list(survey.visit(value, plain, stored, path))
        if unknown := [(*kept.path, key) for _, kept in survey.found for key in kept.unknown]:
            # The class may read a key that it does not write, such as a former name. A write would then store the
            # field twice, and each version of the app would see only its own changes.
            try:
                losses += _changed_paths(plain, redump(stored), path)
            except ValueError:
                losses += unknown
        if losses:
            self._losses[source] = losses
            if source != STATE and type(value) not in SCALARS:
                survey.found.append((value, _Kept(source, path, type(value), is_lost=True)))
        for part, kept in survey.found:
            self._kept[id(part)] = kept
            if is_model(part):
                vars(part)[_MARK] = mark = next(_marks)
                self._marked[mark] = kept
        if survey.found:
            self._originals |= {id(part): part for _, part in descendants(value)}

    def losses(self, source: Source) -> list[Path]:
        """Returns where a write would lose something of a value that was read."""
        return self._losses.get(source, [])

    def restore(self, schema: Schema, value: Any, plain: Any, path: Path) -> None:
        """Adds to the dump of a value what is kept for its objects. Raises ValueError if one has no place there."""
        restored = set(self._restore(schema, value, plain, is_root=True))
        for inner, part in descendants(value, path):
            if kept := self._find(part):
                if id(part) not in restored:
                    raise ValueError(f"{schema.format_path(inner)}: {LOSS}")
                self._written.add((kept.source, kept.path))

    def note_write(self, schema: Schema, source: Source, parts: Iterable[tuple[Path, Any]]) -> None:
        """Notes that a value was replaced, and the parts that were written for it."""
        self.note_removal(lambda other: other == source)
        for path, value in parts:
            for inner, part in descendants(value, path):
                if id(part) not in self._originals and not self._find(part):
                    self._new.setdefault(type(part), schema.format_path(inner))

    def note_removal(self, is_removed: Callable[[Source], bool]) -> None:
        self._replaced += [kept for kept in self._kept.values() if is_removed(kept.source)]

    def check_copies(self) -> None:
        """Raises ValueError if an object for which something is kept is gone, and a new object may be its copy."""
        for kept in self._replaced:
            if (kept.source, kept.path) not in self._written and kept.cls in self._new:
                raise ValueError(
                    f"{self._new[kept.cls]}: this new {kept.cls.__name__} may replace one with data of another version"
                    f" of the app: change that one in place, remove it in a call of its own, {_REMEDY}"
                )

    def _find(self, value: Any) -> _Kept | None:
        if is_model(value):
            return self._marked.get(vars(value).get(_MARK, -1)) or self._kept.get(id(value))
        return self._kept.get(id(value))

    def _restore(self, schema: Schema, value: Any, plain: Any, *, is_root: bool = False) -> Iterator[int]:
        """Yields the ids of the objects whose JSON it has completed."""
        value = unwrap(value)
        parts = placed_parts(schema, value, plain)
        kept = self._find(value)
        if kept and not kept.is_lost and type(plain) is dict and (is_root or _is_dump_of(parts, plain)):
            yield id(value)
            for key, (loaded, stored) in kept.forms.items():
                if key in plain and plain[key] == loaded:
                    plain[key] = stored
            # The other version might take a default for a former name, or for another member of a union.
            for key in _unassigned_keys(schema, value, plain) if kept.unknown else ():
                if key in kept.defaults and plain[key] == kept.defaults[key]:
                    del plain[key]
            for key, stored in kept.unknown.items():
                plain.setdefault(key, stored)
        for place, part in parts.items():
            if type(part) not in SCALARS and (type(plain) is list or place in plain):
                yield from self._restore(schema, part, plain[place])


class _Survey:
    """Finds the differences between the dump of one value and its stored JSON, from which it removes unknown fields."""

    def __init__(self, schema: Schema, source: Source) -> None:
        self._schema = schema
        self._source = source
        self.found: list[tuple[Any, _Kept]] = []

    def visit(self, value: Any, plain: Any, stored: Any, path: Path) -> Iterator[Path]:
        """Yields the losses. The value is None where it is not known which part a dump belongs to."""
        value = unwrap(value)
        if _is_same_json(value, plain, stored):
            return
        if isinstance(value, SECRETS):  # a longer path might have secret keys
            yield from [path for _ in self.visit(None, plain, stored, path)]
        elif type(plain) is dict and type(stored) is dict:
            yield from self._visit_object(value, plain, stored, path)
        elif type(plain) is list and type(stored) is list and len(stored) <= len(plain):
            parts = placed_parts(self._schema, value, plain)
            for index, element in _match_members(plain, stored) if isinstance(value, SETS) else enumerate(stored):
                yield from self.visit(parts.get(index), plain[index], element, (*path, index))
        else:
            yield path

    def _visit_object(self, value: Any, plain: dict[str, Any], stored: dict[str, Any], path: Path) -> Iterator[Path]:
        parts = placed_parts(self._schema, value, plain)
        kept = _Kept(self._source, path, type(value))
        kept.unknown = {key: stored.pop(key) for key in list(stored) if key not in plain}
        for key, loaded in plain.items():
            part = parts.get(key)
            if key not in stored:
                kept.defaults[key] = loaded
            elif type(stored[key]) in (dict, list) or (type(loaded) is str and named_parts(part)):  # as for Json[Item]
                yield from self.visit(part, loaded, stored[key], (*path, key))
            elif not _is_same_json(part, loaded, stored[key]):
                kept.forms[key] = loaded, stored[key]
        if not (kept.unknown or kept.forms):
            return
        if (is_record(value) or isinstance(value, dict)) and (len(path) == 1 or _is_dump_of(parts, plain)):
            self.found.append((value, kept))
        else:
            yield from [(*path, key) for key in [*kept.unknown, *kept.forms]]


def _is_same_json(value: Any, plain: Any, stored: Any) -> bool:
    """Is true for another spelling too, such as "+00:00" for "Z"."""
    if plain == stored:
        return True
    if isinstance(value, (date, time, timedelta, Decimal, UUID)):
        with contextlib.suppress(ValueError, TypeError):
            cls: Any = type(value)
            return bool(_adapter_of(cls).validate_python(stored) == value)
    return False


_adapter_of: Callable[[Any], TypeAdapter[Any]] = functools.lru_cache(maxsize=64)(TypeAdapter)


def _is_dump_of(parts: Any, plain: dict[str, Any]) -> bool:
    """Returns false if a serializer has put the JSON of another object in the place of the one with these parts."""
    return all(part == plain[key] for key, part in parts.items() if type(part) in SCALARS & {type(plain[key])})


def _unassigned_keys(schema: Schema, value: Any, plain: dict[str, Any]) -> list[str]:
    """Returns the keys of the fields that the handler has surely not assigned. Only a model knows that."""
    if not is_model(value):
        return []
    unset = [field.key for name, field in schema.fields(type(value)).items() if name not in value.model_fields_set]
    return [key for key in unset if key in plain and not (type(plain[key]) in (dict, list) and plain[key])]


def _changed_paths(plain: Any, other: Any, path: Path) -> list[Path]:
    if type(plain) is dict and type(other) is dict:
        return [(*path, key) for key in plain | other if plain.get(key) != other.get(key)]
    return [path] if plain != other else []


def _match_members(plain: list[Any], stored: list[Any]) -> Iterable[tuple[int, Any]]:
    """Pairs the stored members of a set with indexes in its dump. It sorts both by the fields that both have."""
    shared = {keys for keys, _ in _leaves(plain)} & {keys for keys, _ in _leaves(stored)}

    def rank(member: Any) -> list[tuple[Path, bytes]]:
        return sorted(leaf for leaf in _leaves(member) if leaf[0] in shared)

    return zip(sorted(range(len(plain)), key=lambda index: rank(plain[index])), sorted(stored, key=rank))


def _leaves(plain: Any, keys: Path = ()) -> Iterator[tuple[Path, bytes]]:
    """Yields the scalars of some JSON, each with the keys that lead to it."""
    if type(plain) is dict:
        for key, part in plain.items():
            yield from _leaves(part, (*keys, key))
    elif type(plain) is list:
        for part in plain:
            yield from _leaves(part, keys)
    else:
        yield keys, encode_plain(plain)
