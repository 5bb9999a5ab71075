"""The conversion between the state of a session and the application's class."""

import dataclasses
import json
from collections.abc import Callable, Mapping
from typing import Any, Generic, TypeVar

from pydantic import BaseModel, RootModel

from . import _defaults
from ._codec import Codec
from ._forms import find_forms, keep_forms
from ._json import encode_plain
from ._parts import assignments, inner_values, unwrap
from ._refusals import Comparison
from ._schema import Schema, without
from ._state import Changes, State, apply_changes, to_state
from ._survey import Survey
from ._unknown import STATE, UnknownFields, harmless, lost_paths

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
            default = self.codec.load(b"{}")
        except ValueError as error:
            raise TypeError(f"give each field of {cls.__name__} a default ({error})") from None
        self.schema = self.codec.schema
        self.comparison = Comparison(self.schema)
        layout = self.schema.layout(default)
        assert layout
        self._layout = layout
        self._check_defaults(default)
        self.codec.check_storable()
        self.defaults = self.dump(default)
        #: The key of each field, by its name.
        self.keys = {name: field.key for name, field in layout.fields.items()}
        self.names = {key: name for name, key in self.keys.items()}
        self._written = {*self.defaults, *self.keys.values()}
        #: The other paths from which fields are read, such as their former names, by the key that is written.
        self._aliases = {
            field.key: paths
            for field in layout.fields.values()
            if (paths := [path for path in field.paths if path[0] not in self._written])
        }
        self._labels = {
            key: encode_plain(key) + b":" for key in [*self.defaults, *self.keys.values(), *sorted(layout.keys)]
        }
        #: A validator sees the stored keys, and may read any of them.
        self.parses = self.codec.root.parses
        self.is_model = isinstance(default, BaseModel)
        self._takes_any_key = isinstance(default, RootModel) or getattr(default, "__pydantic_extra__", None) is not None
        #: The assignments within the defaults that have parts, by the name of their field.
        self.nested = {
            name: assignments(self.schema, default, name)
            for name in self.keys
            if inner_values(self.schema, getattr(default, name, None)) and self._can_store_default(default, name)
        }
        #: A validator may set fields, which then look assigned.
        self.presets = self.is_model and self.schema.has_validators
        if not self.is_model:
            _report_assignments(cls)

    def load(self, state: State) -> S:
        """Returns a new object. Raises ValueError if the class rejects the state."""
        labels = (
            {key: encode_plain(key) + b":" for key in state} if self._takes_any_key or self.parses else self._labels
        )
        members = []
        for key, label in labels.items():
            if key in state:
                members.append(label + state[key])
        return self.codec.load(b"{%b}" % b",".join(members))

    def read(self, state: State) -> S:
        """Is load for a run that stores nothing. It refuses a state that would look different in the next run."""
        value = self.load(state)
        if self.schema.may_misread and not state.is_exact:
            dump, incomplete = self.survey(state, value, None)
            if incomplete and self.schema.has_validators:
                _defaults.check_made(self.schema, value, lambda: self.load(state), lambda: self.load(dump), _SUBJECT)
        return value

    def survey(self, state: State, value: S, unknown: UnknownFields | None) -> tuple[State, set[str]]:
        """Returns the dump of a value that was just loaded, and the keys in which defaults have filled in for nested fields.

        A transaction passes its `unknown` fields. Those of the state are added to them, and to the dump.
        """
        plain = self.codec.dump(value)
        dump = self.to_state(value, plain)
        has_aliases = any(not self.knows(key) and (self.parses or key in self._labels) for key in state)
        if not has_aliases and all(text == (state.get(key) or self.defaults.get(key)) for key, text in dump.items()):
            state.is_exact = all(key in dump for key in self._labels if key in state or key in self.defaults)
            return dump, set()
        stored = {
            key: plain[key] if text == dump.get(key) else json.loads(text)
            for key, text in state.items()
            if self.parses or key in dump or key in self._labels
        }
        root = self.codec.root
        survey = Survey(
            root, STATE, unknown, lambda: self.codec.dump_loaded(stored), stores_defaults=unknown is not None
        )
        incomplete = survey.visit_fields(root, unwrap(value), self._layout, plain, stored, (_SUBJECT,))
        if unknown is None:
            return dump, incomplete
        if self.has_other_keys(state):
            unknown.foreign.add(STATE)
        survey.note_forms()
        if forms := find_forms(plain, stored):
            unknown.forms[STATE] = forms
        if unknown:
            unknown.note_read(root, value)
            plain = self.codec.dump(value)
            found = self.codec.restore(value, plain, unknown)
            plain |= keep_forms(forms, plain, (_SUBJECT,), fills=False)
            incomplete -= {
                path[1] for path in lost_paths(found) if len(path) > 1
            }  # only a change of the handler's is worth a refusal
            incomplete -= {key for key in incomplete if key in state and plain[key] == json.loads(state[key])}
            dump = self.to_state(value, plain)
        return dump, incomplete

    def has_other_keys(self, state: State) -> bool:
        return not state.keys() <= self._labels.keys()

    def dump(self, value: S) -> State:
        return self.to_state(value, self.codec.dump(value))

    def encode(self, value: S) -> State:
        """Is dump, but refuses a value that would not come back."""
        state = self.dump(value)
        self.comparison.check(value, self.load(state), _SUBJECT)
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

    def knows(self, key: str) -> bool:
        return self._takes_any_key or key in self._written

    def drop_aliases(self, base: State, keys: list[str]) -> Changes:
        """Returns the changes after which the fields with some keys are no longer stored under other names."""
        paths = [path for key in keys for path in self._aliases.get(key, ()) if path[0] in base]
        stored = {path[0]: json.loads(base[path[0]]) for path in paths}
        rest = without(stored, paths)
        return {
            key: encode_plain(rest[key]) if key in rest else None
            for key in stored
            if key not in rest or rest[key] != stored[key]
        }

    def drop_converted(self, value: S, state: State) -> Changes:
        """Returns the changes that remove the keys which a validator would read instead of a value's fields."""
        others = {key: text for key, text in state.items() if not self.knows(key)}
        known = {key: text for key, text in state.items() if key not in others}
        kept = harmless(others, lambda added: self.comparison.check(value, self.load(State(known | added)), _SUBJECT))
        return {key: None for key in others if key not in kept}

    def _can_store_default(self, default: S, name: str) -> bool:
        """Pydantic does not validate a default, so that it may have another type than its field."""
        key = self.keys[name]
        try:
            self.comparison.check(default, self.load(State({key: self.defaults[key]})), _SUBJECT)
        except (KeyError, ValueError):
            return False
        return True

    def _check_defaults(self, default: S) -> None:
        layout = self.schema.layout(default)
        other = self.codec.load(b"{}")
        for field in layout.fields.values() if layout else ():
            if _defaults.is_shared(self.schema, getattr(default, field.name, None), getattr(other, field.name, None)):
                raise TypeError(f"{_SUBJECT}.{field.name}: {_defaults.SHARED}")
            if _defaults.varies(self.schema, field, default):
                raise TypeError(f"{_SUBJECT}.{field.name}: {_defaults.ADVICE}")
        try:
            self.comparison.check(default, other, _SUBJECT)
        except ValueError as error:  # a validator or an initializer sets it
            raise TypeError(f"{str(error).partition(': ')[0]}: {_defaults.ADVICE}") from None
        if self.schema.has_validators:
            complete = encode_plain(self.codec.dump(default))
            try:
                _defaults.check_made(
                    self.schema, default, lambda: self.codec.load(b"{}"), lambda: self.codec.load(complete), _SUBJECT
                )
            except ValueError as error:
                raise TypeError(str(error)) from None


class Draft(Generic[S_co]):
    """The state of one transaction."""

    __slots__ = ("value", "_assignments", "_shape", "_base", "_loaded", "_incomplete", "_preset")

    def __init__(self, shape: Shape[Any], base: State, unknown: Callable[[], UnknownFields]) -> None:
        self._shape = shape
        self._base = base
        self.value: S_co = shape.load(base)
        self._assignments = None if shape.is_model else _Assignments(self.value)
        self._preset = set(getattr(self.value, "__pydantic_fields_set__")) if shape.presets else ()
        #: The dump of the value as it was loaded. It may differ from the base, which another version may have written.
        self._loaded: Mapping[str, bytes] = base
        self._incomplete: set[str] | tuple[()] = ()
        if not base.is_exact:
            self._loaded, self._incomplete = shape.survey(base, self.value, unknown())

    def finish(self, unknown: UnknownFields | None) -> tuple[Changes, State | None]:
        """Returns the changes, and the new state if there are any. Raises ValueError if the value would not come back."""
        deleted = self._restore_deleted()
        try:
            return self._write(deleted, unknown, is_fallback=False)
        except ValueError as refusal:
            # A default may depend on other fields. A validator may make an excluded field, or use an unknown one.
            try:
                return self._write(deleted, unknown, is_fallback=True)
            except ValueError:
                raise refusal from None

    def _write(
        self, deleted: list[str], unknown: UnknownFields | None, is_fallback: bool
    ) -> tuple[Changes, State | None]:
        shape = self._shape
        base = self._base
        plain = shape.codec.dump(self.value, reveals=not is_fallback or shape.schema.has_secrets)
        found = shape.codec.restore(self.value, plain, unknown, is_fallback=is_fallback) if unknown else None
        if unknown and STATE in unknown.forms:
            forms = {key: form for key, form in unknown.forms[STATE].items() if key not in deleted}
            plain |= keep_forms(forms, plain, (_SUBJECT,), fills=is_fallback)
        dump = shape.to_state(self.value, plain)
        changes: Changes = {}
        for key, text in dump.items():
            if key in base:
                is_changed = text != self._loaded.get(key) or key in self._incomplete
            elif unknown and (_SUBJECT, key) in unknown.former_names.get(STATE, ()):
                is_changed = text != self._loaded.get(key)
            elif text != shape.defaults.get(key) and (
                is_fallback or text != self._loaded.get(key) or not self._is_foreign(unknown)
            ):
                is_changed = True
            else:
                is_changed = self._may_be_assigned(key, unknown)
            if is_changed and key not in deleted:
                changes[key] = text
        for key in base:
            if key in deleted or (key not in dump and key in self._loaded and shape.knows(key)):
                changes[key] = None
        if is_fallback:
            back = shape.dump(shape.load(apply_changes(base, changes)))
            changes |= {
                key: text
                for key, text in dump.items()
                if key not in base and key not in deleted and text != back.get(key)
            }
        if not base.is_exact:
            changes |= {
                key: text for key, text in shape.drop_aliases(base, [*changes, *deleted]).items() if key not in dump
            }
        converted = (
            shape.drop_converted(self.value, apply_changes(base, changes)) if is_fallback and shape.parses else {}
        )
        changes |= converted
        state = apply_changes(base, changes) if changes else base
        shape.comparison.check(self.value, shape.load(state), _SUBJECT)
        if unknown is not None:
            unknown.renames += [(_SUBJECT, key) for key in converted]
        if unknown and found:
            unknown.note_write(
                shape.codec.root, STATE, found, lambda path: path[1] in changes if len(path) > 1 else bool(changes)
            )
        if not changes:
            return changes, None
        state.is_exact = base.is_exact and not (
            unknown or is_fallback or shape.schema.has_sets
        )  # the order of a set may change
        return changes, state

    def _is_foreign(self, unknown: UnknownFields | None) -> bool:
        """Returns whether another version has written the state. It may read a default that this one stores as a former name."""
        return self._shape.has_other_keys(self._base) or (unknown is not None and STATE in unknown.foreign)

    def _may_be_assigned(self, key: str, unknown: UnknownFields | None) -> bool:
        """Returns whether the handler may have assigned to a key that is not stored and equals its default, or to a part of it."""
        shape = self._shape
        name = shape.names.get(key, key)
        value: Any = self.value
        if name in (self._assignments.names if self._assignments else value.__pydantic_fields_set__):
            return name not in self._preset or not self._is_foreign(unknown)
        if name not in shape.nested:
            return False
        if self._is_foreign(unknown):
            return assignments(shape.schema, value, name) != shape.nested[name]
        return _may_have_assignments(shape.schema, getattr(value, name))

    def _restore_deleted(self) -> list[str]:
        """Gives the fields that were removed with `del` their defaults, and returns their keys."""
        keys = self._shape.keys
        value: Any = self.value
        fields = getattr(value, "__dict__", None)
        if fields is None:
            names = [name for name in keys if not hasattr(value, name)]
        elif fields.keys() == keys.keys() or isinstance(value, RootModel):
            return []
        else:
            names = [name for name in keys if name not in fields]
            if strays := [name for name in fields if name not in keys and not hasattr(type(value), name)]:
                if stray := set(strays) - vars(self._shape.load(self._base)).keys():
                    raise AttributeError(f"the state has no field {min(stray)!r}: add it to {type(value).__name__}")
        default = self._shape.load(State()) if names else None
        for name in names:
            object.__setattr__(value, name, getattr(default, name))
        return [keys[name] for name in names]


def _may_have_assignments(schema: Schema, value: Any) -> bool:
    """A model knows which of its fields were assigned. A dict, a list, a set or a dataclass does not."""
    inner = inner_values(schema, value)
    if isinstance(value, BaseModel):
        if value.model_fields_set:
            return True
    elif inner and not isinstance(value, (tuple, frozenset)):
        return True
    return any(_may_have_assignments(schema, part) for part in inner)


#: The names of each _Assignments, by the id of its dataclass.
_ASSIGNED: dict[int, set[str]] = {}


class _Assignments:
    """Collects the names that are assigned in one instance of a dataclass."""

    __slots__ = ("names", "_value")

    def __init__(self, value: object) -> None:
        self._value = value  # keeps its id in use
        self.names = _ASSIGNED[id(value)] = set()

    def __del__(self) -> None:
        del _ASSIGNED[id(self._value)]


def _report_assignments(cls: Any) -> None:
    """Lets a dataclass report to _Assignments, as a model does to its model_fields_set. A subclass would not equal the class."""
    assign = cls.__setattr__
    if getattr(assign, "_baton_reports", False):
        return

    def assign_and_report(self: object, name: str, value: object) -> None:
        assign(self, name, value)
        if id(self) in _ASSIGNED:
            _ASSIGNED[id(self)].add(name)

    setattr(assign_and_report, "_baton_reports", True)
    cls.__setattr__ = assign_and_report
