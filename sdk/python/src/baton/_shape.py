"""The conversion between the state of a session and the application's class.

A call that uses the state stores each field whose JSON is not stored yet, also one that has its default. So a later
change of the default cannot undo an assignment, and nobody needs to see assignments.
"""

import dataclasses
import enum
import functools
import json
from collections.abc import Callable, MutableMapping, MutableSequence, MutableSet
from typing import Any, Generic, TypeVar

from pydantic import BaseModel

from ._codec import Codec
from ._json import encode_plain
from ._parts import ABSENT, descendants, field_names, is_record, placed_parts, unwrap
from ._state import Changes, State, apply_changes, to_state
from ._unknown import LOSS, STATE, UnknownFields

S = TypeVar("S")
S_co = TypeVar("S_co", covariant=True)

_SUBJECT = "state"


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

    def read(self, state: State) -> S:
        """Is load for a run that stores nothing. It refuses a state that would look different in the next run."""
        value = self.load(state)
        if self.codec.schema.runs_code and not (state.is_exact or state.is_steady):
            plain = self.codec.dump(value)
            if plain != json.loads(_join(state)):
                self.codec.check_steady(plain, _join(state))
            state.is_steady = True
        return value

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

    __slots__ = ("value", "_shape", "_base", "_loaded")

    def __init__(self, shape: Shape[Any], base: State, unknown: Callable[[], UnknownFields | None]) -> None:
        self._shape = shape
        self._base = base
        self.value: S_co = shape.load(base)
        #: The dump of the value as it was loaded. It may differ from the base, which another version may have written.
        self._loaded = base
        if not base.is_exact:
            plain = shape.codec.dump(self.value)
            self._loaded = shape.to_state(self.value, plain)
            if not base.items() <= self._loaded.items() and (fields := unknown()) is not None:
                shape.codec.note_read(self.value, plain, _join(base), STATE, fields)

    def finish(self, unknown: UnknownFields | None) -> tuple[Changes, State | None]:
        """Returns the changes, and the new state if there are any. Raises ValueError if they would lose something."""
        shape = self._shape
        base = self._base
        deleted = self._reset_deleted()
        plain = shape.codec.dump(self.value)
        dump = self._keep_unknown(plain, unknown) if unknown else shape.to_state(self.value, plain)
        changes: Changes = {key: text for key, text in dump.items() if text != base.get(key) and key not in deleted}
        if deleted or dump.keys() != base.keys():
            changes |= {key: None for key in base if key in deleted or (key in self._loaded and key not in dump)}
        state = apply_changes(base, changes) if changes else base
        shape.codec.check(self.value, _join(state), unknown)
        if unknown:
            parts = placed_parts(shape.codec.schema, unwrap(self.value), plain)
            written = [((_SUBJECT, key), parts.get(key, self.value)) for key in changes if key in plain]
            unknown.note_write(shape.codec.schema, STATE, written)
        elif not deleted:
            state.is_exact = True
        return changes, state if changes else None

    def _keep_unknown(self, plain: Any, unknown: UnknownFields) -> State:
        """Returns the dump with all that another version has stored, or refuses a change that would lose some."""
        shape = self._shape
        changed = shape.to_state(self.value, plain)
        unknown.restore(shape.codec.schema, self.value, plain, (_SUBJECT,))
        dump = shape.to_state(self.value, plain)
        for path in unknown.losses(STATE):
            key = path[1]
            if changed.get(key) != self._loaded.get(key):
                raise ValueError(f"{shape.codec.schema.format_path(path)}: {LOSS}")
            if key in self._base:
                dump[key] = self._base[key]
            else:
                dump.pop(key, None)
        return dump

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
