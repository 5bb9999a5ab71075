"""The conversion between the state of a session and the application's class.

A call that uses the state stores each field whose JSON is not stored yet, also one that has its default. So a later
change of the default cannot undo an assignment, and nobody needs to see assignments.
"""

import dataclasses
import enum
import functools
import json
import weakref
from collections.abc import MutableMapping, MutableSequence, MutableSet
from typing import Any, Generic, TypeVar

from pydantic import BaseModel

from . import _lazy
from ._codec import Codec
from ._errors import InvalidValueError
from ._json import encode_plain
from ._lazy import LazyClass, Postponed
from ._parts import ABSENT, Path, descendants, field_names, is_record
from ._state import Changes, State, apply_changes, to_state
from ._unknown import LOSS, STATE, Ledger

S = TypeVar("S")
S_co = TypeVar("S_co", covariant=True)

_SUBJECT = "state"

#: Stands for all fields among those that a hook has read.
ANY_FIELD = "*"
#: Where the reads of each watched object are noted, by its id.
_used_fields: dict[int, set[str]] = {}


class Shape(Generic[S]):
    """Converts between states and the instances of a model or a dataclass. Each field is one key."""

    def __init__(self, cls: type[S]) -> None:
        if not (isinstance(cls, type) and (issubclass(cls, BaseModel) or dataclasses.is_dataclass(cls))):
            raise TypeError(f"the state must be a Pydantic model or a dataclass, not {cls!r}")
        self.codec: Codec[S] = Codec(cls, _SUBJECT)
        try:
            default = self.load(State())
        except ValueError as error:
            raise TypeError(f"give each field of {cls.__name__} a default ({error})") from None
        self.codec.check_type(is_stored=True)
        self.names = frozenset(field_names(cls) or ())
        try:
            self.codec.check_steady(self.codec.dump(default), b"{}")
            self.encode(default)
        except ValueError as error:
            raise TypeError(f"{error} (the first call stores the defaults of {cls.__name__})") from None
        _check_unshared(default, self.load(State()))

    def load(self, state: State) -> S:
        """Returns a new object. Raises ValueError if the class rejects the state."""
        return self.codec.load(_join(state))

    def read(self, state: State, ledger: Ledger | None = None) -> S:
        """Is load for a run that stores nothing. It refuses a state that would look different in the next run."""
        value = self.load(state)
        if ledger is not None:
            ledger.note_read(STATE, self.codec.survey(value, self.codec.dump(value), _join(state)))
        if self.codec.schema.runs_code and not (state.is_exact or state.is_steady):
            plain = self.codec.dump(value)
            if plain != json.loads(_join(state)):
                self.codec.check_steady(plain, _join(state))
        state.is_steady = True
        return value

    def read_lazily(self, state: State) -> S:
        """Is read, but postpones the large fields of a state that has been read whole before."""
        lazy = self.find_lazy_class(state) if state.is_exact or state.is_steady else None
        value: S = lazy.load(state)[0] if lazy else self.read(state)
        return value

    def find_lazy_class(self, state: State) -> LazyClass | None:
        """Returns None if the state has no large field, or its fields cannot be parsed apart."""
        return self._lazy_class if max(map(len, state.values()), default=0) >= _lazy.LARGE_BYTES else None

    @functools.cached_property
    def _lazy_class(self) -> LazyClass | None:
        default, schema = self.load(State()), self.codec.schema
        keys = {name: field.key for name, field in schema.fields(type(default)).items()}
        defaults = self.encode(default)
        if schema.entangled & {type(default), None} or keys.keys() != self.names or {*keys.values()} != defaults.keys():
            return None
        try:
            return LazyClass(self.load, keys, defaults)
        except TypeError:
            return None

    def watch(self, state: State, used: set[str]) -> S:
        """Is read, and adds to `used` the key of each field that is then read, or ANY_FIELD if that cannot be told."""
        value = self.read(state)
        if self._watched_class is None:
            used.add(ANY_FIELD)
        else:
            _used_fields[id(value)] = used
            weakref.finalize(value, _used_fields.pop, id(value))
            object.__setattr__(value, "__class__", self._watched_class)
        return value

    @functools.cached_property
    def _watched_class(self) -> type[S] | None:
        """A subclass that notes the reads of its fields. There is none if a field may depend on others, or has an alias."""
        default, names = self.load(State()), self.names
        cls: Any = type(default)
        if self.codec.schema.runs_code or self.encode(default).keys() != names:
            return None

        def get(value: Any, name: str) -> Any:
            if name == "__class__":
                return cls
            if name in names or name.startswith("_") or not hasattr(cls, name):  # such as __dict__, or an extra field
                _used_fields.get(id(value), set()).add(name if name in names else ANY_FIELD)
            return cls.__getattribute__(value, name)

        try:
            watched: type[S] = type(cls)(
                cls.__name__, (cls,), {"__getattribute__": get, "__slots__": (), "__module__": cls.__module__}
            )
            weakref.ref(default)
            object.__setattr__(default, "__class__", watched)
        except TypeError:
            return None
        return watched

    def encode(self, value: S) -> State:
        """Raises ValueError if the value would not come back."""
        state = self.to_state(value, self.codec.dump(value))
        self.codec.check(value, _join(state))
        return state

    def to_state(self, value: S, plain: Any) -> State:
        if type(plain) is not dict:
            raise TypeError(
                f"the JSON of {type(value).__name__} must be an object, because each of its keys is stored apart"
            )
        try:
            return to_state(plain)
        except ValueError:
            raise self.codec.unwritable(value) from None


class Draft(Generic[S_co]):
    """The state of one transaction."""

    __slots__ = ("value", "_shape", "_base", "_loaded", "_losses", "_lazy")

    def __init__(self, shape: Shape[Any], base: State, ledger: Ledger) -> None:
        self._shape = shape
        self._base = base
        self.value: S_co
        #: Is set if the value's large fields are postponed.
        self._lazy: tuple[LazyClass, Postponed] | None = None
        if lazy := base.is_exact and shape.find_lazy_class(base):
            self.value, postponed = lazy.load(base)
            self._lazy = lazy, postponed
        else:
            self.value = shape.load(base)
        #: The dump of the value as it was loaded. It may differ from the base, which another version may have written.
        self._loaded = base
        #: Where no write could give the base again. The keys of the state that have such a place cannot be changed.
        self._losses: list[Path] = []
        if not base.is_exact:
            plain = shape.codec.dump(self.value)
            self._loaded = shape.to_state(self.value, plain)
            if not base.items() <= self._loaded.items():
                survey = shape.codec.survey(self.value, plain, _join(base))
                ledger.note_read(STATE, survey)
                self._losses = survey.losses

    def finish(self, ledger: Ledger) -> tuple[Changes, State | None]:
        """Returns the changes, and the new state if there are any. Raises ValueError if they would lose something."""
        if not self._lazy:
            return self._finish(self._base, ledger)
        # The postponed fields have their defaults in the value and in this base alike, so they do not change.
        lazy, postponed = self._lazy
        with lazy.unwatched(self.value):
            changes, partial = self._finish(postponed.parsed, ledger)
        if partial is None:
            return changes, None
        state = apply_changes(self._base, changes)
        state.is_exact = partial.is_exact
        return changes, state

    def _finish(self, base: State, ledger: Ledger) -> tuple[Changes, State | None]:
        shape = self._shape
        deleted = self._reset_deleted()
        plain = shape.codec.dump(self.value)
        dump = shape.to_state(self.value, plain)
        for path in self._losses:
            if dump.get(path[1]) != self._loaded.get(path[1]) or path[1] in deleted:
                raise InvalidValueError(f"{shape.codec.schema.format_path(path)}: {LOSS}")
        if ledger:
            ledger.note_write(STATE, ledger.restore(shape.codec.schema, self.value, plain))
            dump = shape.to_state(self.value, plain)
        changes: Changes = {key: text for key, text in dump.items() if text != base.get(key) and key not in deleted}
        if deleted or dump.keys() != base.keys():
            changes |= {key: None for key in base if key in deleted or (key in self._loaded and key not in dump)}
        for path in self._losses:
            changes.pop(path[1], None)
        state = apply_changes(base, changes) if changes else base
        shape.codec.check(self.value, _join(state), ledger)
        if not (ledger or deleted or self._losses):
            state.is_exact = True
        return changes, state if changes else None

    def _reset_deleted(self) -> list[str]:
        """Gives the fields that were removed with `del` their defaults, and returns their keys."""
        shape = self._shape
        value = self.value
        own = getattr(value, "__dict__", None)  # getattr would find the default in a dataclass's class
        if own is not None and own.keys() >= shape.names:
            return []
        if own is None:
            names = [name for name in shape.names if getattr(value, name, ABSENT) is ABSENT]
        else:
            names = [name for name in shape.names if name not in own]
        if not names:
            return []
        default = shape.load(State())
        for name in names:
            object.__setattr__(value, name, getattr(default, name))
        fields = shape.codec.schema.fields(type(value))
        return [fields[name].key for name in names]


@functools.lru_cache(maxsize=1024)
def _label(key: str) -> bytes:
    return encode_plain(key) + b":"


def _join(state: State) -> bytes:
    return b"{%b}" % b",".join([_label(key) + text for key, text in state.items()])


def _check_unshared(default: Any, other: Any) -> None:
    """Raises TypeError if two new states have a part in common that can be changed."""
    parts = {id(part) for _, part in descendants(other)}
    for path, part in descendants(default, (_SUBJECT,)):
        if id(part) in parts and _is_mutable(part):
            raise TypeError(
                f"{'.'.join(map(str, path))}: all sessions would share this part of the default:"
                " let a default_factory make all of it anew, as copy.deepcopy does"
            )


def _is_mutable(value: Any) -> bool:
    if isinstance(value, BaseModel):
        return not value.model_config.get("frozen")
    if is_record(value):
        return not (isinstance(value, enum.Enum) or value.__dataclass_params__.frozen)
    return isinstance(value, (MutableSequence, MutableMapping, MutableSet))
