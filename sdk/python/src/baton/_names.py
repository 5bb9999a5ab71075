"""Stored objects that have a field under two names, because two versions of an app have each written their own."""

from collections.abc import Callable
from typing import Any

from ._schema import Layout
from ._unknown import Path, format_path

#: Parses the stored JSON of a whole state or item again, as it is by now, and returns the dump.
Reload = Callable[[], Any]


def check_one_name(
    layout: Layout, plain: dict[str, Any], stored: dict[str, Any], path: Path, reload: Reload | None
) -> None:
    """Raises ValueError if one stored value of a field hides another. Pass `reload` if a validator sees the object's keys."""
    for field in layout.fields.values() if layout.former_keys else ():
        if field.key in stored and any(
            stored[key] != stored[field.key] for key in field.accepted & layout.former_keys & stored.keys()
        ):
            raise _refusal((*path, field.key))
    changed = [
        field.key
        for field in layout.fields.values()
        if field.key in stored and field.key in plain and plain[field.key] != stored[field.key]
    ]
    if reload and changed and not stored.keys() <= layout.keys:
        alone = _reload_without_other_keys(layout, stored, path, reload)
        for key in changed:
            if key in alone and alone[key] == stored[key]:
                raise _refusal((*path, key))


def _reload_without_other_keys(layout: Layout, stored: dict[str, Any], path: Path, reload: Reload) -> dict[str, Any]:
    """Returns the dump that an object has if only its fields are stored, or no fields if that cannot be told."""
    whole = dict(stored)
    for key in whole.keys() - layout.keys:
        del stored[key]
    try:
        part = reload()
        for step in path[1:]:
            part = part[step]
        return part if type(part) is dict else {}
    except Exception:  # a validator may need the other keys, or reshape what lies around the object
        return {}
    finally:
        stored.clear()
        stored.update(whole)


def _refusal(path: Path) -> ValueError:
    return ValueError(
        f"{format_path(path)}: the field is stored under two names, with different values, so another version of the app uses the"
        " other name: raise state_version, and keep one of the values in `migrate`"
    )
