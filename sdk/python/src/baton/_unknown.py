"""The stored fields that this version of an app does not know.

When a run reads a value, Survey notes the fields of each object that only the stored JSON has. When the run writes a
value, UnknownFields adds them to the JSON of the same objects and of their traced copies, wherever those are by then.
It never guesses: a write that might lose such fields, or give them to another object, is refused.
The same goes for the stored forms of unchanged fields, and for the fields that the stored JSON lacks.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from ._forms import Forms, keep_forms
from ._json import encode_plain
from ._origins import Origin, attach, origin_of
from ._parts import assignments, descendants, inner_values, parts, unwrap
from ._slots import Slot

#: The subject, and then the keys and indexes that lead to a part.
Path = tuple[Any, ...]
#: The name of a collection and the key of an item, or STATE.
Source = tuple[str, Any]
STATE: Source = ("", None)

RENAME_ADVICE = (
    "and an older app would not see this one's changes, nor this one its changes: keep the stored name with `alias`,"
    " or raise state_version, which keeps older apps away, and rename the field in `migrate`"
)


class Part(NamedTuple):
    """A part of a value that is being written."""

    value: Any
    #: Its JSON, if that is known to be an object of its own.
    plain: dict[str, Any] | None
    #: None within a part whose JSON has another structure. The path is then that of the outer part.
    slot: Slot | None
    path: Path


#: Raises an exception unless some JSON parses as a record.
Check = Callable[[Any, dict[str, Any]], None]


class _Read(NamedTuple):
    source: Source
    #: The classes that the object may have, unless its copies can be traced.
    untraceable: set[type]


class UnknownFields:
    """The unknown fields of all that one transaction has read."""

    def __init__(self) -> None:
        self._reads: dict[Origin, _Read] = {}
        #: The objects that were read, by id. None of them is a copy.
        self._originals: dict[int, Any] = {}
        self._replaced: set[Origin] = set()
        self._written: set[Origin] = set()
        #: For each class whose copies cannot be traced, where a new object of it was written.
        self._strangers: dict[type, Path] = {}
        #: The forms of the state's fields, and of whole items under the name of their collection.
        self.forms: dict[Source, Forms] = {}
        #: The values in which Survey has met keys that are no fields.
        self.foreign: set[Source] = set()
        #: The fields that Survey has found under a name that this version does not write.
        self.former_names: defaultdict[Source, list[Path]] = defaultdict(list)
        #: Where a write removes such a name, or one that a validator reads.
        self.renames: list[Path] = []

    def __bool__(self) -> bool:
        return bool(self._reads or self.forms or self.former_names)

    def add(self, source: Source, value: Any, fields: dict[str, Any] | None, untraceable: set[type]) -> Origin:
        """Notes the unknown fields of an object, unless it has an origin already."""
        origin = origin_of(value)
        if origin is None or origin not in self._reads:
            origin = Origin(fields)
            attach(value, origin)
            self._reads[origin] = _Read(source, untraceable)
        return origin

    def note_read(self, root: Slot, value: Any) -> None:
        if root.schema.typed_dicts or root.schema.revalidated:
            self._originals.update((id(part), part) for part in descendants(root.schema, value))

    def restore(self, root: Slot, value: Any, plain: Any, path: Path, check: Check | None = None) -> list[Part]:
        """Applies restore_object to all objects in the dump of a value, the inner ones first."""
        found = list(_walk(root, value, plain, path))
        for part in reversed(found):
            restore_object(part, check)
        return found

    def note_write(
        self, root: Slot, source: Source, found: list[Part], is_changed: Callable[[Path], bool] = lambda path: True
    ) -> None:
        """Takes the result of restore for the value that replaces `source`. Raises ValueError if it has lost unknown fields."""
        for path in filter(is_changed, lost_paths(found)):
            raise ValueError(
                f"{format_path(path)}: the value has fields of another version of the app, and a validator, a serializer or a set"
                " hides whose they are: leave this change to that version, or remove the fields in a migration"
            )
        self.renames += filter(is_changed, self.former_names.get(source, ()))
        for part in found:
            if origin := origin_of(part.value):
                self._written.add(origin)
                if part.plain is not None and is_changed(part.path):
                    self.renames += [(*part.path, key) for key in origin.fields or () if key not in part.plain]
            elif id(part.value) not in self._originals and is_changed(part.path):
                self._strangers.update(dict.fromkeys(untraceable_classes(root, part.slot, part.value), part.path))
        self.note_removal(lambda other: other == source)

    def note_removal(self, is_removed: Callable[[Source], bool]) -> None:
        self._replaced.update(origin for origin, read in self._reads.items() if is_removed(read.source))

    def check_no_rename(self) -> None:
        """Raises ValueError if a write has moved a field to another name."""
        for path in self.renames:
            raise ValueError(
                f"{format_path(path)}: this write would move a stored field to a new name, {RENAME_ADVICE}"
            )

    def check_copies(self) -> None:
        """Raises ValueError if an object with unknown fields is gone, and a new one may be its copy."""
        for origin in self._replaced - self._written:
            for cls in self._reads[origin].untraceable & self._strangers.keys():
                raise ValueError(
                    f"{format_path(self._strangers[cls])}: this {cls.__name__} may be new, or a copy of a removed one that has fields of"
                    " another version of the app: change the original in place, or remove it in a call of its own"
                )


def restore_object(part: Part, check: Check | None = None) -> None:
    """Gives the dump of an object its unknown fields, and the stored form of what has not changed.

    With a `check`, it gives up as much of that as keeps the object from coming back: a validator may read a former name.
    """
    origin = origin_of(part.value)
    dump = part.plain
    if origin is None or origin.fields is None or part.slot is None or dump is None:
        return
    unknown = {key: stored for key, stored in origin.fields.items() if key not in dump}
    forms = keep_forms(origin.forms, dump, part.path, fills=check is not None)
    absent = {
        key
        for key, (name, text, assigned) in origin.defaults.items()
        if key in dump
        and encode_plain(dump[key]) == text
        and assignments(part.slot.schema, part.value, name) == assigned
    }
    restored = {key: field for key, field in (dump | forms | unknown).items() if key not in absent}
    if check and (part.slot.parses or forms or absent) and not _passes(lambda: check(part.value, restored)):
        fixed = dump if part.slot.parses else dump | unknown
        restored = fixed | harmless(
            forms | unknown if part.slot.parses else forms, lambda added: check(part.value, fixed | added)
        )
    dump.clear()
    dump.update(restored)


def harmless(fields: dict[str, Any], check: Callable[[dict[str, Any]], None]) -> dict[str, Any]:
    """Returns the stored fields with which a value still comes back. A validator reads the others, as the former names of fields."""
    if not _passes(lambda: check({})) or _passes(lambda: check(fields)):
        return fields
    kept: dict[str, Any] = {}
    for key, stored in fields.items():
        if _passes(lambda: check(kept | {key: stored})):
            kept[key] = stored
    return kept


def _passes(check: Callable[[], None]) -> bool:
    try:
        check()
    except Exception:  # a validator may expect one key beside another
        return False
    return True


def lost_paths(found: list[Part]) -> list[Path]:
    """Returns where a value has objects whose unknown fields are not in its dump."""
    traced = [(origin, part) for part in found if (origin := origin_of(part.value))]
    restored = {
        origin
        for origin, part in traced
        if origin.fields is not None and (part.plain is not None or not (origin.fields or origin.forms))
    }
    return [part.path for origin, part in traced if origin not in restored]


def untraceable_classes(root: Slot, slot: Slot | None, value: Any) -> set[type]:
    """Returns the TypedDicts of which a value may be one, or its class if that is a dataclass that Pydantic itself copies."""
    if not isinstance(value, dict):
        return {type(value)} & root.schema.revalidated
    if slot:
        return {layout.cls for layout in slot.typed_dicts(value)}
    return {layout.cls for layout in root.schema.typed_dicts if value and value.keys() <= layout.fields.keys()}


def format_path(path: Path) -> str:
    return ".".join(map(str, path))


def _walk(slot: Slot, value: Any, plain: Any, path: Path) -> Iterator[Part]:
    value = unwrap(value)
    yield Part(value, plain if type(plain) is dict and not slot.is_serialized else None, slot, path)
    paired = [] if slot.is_serialized else list(parts(slot.schema, value, plain))
    for place, part in paired:
        yield from _walk(slot.inner(value, place), part, plain[place], (*path, place))
    reached = {id(part) for _, part in paired}
    if others := [part for part in inner_values(slot.schema, value) if id(part) not in reached]:
        yield from (Part(part, None, None, path) for part in descendants(slot.schema, others))
