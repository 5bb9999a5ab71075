"""A run parses only the large fields that it uses, and sees the same state as if it had parsed all."""

import copy
import dataclasses
import pickle
from typing import Annotated

import pytest
from baton._shape import Draft, Shape
from baton._state import State, apply_changes
from baton._unknown import Ledger
from pydantic import (
    AfterValidator,
    BaseModel,
    Field,
    TypeAdapter,
    computed_field,
    field_serializer,
    field_validator,
    model_validator,
)

parsed = []
Line = Annotated[str, AfterValidator(lambda line: parsed.append(line) or line)]
LINES = [f"line {i}" for i in range(500)]


class Cart(BaseModel):
    visits: int = 0
    lines: list[Line] = Field([], alias="rows")
    notes: list[str] = []

    def count(self):
        return len(self.notes)


class CheckedCart(Cart, validate_assignment=True):
    pass


@dataclasses.dataclass
class PlainCart:
    visits: int = 0
    lines: list[Line] = dataclasses.field(default_factory=list)
    notes: list[str] = dataclasses.field(default_factory=list)

    def count(self):
        return len(self.notes)


def run(shape, state, handler):
    """Returns the handler's result, and the next state."""
    ledger = Ledger()
    draft = Draft(shape, state, ledger)
    result = handler(draft.value)
    changes, after = draft.finish(ledger)
    assert after is None or after == apply_changes(state, changes)
    return result, after or state


def fill(value):
    value.lines, value.notes = list(LINES), list(LINES)


def filled(cls):
    shape = Shape(cls)
    return shape, run(shape, State(), fill)[1]


def visit(value):
    value.visits += value.count()


@pytest.mark.parametrize("cls", [Cart, CheckedCart, PlainCart])
def test_an_unused_field_is_not_parsed(cls):
    shape, state = filled(cls)
    unchecked = State(state)
    shape.read_lazily(unchecked)
    parsed.clear()
    for _ in range(3):
        state = run(shape, state, visit)[1]
    assert (shape.read_lazily(state).visits, shape.read_lazily(unchecked).visits, parsed) == (1500, 0, [])
    assert shape.read_lazily(state).lines == LINES


HANDLERS = {
    "read": lambda value: (value.lines, value.notes),
    "change in place": lambda value: value.lines.append("more"),
    "assign the default": lambda value: setattr(value, "lines", []),
    "swap": lambda value: setattr(value, "notes", value.lines[:1]),
    "delete": lambda value: delattr(value, "lines"),
    "vars": lambda value: dict(vars(value)),
    "repr": repr,
    "equality": lambda value: value == value.__class__(),
    "copy": lambda value: copy.copy(value).lines,
    "deep copy": lambda value: copy.deepcopy(value).lines,
    "pickle": lambda value: pickle.loads(pickle.dumps(value)).lines,
    "adapter": lambda value: TypeAdapter(list[value.__class__ | int]).dump_json([value]),
    "untyped adapter": lambda value: TypeAdapter(object).dump_json({"state": value}),
    "library": lambda value: value.model_dump() if isinstance(value, BaseModel) else dataclasses.asdict(value),
}


@pytest.mark.parametrize("cls", [Cart, CheckedCart, PlainCart])
@pytest.mark.parametrize("handler", HANDLERS.values(), ids=HANDLERS)
def test_each_use_has_the_result_of_a_full_load(cls, handler):
    shape, state = filled(cls)
    assert state.is_exact
    assert run(shape, state, handler) == run(shape, State(state), handler)


class Limited(Cart):
    @model_validator(mode="after")
    def check(self):
        assert self.visits <= len(self.notes) or not self.visits
        return self


class Dependent(Cart):
    total: int = 0

    @field_validator("total")
    @classmethod
    def check(cls, total, info):
        return min(total, len(info.data["notes"]))


class Computed(Cart):
    @computed_field
    def total(self) -> int:
        return len(self.notes)


class Serialized(Cart):
    @field_serializer("visits")
    def write(self, visits):
        return min(visits, len(self.notes))


class Initialized(Cart):
    def model_post_init(self, _):
        self.visits = len(self.notes)


class Open(Cart, extra="allow"):
    pass


@pytest.mark.parametrize("cls", [Limited, Dependent, Computed, Serialized, Initialized, Open])
def test_a_class_whose_code_sees_several_fields_is_parsed_whole(cls):
    shape = Shape(cls)
    state = State(visits=b"0", rows=TypeAdapter(list[str]).dump_json(LINES), notes=b"[]")
    state = run(shape, state, visit)[1]
    parsed.clear()
    shape.read_lazily(state)
    assert parsed[: len(LINES)] == LINES
