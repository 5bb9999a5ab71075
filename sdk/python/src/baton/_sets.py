"""Gives equal sets the same JSON. The order of a set differs between processes."""

from typing import Any

from pydantic import RootModel

from ._json import encode_plain
from ._parts import SETS, parts
from ._slots import Slot


def sort_sets(slot: Slot, value: Any, plain: Any, *, in_serializers: bool) -> None:
    """Sorts the lists that stand for sets in a dump. Their indexes then no longer fit the value.

    A subclass of set may have an order of its own, which stays.
    """
    if slot.is_serialized and not in_serializers:
        return
    while isinstance(value, RootModel):
        value = value.root
    for place, part in parts(slot.schema, value, plain):
        if type(plain[place]) in (list, dict):
            sort_sets(slot.inner(value, place), part, plain[place], in_serializers=in_serializers)
    if type(value) in SETS and type(plain) is list:
        plain.sort(key=encode_plain)
