"""The stored form of the parts that a handler has not changed.

A type may read more than it can write, as an enum with _missing_ or a list with OnErrorOmit does. So three versions
of a part's JSON are compared: the `stored` one, its dump when it was `loaded`, and its `new` dump.
"""

from collections import defaultdict, deque
from collections.abc import Hashable
from typing import Any

from ._json import encode_plain

#: The loaded and the stored JSON of the fields in which the two differ, by their keys.
Forms = dict[str, tuple[Any, Any]]


class _Lost(Exception):
    """A change would drop or rewrite a stored part that the handler has not touched."""


def find_forms(loaded: dict[str, Any], stored: dict[str, Any]) -> Forms:
    return {key: (part, stored[key]) for key, part in loaded.items() if key in stored and part != stored[key]}


def keep_forms(forms: Forms, dump: dict[str, Any], path: tuple[Any, ...], *, fills: bool) -> dict[str, Any]:
    """Returns the JSON to write for the fields that have forms. It `fills` in what the stored JSON lacks, or leaves that out."""
    kept = {}
    for key in filter(dump.__contains__, forms):
        try:
            kept[key] = _merge(*forms[key], dump[key], fills)
        except _Lost:
            raise ValueError(
                f"{'.'.join(map(str, (*path, key)))}: the stored value has parts of another version of the app, which this change would"
                " drop or rewrite: leave the change to that version, or convert the value in a migration"
            ) from None
    return kept


def _merge(loaded: Any, stored: Any, new: Any, fills: bool) -> Any:
    if loaded == stored:
        return new
    is_unchanged = encode_plain(new) == encode_plain(loaded)
    if (is_unchanged and not fills) or not (_are_containers(loaded, stored) and type(new) is type(loaded)):
        return stored if is_unchanged and not (fills and stored is None) else new
    try:
        return (_merge_entries if type(new) is dict else _merge_elements)(loaded, stored, new, fills)
    except _Lost:
        if is_unchanged:
            return stored
        raise


def _merge_entries(loaded: dict[str, Any], stored: dict[str, Any], new: dict[str, Any], fills: bool) -> dict[str, Any]:
    if any(key not in loaded and part is not None for key, part in stored.items()):
        raise _Lost
    merged = {}
    for key, part in new.items():
        if key in loaded and key in stored:
            merged[key] = _merge(loaded[key], stored[key], part, fills)
        elif fills or key not in loaded or part != loaded[key]:
            merged[key] = part
    return merged


def _merge_elements(loaded: list[Any], stored: list[Any], new: list[Any], fills: bool) -> list[Any]:
    forms = _pair(loaded, stored)
    texts = list(map(encode_plain, new))
    places = _places(texts)
    former_places = _places(list(map(encode_plain, loaded)))
    has_changed_element = any(
        type(part) in (dict, list) and text not in former_places for part, text in zip(new, texts)
    )
    merged = list(new)
    for text, former in former_places.items():
        if not any(index in forms for index in former):
            continue
        present = places.get(text, [])
        if len(present) < len(former) and has_changed_element:  # it may have been changed, or removed
            if any(
                _are_containers(loaded[index], forms[index]) and not _extends(loaded[index], forms[index])
                for index in former
                if index in forms
            ):
                raise _Lost
        if present and present[: len(former)] != former:  # nothing shows which of the equal elements went where
            if len(present) > len(former) or len({_freeze(forms.get(index, loaded[index])) for index in former}) > 1:
                raise _Lost
        for index, place in zip(former, present):
            merged[place] = _merge(loaded[index], forms.get(index, loaded[index]), new[place], fills)
    return merged


def _pair(loaded: list[Any], stored: list[Any]) -> dict[int, Any]:
    """Returns the stored form of the elements that have another, by their indexes. If it errs, the value does not come back."""
    moved = [index for index, part in enumerate(loaded) if stored[index : index + 1] != [part]]
    others = [part for index, part in enumerate(stored) if loaded[index : index + 1] != [part]]
    waiting: defaultdict[Hashable, deque[int]] = defaultdict(deque)
    for index in moved:
        waiting[_freeze(loaded[index])].append(index)
    forms = []
    for part in others:
        if equal := waiting[_freeze(part)]:
            equal.popleft()
        else:
            forms.append(part)
    indexes = sorted(index for equal in waiting.values() for index in equal)
    if len(forms) > len(indexes) and set(map(_freeze, forms)) - set(map(_freeze, loaded)):  # a set may drop duplicates
        raise _Lost
    return dict(zip(indexes, forms)) if len(forms) == len(indexes) else {}


def _places(texts: list[bytes]) -> dict[bytes, list[int]]:
    places: dict[bytes, list[int]] = {}
    for index, text in enumerate(texts):
        places.setdefault(text, []).append(index)
    return places


def _are_containers(loaded: Any, stored: Any) -> bool:
    return type(loaded) is type(stored) and type(loaded) in (dict, list)


def _extends(loaded: Any, stored: Any) -> bool:
    """Returns whether loading has only added to some JSON."""
    if not _are_containers(loaded, stored):
        return bool(loaded == stored)
    if type(loaded) is dict:
        return all(key in loaded and _extends(loaded[key], part) for key, part in stored.items())
    return len(loaded) >= len(stored) and all(map(_extends, loaded, stored))


def _freeze(plain: Any) -> Hashable:
    if type(plain) is dict:
        return frozenset((key, _freeze(part)) for key, part in plain.items())
    return tuple(map(_freeze, plain)) if type(plain) is list else frozenset([plain])
