"""Tells a private attribute that still has the value from its factory from one that was changed."""

import copy
import functools
from typing import Any

from pydantic import BaseModel

#: The key of an _Initial among the private attributes of a model, so that its copies have it too. No attribute has this name.
INITIAL = "baton.initial"


class _Initial:
    """The private attributes from factories, as they were when their model had been made."""

    def __init__(self, values: dict[str, Any]) -> None:
        self.values = values

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _Initial)  # it must not make two models differ


def trace_private(cls: Any) -> None:
    """Lets the new instances of a model remember what the factories of their private attributes have made."""
    attributes = getattr(cls, "__private_attributes__", {})
    names = [name for name, attribute in attributes.items() if attribute.default_factory not in (None, list, dict, set)]
    if not names or getattr(cls.model_post_init, "_baton_traces", None) is cls:
        return
    initialize = cls.model_post_init

    @functools.wraps(initialize)
    def initialize_and_remember(self: BaseModel, context: Any, /) -> None:
        initialize(self, context)
        private = self.__pydantic_private__
        if private is not None and type(self) is cls:
            private[INITIAL] = _Initial({name: _copy(private.get(name)) for name in names})

    setattr(initialize_and_remember, "_baton_traces", cls)
    cls.model_post_init = initialize_and_remember


def initial_value(model: BaseModel, name: str) -> Any:
    """Returns what a private attribute was at first. A model that is older than the trace of its class has only its present value."""
    private = model.__pydantic_private__ or {}
    values = private[INITIAL].values if INITIAL in private else private
    return values.get(name, private.get(name))


def _copy(value: Any) -> Any:
    """Returns a copy, which shows a later change in place. An object that equals only itself, such as a lock, stands for itself."""
    if getattr(type(value), "__eq__") is object.__eq__:
        return value
    for make in (copy.deepcopy, copy.copy):
        try:
            if (made := make(value)) == value:
                return made
        except Exception:  # it cannot be copied or compared
            continue
    return value
