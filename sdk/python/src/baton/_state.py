"""The states of sessions as JSON, and their cache."""

from collections import OrderedDict
from collections.abc import Mapping
from typing import Any

from ._json import encode_plain

#: The JSON of each key that a run has changed. None deletes a key.
Changes = dict[str, bytes | None]


class State(dict[str, bytes]):
    """The JSON of each key, also of the keys that no handler knows. Its keys never change, so runs can share it."""

    #: It is known that the state's class writes all of this JSON and no more, so no field is unknown or missing.
    is_exact = False
    #: It is known that the state's class reads it, and that each load gives the same value.
    is_steady = False


def to_state(values: Mapping[str, Any]) -> State:
    state = State()
    for key, value in values.items():
        state[key] = encode_plain(value)
    return state


def apply_changes(base: State, changes: Changes) -> State:
    state = State(base)
    for key, text in changes.items():
        if text is None:
            del state[key]
        else:
            state[key] = text
    return state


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
