"""Finds the stored JSON of the elements of a set, or of a list that a validator may have changed."""

from collections.abc import Iterator
from typing import Any

from ._json import encode_plain

#: The scalars within some JSON, by the keys that lead to them.
_Leaves = dict[tuple[str, ...], set[Any]]


def match(plain: list[Any], stored: list[Any]) -> list[Any] | None:
    """Returns the stored form of each element of a dump, if there is no doubt."""
    if len(plain) == len(stored) and all(map(agree, plain, stored)):
        return list(stored)
    index = _Index(stored)
    matched = []
    for element in plain:
        candidates = list(index.find(element)) if type(element) in (dict, list) else [[element]]
        if not candidates or not all(candidates) or any(equal[0] != candidates[0][0] for equal in candidates):
            return None
        matched.append(candidates[0].pop())
    return matched


def agree(plain: Any, stored: Any) -> bool:
    """Returns whether a dump and stored JSON are equal, but for their order and for the keys that only one of them has."""
    if type(plain) is dict and type(stored) is dict:
        return all(agree(part, stored[key]) for key, part in plain.items() if key in stored)
    if type(plain) is not list or type(stored) is not list:
        return bool(plain == stored)
    if len(plain) != len(stored):
        return False
    if all(map(agree, plain, stored)):
        return True
    index = _Index(stored)
    return all(any(index.find(part)) for part in plain)


class _Index:
    """Looks up stored elements by their scalars, so that the time does not grow with the square of their number."""

    def __init__(self, stored: list[Any]) -> None:
        equals: dict[bytes, list[Any]] = {}
        for element in stored:
            equals.setdefault(encode_plain(element), []).append(element)
        groups: dict[Any, list[tuple[list[Any], Any, _Leaves]]] = {}
        for equal in equals.values():
            first = equal[0]
            groups.setdefault(frozenset(first) if type(first) is dict else type(first), []).append(
                (equal, first, _leaves(first))
            )
        #: The elements with the same keys, and the paths that all of them have.
        self._groups = [
            (group, set.intersection(*(set(leaves) for _, _, leaves in group))) for group in groups.values()
        ]
        self._tables: dict[Any, dict[Any, list[tuple[list[Any], Any]]]] = {}

    def find(self, element: Any) -> Iterator[list[Any]]:
        """Yields the stored elements that agree with one of a dump. Equal ones share a list, from which the caller may take them."""
        own = _leaves(element)
        for number, (group, common) in enumerate(self._groups):
            paths = tuple(sorted(common & own.keys()))
            if (number, paths) not in self._tables:
                table = self._tables[number, paths] = {}
                for equal, first, leaves in group:
                    table.setdefault(_project(leaves, paths), []).append((equal, first))
            yield from (
                equal
                for equal, first in self._tables[number, paths].get(_project(own, paths), ())
                if agree(element, first)
            )


def _project(leaves: _Leaves, paths: tuple[tuple[str, ...], ...]) -> tuple[frozenset[Any], ...]:
    return tuple(frozenset(leaves[path]) for path in paths)


def _leaves(plain: Any) -> _Leaves:
    leaves: _Leaves = {}
    waiting: list[tuple[tuple[str, ...], Any]] = [((), plain)]
    while waiting:
        path, part = waiting.pop()
        if type(part) is dict:
            waiting += [((*path, key), inner) for key, inner in part.items()]
        elif type(part) is list:
            waiting += [(path, inner) for inner in part]
        else:
            leaves.setdefault(path, set()).add(part)
    return leaves
