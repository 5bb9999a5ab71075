"""The states of sessions: their conversion to the application's class, and their cache."""

import dataclasses
from collections import OrderedDict
from collections.abc import Mapping
from typing import Any, Generic, TypeVar

from pydantic import BaseModel

from ._json import Codec, encode_plain

S = TypeVar("S")

#: The JSON of each key, also of the keys that no handler knows. A state never changes, so runs can share it.
State = Mapping[str, bytes]
#: The JSON of each key that a run has changed. None deletes a key.
Changes = dict[str, bytes | None]


def to_state(values: Mapping[str, Any]) -> State:
    return {key: encode_plain(value) for key, value in values.items()}


def apply_changes(base: State, changes: Changes) -> State:
    return {key: text for key, text in {**base, **changes}.items() if text is not None}


class Shape(Generic[S]):
    """Converts between states and the instances of a model or a dataclass. Each field is one key."""

    def __init__(self, cls: type[S]) -> None:
        if not (isinstance(cls, type) and (issubclass(cls, BaseModel) or dataclasses.is_dataclass(cls))):
            raise TypeError(f"the state must be a Pydantic model or a dataclass, not {cls!r}")
        self._codec: Codec[S] = Codec(cls, "state")
        try:
            default = self._codec.parse(b"{}")
        except ValueError as error:
            raise TypeError(f"give each field of {cls.__name__} a default ({error})") from None
        self._defaults = self.dump(default)
        self._labels = {key: encode_plain(key) + b":" for key in self._defaults}
        described = getattr(cls, "__pydantic_fields__", {})
        self._keys = {name: getattr(described.get(name), "serialization_alias", None) or name for name in getattr(default, "__dict__", ())}

    def load(self, state: State) -> S:
        """Returns a new object. Raises ValueError if the class rejects the state."""
        return self._codec.parse(b"{%b}" % b",".join([label + state[key] for key, label in self._labels.items() if key in state]))

    def dump(self, value: S) -> State:
        return to_state(self._codec.to_plain(value))

    def compare(self, base: State, loaded: State, value: S) -> Changes:
        """Returns the changes to an object, whose dump was `loaded` when it was loaded from `base`.

        The dump may differ from the base, which another version of the app may have written. A default that
        differs each time, such as a random id, is a change.
        """
        deleted = self._restore_deleted(value)
        changes: Changes = {}
        for key, text in self.dump(value).items():
            if key in deleted:
                if key in base:
                    changes[key] = None
            elif text != (loaded if key in base else self._defaults).get(key):
                changes[key] = text
        return changes

    def _restore_deleted(self, value: S) -> list[str]:
        """Gives the fields that were removed with `del` their defaults, and returns their keys."""
        fields = getattr(value, "__dict__", self._keys)
        if fields.keys() == self._keys.keys():
            return []
        if unknown := [name for name in fields if name not in self._keys and not hasattr(type(value), name)]:
            raise AttributeError(f"the state has no field {unknown[0]!r}: add it to {type(value).__name__}")
        default = vars(self.load({}))
        names = [name for name in self._keys if name not in fields]
        fields.update({name: default[name] for name in names})
        return [self._keys[name] for name in names]


# The node may drop a result, and then continues from an earlier version.
_VERSIONS_MAX = 3
# Estimates of the memory beside the JSON.
_VERSION_BYTES, _KEY_BYTES = 600, 128


class Cache:
    """Holds the latest versions of the states of recently used sessions, within a number of bytes."""

    def __init__(self, bytes_max: int) -> None:
        self.bytes, self._bytes_max = 0, bytes_max
        self._sessions: OrderedDict[str, dict[str, tuple[State, int]]] = OrderedDict()  # both oldest first

    def get(self, session: str, version: str) -> State | None:
        try:
            return self._sessions[session][version][0]
        except KeyError:
            return None

    def add(self, session: str, version: str, state: State) -> None:
        size = _VERSION_BYTES + _KEY_BYTES * len(state) + sum(map(len, state)) + sum(map(len, state.values()))
        if size > self._bytes_max:
            return
        versions = self._sessions.setdefault(session, {})
        self._sessions.move_to_end(session)
        if version in versions:
            return
        versions[version] = state, size
        self.bytes += size
        if len(versions) > _VERSIONS_MAX:
            self._drop_oldest_version(session)
        while self.bytes > self._bytes_max:
            self._drop_oldest_version(next(iter(self._sessions)))

    def _drop_oldest_version(self, session: str) -> None:
        versions = self._sessions[session]
        self.bytes -= versions.pop(next(iter(versions)))[1]
        if not versions:
            del self._sessions[session]
