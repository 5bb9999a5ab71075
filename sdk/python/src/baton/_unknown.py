"""What a transaction has read and does not understand must still be stored when it commits, or it is refused.

A `set` reads the item that it replaces, so the rule has no exception for a value that has come by another way.

A read compares the dump of a value with its stored JSON. The fields that only the stored JSON has are kept for their
record or dict, and are added to that object's JSON wherever it is written in the state or in an item. Any other
difference is a loss, which no write can put back. The Ledger counts both, and never asks what has become of an object.
"""

import contextlib
import dataclasses
import functools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from datetime import date, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

from pydantic import TypeAdapter

from ._errors import InvalidValueError
from ._json import SCALARS, encode_plain
from ._parts import SECRETS, SETS, Path, descendants, is_model, is_record, named_parts, placed_parts, unwrap
from ._schema import Schema

#: The name of a collection and the key of an item, or "" and the id of a stream, or STATE, or INPUT.
Source = tuple[str, Any]
STATE: Source = ("", "state")
INPUT: Source = ("", "input")

LOSS = (
    "this would lose data of another version of the app: leave the work to that version, or let the class keep all"
    ' fields with extra="allow", or raise state_version and convert the value in `migrate`'
)

#: The entry of a model's __dict__ with what is kept for it. Pydantic treats it like the value of a cached_property:
#: model_copy copies it, and neither == nor a dump looks at it.
_MARK = "_baton_kept"

#: The key and the JSON of an unknown field.
_Field = tuple[str, bytes]


@dataclasses.dataclass
class _Kept:
    """How the stored JSON of one record or dict differs from its dump. The dicts are by JSON key."""

    path: Path
    #: The fields that the dump lacks.
    unknown: dict[str, Any]
    #: The defaults that the stored JSON lacks.
    defaults: dict[str, Any]


class Ledger:
    """What one run has read and does not understand. It is false while there is nothing of that kind.

    A task has no commit to check, and may read without end. So its ledger only knows the objects, and `counts` nothing.
    """

    def __init__(self, *, counts: bool = True) -> None:
        self._counts = counts
        self._is_empty = True
        #: What is kept for the objects that are no models, by id. Each object is held, so that its id stays in use.
        self._kept: dict[int, tuple[_Kept, Any]] = {}
        #: The unknown fields that were read, each with its place for an error. A loss is a field that nothing writes.
        self._read: list[tuple[_Field, str]] = []
        #: Those that each source has now.
        self._stored: dict[Source, list[_Field]] = {}

    def __bool__(self) -> bool:
        return not self._is_empty

    def note_read(self, source: Source, survey: "Survey") -> None:
        """The losses of the state do not count here, because its other keys can still be written; see Draft."""
        fields = [((repr(source), b""), survey.place(path)) for path in survey.losses if source != STATE]
        for part, kept in survey.found:
            fields += [((key, encode_plain(one)), survey.place((*kept.path, key))) for key, one in kept.unknown.items()]
            if is_model(part):
                vars(part)[_MARK] = kept
            else:
                self._kept[id(part)] = kept, part
        if not fields:
            return
        self._is_empty = False
        if self._counts and source not in self._stored:  # otherwise the run has read or written the source before
            self._read += fields
            self._stored[source] = [] if source == INPUT else [field for field, _ in fields]

    def restore(self, schema: Schema, value: Any, plain: Any) -> list[_Field]:
        """Adds to the dump of a value what is kept for its objects, and returns those fields."""
        return list(self._restore(schema, value, plain, is_root=True))

    def note_write(self, source: Source, restored: list[_Field]) -> None:
        self._stored[source] = restored

    def note_removal(self, is_removed: Callable[[Source], bool]) -> None:
        self._stored |= {source: [] for source in self._stored if is_removed(source)}

    def check_stored(self) -> None:
        """Raises ValueError unless all that was read is still stored."""
        stored = Counter(field for fields in self._stored.values() for field in fields)
        for field, place in self._read:
            stored[field] -= 1
            if stored[field] < 0:
                raise InvalidValueError(f"{place}: {LOSS}")

    def check_sent(self, value: Any, subject: str) -> None:
        """Raises ValueError if an input or a result has an object with unknown fields. They would not arrive."""
        if self and any(self._find(part) for _, part in descendants(value)):
            raise InvalidValueError(f"{subject}: {LOSS}")

    def _find(self, value: Any) -> _Kept | None:
        return vars(value).get(_MARK) if is_model(value) else self._kept.get(id(value), (None,))[0]

    def _restore(self, schema: Schema, value: Any, plain: Any, *, is_root: bool = False) -> Iterator[_Field]:
        """Yields the fields that it has added."""
        value = unwrap(value)
        parts = placed_parts(schema, value, plain)
        kept = self._find(value)
        if kept and type(plain) is dict and (is_root or _is_dump_of(parts, plain)):
            # The other version might take a default for a former name, or for another member of a union.
            for key in _unassigned_keys(schema, value, plain):
                if key in kept.defaults and plain[key] == kept.defaults[key]:
                    del plain[key]
            for key, stored in kept.unknown.items():
                yield key, encode_plain(plain.setdefault(key, stored))
        for place, part in parts.items():
            if type(part) not in SCALARS and (type(plain) is list or place in plain):
                yield from self._restore(schema, part, plain[place])


class Survey:
    """The differences between the dump of one value and its stored JSON.

    It changes `stored`. The callback `redump` parses JSON and dumps it. In an input, which a sender may have written
    for another class, validators may convert scalars.
    """

    def __init__(
        self,
        schema: Schema,
        path: Path,
        value: Any,
        plain: Any,
        stored: Any,
        redump: Callable[[Any], Any],
        *,
        is_input: bool,
    ) -> None:
        self.place = schema.format_path
        self._schema = schema
        self._is_input = is_input
        #: The objects with unknown fields.
        self.found: list[tuple[Any, _Kept]] = []
        #: Where no write could give the stored JSON again.
        self.losses = list(self._visit(value, plain, stored, path))
        if unknown := [(*kept.path, key) for _, kept in self.found for key in kept.unknown]:
            # The class may read a key that it does not write, such as a former name. A write would then store the
            # field twice, and each version of the app would see only its own changes.
            try:
                self.losses += _changed_paths(plain, redump(stored), path)
            except ValueError:
                self.losses += unknown

    def _visit(self, value: Any, plain: Any, stored: Any, path: Path) -> Iterator[Path]:
        """Yields the losses. The value is None where it is not known which part a dump belongs to."""
        value = unwrap(value)
        if _is_same_json(value, plain, stored):
            return
        if isinstance(value, SECRETS):  # a longer path might have secret keys
            yield from [path for _ in self._visit(None, plain, stored, path)]
        elif type(plain) is dict and type(stored) is dict:
            yield from self._visit_object(value, plain, stored, path)
        elif type(plain) is list and type(stored) is list and len(stored) <= len(plain):
            parts = placed_parts(self._schema, value, plain)
            for index, element in _match_members(plain, stored) if isinstance(value, SETS) else enumerate(stored):
                yield from self._visit(parts.get(index), plain[index], element, (*path, index))
        elif not self._is_input or type(stored) in (dict, list) or named_parts(value):  # the last as for Json[Item]
            yield path

    def _visit_object(self, value: Any, plain: dict[str, Any], stored: dict[str, Any], path: Path) -> Iterator[Path]:
        parts = placed_parts(self._schema, value, plain)
        unknown = {key: stored.pop(key) for key in list(stored) if key not in plain}
        for key in stored:
            yield from self._visit(parts.get(key), plain[key], stored[key], (*path, key))
        if not unknown:
            return
        if (is_record(value) or isinstance(value, dict)) and (len(path) == 1 or _is_dump_of(parts, plain)):
            self.found.append((value, _Kept(path, unknown, {key: plain[key] for key in plain.keys() - stored.keys()})))
        else:
            yield from [(*path, key) for key in unknown]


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
