"""States whose large fields are parsed when they are first used, so that a run pays only for what it touches.

Until then, such a field has its default, and the object belongs to a subclass that sees each access. Any access but that
to a field or to a member of the application's class parses all fields, and gives the object its own class back. So
Pydantic, `copy` and `vars` never see a default in place of a value.
"""

import dataclasses
import weakref
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from pydantic import BaseModel

from ._state import State

#: The size of its JSON from which a field waits for its first use.
LARGE_BYTES = 1024


@dataclasses.dataclass
class Postponed:
    """What one object has not parsed yet."""

    #: The state as the object has it now, with defaults in place of the postponed fields.
    parsed: State
    #: The key and the JSON of each postponed field, by its name.
    fields: dict[str, tuple[str, bytes]]
    #: The class's own __setattr__ is running. It touches no other field.
    is_assigning: bool = False


class LazyClass:
    """Loads the states of a class in which no field depends on another. Raises TypeError if the class is not suited."""

    def __init__(self, load: Callable[[State], Any], keys: Mapping[str, str], defaults: State) -> None:
        self._load, self._keys, self._defaults = load, keys, defaults
        self._postponed: dict[int, Postponed] = {}  # by the id of the object
        default = load(defaults)
        self._cls: Any = type(default)
        base = BaseModel if isinstance(default, BaseModel) else object
        for hook in ("__getattribute__", "__setattr__", "__delattr__", "__getattr__"):
            if getattr(self._cls, hook, None) is not getattr(base, hook, None):
                raise TypeError(f"the class has its own {hook}")
        weakref.ref(default)
        self._members = {name for name in dir(self._cls) if not name.startswith("_") and not hasattr(base, name)}
        self._subclass = self._make_subclass()
        object.__setattr__(default, "__class__", self._subclass)

    def load(self, state: State) -> tuple[Any, Postponed]:
        """Returns a new object. Each field of the state must be known to be valid."""
        fields = {
            name: (key, state[key]) for name, key in self._keys.items() if len(state.get(key, b"")) >= LARGE_BYTES
        }
        postponed = Postponed(State(state | {key: self._defaults[key] for key, _ in fields.values()}), fields)
        value = self._load(postponed.parsed)
        if fields:
            self._postponed[id(value)] = postponed
            weakref.finalize(value, self._postponed.pop, id(value))
            object.__setattr__(value, "__class__", self._subclass)
        return value, postponed

    @contextmanager
    def unwatched(self, value: Any) -> Iterator[None]:
        """Within the block, the object shows the defaults of its postponed fields."""
        cls = type(value)
        object.__setattr__(value, "__class__", self._cls)
        try:
            yield
        finally:
            object.__setattr__(value, "__class__", cls)

    def _parse(self, value: Any, only: str | None = None) -> None:
        """Parses one field if it is postponed, or all."""
        postponed = self._postponed.get(id(value))  # a copy has none
        if postponed and (names := postponed.fields.keys() if only is None else postponed.fields.keys() & {only}):
            texts = dict(postponed.fields[name] for name in names)
            parsed = self._load(State(self._defaults | texts))
            postponed.parsed.update(texts)
            for name in list(names):
                object.__setattr__(value, name, getattr(parsed, name))
                del postponed.fields[name]
        if not (postponed and postponed.fields):
            object.__setattr__(value, "__class__", self._cls)

    def _make_subclass(self) -> Any:
        cls = self._cls

        def get(value: Any, name: str) -> Any:
            if name == "__class__":
                return cls
            if name in self._keys:
                self._parse(value, name)
            elif name not in self._members and not getattr(self._postponed.get(id(value)), "is_assigning", False):
                self._parse(value)
            return cls.__getattribute__(value, name)

        def assign(value: Any, name: str, part: Any) -> None:
            self._parse(value, name if name in self._keys else None)
            if not (postponed := self._postponed.get(id(value))) or not postponed.fields:
                return setattr(value, name, part)
            postponed.is_assigning = True
            try:
                cls.__setattr__(value, name, part)
            finally:
                postponed.is_assigning = False

        def delete(value: Any, name: str) -> None:
            self._parse(value)
            delattr(value, name)

        hooks = {"__getattribute__": get, "__setattr__": assign, "__delattr__": delete}
        return type(cls)(cls.__name__, (cls,), {**hooks, "__slots__": (), "__module__": cls.__module__})
