"""An app does not write what its handler has not changed, or else it refuses the write."""

import enum
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated, Literal

import pydantic
import pytest
from places import Version, state_with
from pydantic import AfterValidator, BaseModel, Field, OnErrorOmit, create_model
from typing_extensions import TypedDict

import baton


class Status(enum.Enum):
    PAID = "paid"
    UNKNOWN = "unknown"

    @classmethod
    def _missing_(cls, value):
        return cls.UNKNOWN


class Order(BaseModel):
    status: Status
    count: int = 1


@dataclass
class Line:
    status: Status
    count: int = 1


class Row(TypedDict):
    status: Status
    count: int


class Purse(BaseModel):
    gold: int = 0
    name: str = ""


class Cat(BaseModel):
    kind: Literal["cat"]


def order(status, count=1):
    return {"status": status, "count": count}


def count(element):
    (element if isinstance(element, dict) else vars(element))["count"] += 1


async def rewrite(annotation, stored, change):
    """Returns what is stored after a change in place, or None if it is refused. The state and an item must agree."""
    app = Version(state_with(annotation), annotation)
    raw = baton.Map("items", pydantic.JsonValue)
    app.stored = {"value": stored}
    await app.call(lambda tx: raw.set(tx, "key", stored))

    async def change_item(tx):
        item = await app.items.get(tx, "key")
        change(item)
        app.items.set(tx, "key", item)

    results = []
    for write, read in [
        (lambda tx: change(tx.state.value), lambda view: app.stored["value"]),
        (change_item, lambda view: raw.get(view, "key")),
    ]:
        try:
            await app.call(write)
            results.append(await app.query(read))
        except baton.InvalidRequestError as refusal:
            assert "another version of the app" in refusal.message
            results.append(None)
    assert results[0] == results[1]
    return results[0]


@pytest.mark.parametrize(
    "annotation, stored, change, expected",
    [
        (Purse, {"coins": 5}, lambda purse: None, {"coins": 5}),
        (Purse, {"coins": 5}, lambda purse: setattr(purse, "name", "a"), {"coins": 5, "name": "a"}),
        (Purse, {"coins": 5}, lambda purse: setattr(purse, "gold", 0), {"coins": 5, "gold": 0}),
        (Cat | Purse, {"points": 70}, lambda purse: None, {"points": 70}),
        (
            list[Status],
            ["refunded", "paid", "lost"],
            lambda all: all.append(Status.UNKNOWN),
            None,
        ),
        (list[Status], ["paid", "refunded"], lambda all: all.pop(0), None),
        (list[datetime], ["2030-01-02T00:00:00.000+00:00"], lambda all: None, ["2030-01-02T00:00:00Z"]),
        (list[Status], ["refunded", "lost"], lambda all: all.pop(0), None),
        (list[list[Status]], [["refunded"]], lambda all: all[0].append(Status.PAID), None),
        (set[Status], ["refunded", "lost"], lambda all: all.add(Status.PAID), None),
        (
            dict[str, Status],
            {"a": "refunded", "b": "lost"},
            lambda all: all.update(b=Status.PAID),
            None,
        ),
        (dict[Status, int], {"refunded": 1}, lambda all: all.update({Status.PAID: 1}), None),
        (list[OnErrorOmit[Cat]], [{"kind": "cat"}, {"kind": "dog"}], lambda all: all.pop(), None),
        (dict[str, OnErrorOmit[int]], {"a": 1, "b": "x"}, lambda all: all.update(a=2), {"a": 2, "b": "x"}),
        (Annotated[list[int], AfterValidator(lambda all: all[-2:])], [1, 2, 3], lambda all: all.pop(), None),
        (
            Annotated[list[Order], AfterValidator(lambda all: all)],
            [order("paid"), order("lost")],
            lambda all: count(all[0]),
            None,
        ),
    ],
    ids=lambda case: type(case).__name__,
)
async def test_unchanged_parts_keep_their_json(annotation, stored, change, expected):
    assert await rewrite(annotation, stored, change) == expected


@pytest.mark.parametrize("cls", [Order, Line, Row])
async def test_object_with_a_scalar_that_was_read_as_another_is_not_changed(cls):
    assert await rewrite(list[cls], [order("paid"), order("lost")], lambda all: count(all[0])) is None


async def test_model_gets_no_unassigned_default_beside_unknown_fields():
    app = Version(Purse)
    app.stored = {"coins": 1}
    await app.call(lambda tx: setattr(tx.state, "name", ""))
    assert app.stored == {"coins": 1, "name": ""}


async def test_field_that_cannot_be_written_back_does_not_block_the_others():
    app = Version(create_model("State", visits=(int, 0), pets=(list[OnErrorOmit[Cat]], [])))
    app.stored = {"pets": [{"kind": "cat"}, {"kind": "dog"}]}
    for visits in (1, 2):
        await app.call(lambda tx: setattr(tx.state, "visits", visits))
        assert app.stored == {"pets": [{"kind": "cat"}, {"kind": "dog"}], "visits": visits}
    with pytest.raises(baton.InvalidRequestError, match="state.pets: this would lose.*raise state_version"):
        await app.call(lambda tx: tx.state.pets.clear())


@pytest.mark.parametrize("duplicate", [list, lambda pets: pets])
async def test_item_that_cannot_be_written_back_is_not_moved(duplicate):
    app = Version(baton.NoState, list[OnErrorOmit[Cat]])
    await app.call(lambda tx: baton.Map("items", list).set(tx, "old", [{"kind": "dog"}]))

    async def rename(tx):
        app.items.set(tx, "new", duplicate(await app.items.get(tx, "old")))
        app.items.delete(tx, "old")

    with pytest.raises(baton.InvalidRequestError, match="data of another version"):
        await app.call(rename)


async def test_default_that_differs_is_refused_beside_unknown_fields():
    ticket = create_model("Ticket", id=(int, Field(default_factory=iter(range(1000)).__next__)))
    assert await rewrite(
        create_model("Outer", ticket=(ticket, ...)), {"ticket": {"id": 1}, "z": 1}, lambda outer: None
    ) == {"ticket": {"id": 1}, "z": 1}
    app = Version(state_with(ticket))
    app.stored = {"value": {"number": 1}}
    with pytest.raises(baton.InvalidRequestError, match="state.value.id: "):
        await app.call(lambda tx: tx.state)


SETTINGS = {"muted": []}


def test_shared_part_of_a_default_is_refused():
    @dataclass(eq=False)
    class Hashable:
        count: int = 0

    for default in [
        (dict, Field(default_factory=SETTINGS.copy)),
        (list[Purse], Field(default_factory=[Purse()].copy)),
        (tuple[Hashable], (Hashable(),)),
    ]:
        with pytest.raises(TypeError, match="state.shared.*: all sessions would share"):
            Version(create_model("State", shared=default))
    Version(create_model("State", settings=(dict, SETTINGS)))
