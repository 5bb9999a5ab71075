"""Unknown fields stay with their own object, or the write is refused. A stored name changes only in a migration."""

import copy
import dataclasses
import json
from dataclasses import dataclass
from typing import Annotated, Literal

import pydantic
import pytest
from places import Version, state_with
from pydantic import AfterValidator, AliasChoices, BaseModel, BeforeValidator, Field, Json, PlainSerializer
from typing_extensions import TypedDict

import baton


class Item(BaseModel, frozen=True):
    sku: str
    count: int


@dataclass
class Line:
    sku: str
    count: int


@dataclass(frozen=True, slots=True)
class Slotted:
    sku: str
    count: int


@pydantic.dataclasses.dataclass
class Validated:
    sku: str
    count: int


class Row(TypedDict):
    sku: str
    count: int


class Lower(BaseModel):
    sku: Annotated[str, AfterValidator(str.lower)]
    count: int


def row(sku, count=1000, **more):
    return {"sku": sku, "count": count, **more}


async def rewrite(annotation, stored, change):
    """Returns what is stored after a change, or the text of the refusal."""
    app = Version(state_with(annotation))
    app.stored = {"value": stored}
    await app.call(lambda tx: tx.state)
    try:
        await app.call(lambda tx: setattr(tx.state, "value", change(tx.state.value)))
    except baton.InvalidRequestError as refusal:
        assert app.stored == {"value": stored}
        return refusal.message
    return app.stored["value"]


@pytest.mark.parametrize("cls", [Item, Line, Slotted, Validated, Row])
async def test_new_object_does_not_replace_one_with_unknown_fields(cls):
    def rebuild(old):
        return [cls(sku="tea", count=1)]

    assert "state.value.0.paid: this would lose" in await rewrite(list[cls], [row("tea", paid=True)], rebuild)
    assert await rewrite(list[cls], [row("tea")], rebuild) == [row("tea", 1)]
    assert "would lose" in await rewrite(list[cls], [row("a", z=1), row("b", z=1)], lambda old: old[1:])
    assert await rewrite(list[cls], [row("a", z=1), row("b")], lambda old: old[:1]) == [row("a", z=1)]
    assert await rewrite(list[cls], [row("a", z=1)], lambda old: rebuild(old) + old) == [row("tea", 1), row("a", z=1)]


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, lambda item: item.model_copy(deep=True)])
async def test_copy_of_a_model_has_its_unknown_fields(duplicate):
    stored = [row("a", z=7), row("b", z=8)]
    assert await rewrite(list[Item], stored, lambda old: [duplicate(item) for item in old[::-1]]) == stored[::-1]


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, dataclasses.replace])
async def test_copy_of_a_dataclass_is_refused(duplicate):
    assert "state.value.z: this would lose" in await rewrite(Line, row("a", z=1), duplicate)


async def test_object_is_not_moved_to_where_its_unknown_fields_have_no_place():
    app = Version(pydantic.create_model("State", open=(Item | None, None), packed=(Json[Item] | None, None)))
    app.stored = {"open": row("a", z=1)}
    with pytest.raises(baton.InvalidRequestError, match="state.open.z: this would lose"):
        await app.call(lambda tx: vars(tx.state).update(open=None, packed=tx.state.open))


async def test_typed_dict_that_may_be_a_copy_of_another_item_is_refused():
    app = Version(baton.NoState, Row)
    raw = baton.Map("items", dict)

    async def rename(tx):
        app.items.set(tx, "new", {**await app.items.get(tx, "old")})
        app.items.delete(tx, "old")

    await app.call(lambda tx: raw.set(tx, "old", row("a", z=1)))
    with pytest.raises(baton.InvalidRequestError, match="items.z: this would lose"):
        await app.call(rename)


async def test_validator_of_an_element_does_not_move_its_fields():
    stored = [row("b", z=1), row("a", z=2)]
    assert await rewrite(list[Lower], stored, lambda old: old[::-1]) == stored[::-1]
    assert "state.value.0.sku: this would lose" in await rewrite(list[Lower], [row("A")], lambda old: [])


BY_SKU = Annotated[
    list[Item],
    PlainSerializer(lambda items: {item.sku: item for item in items}),
    BeforeValidator(lambda table: list(table.values())),
]


@pytest.mark.parametrize(
    "annotation, store, change",
    [
        (
            set[Item],
            lambda more: [row("a", **more), row("a")] if more else [row("a")],
            lambda old: old | {Item(**row("b"))},
        ),
        (
            Annotated[list[Item], AfterValidator(lambda items: items[-2:])],
            lambda more: [row("a"), row("a", **more), row("a")] if more else [row("a"), row("a")],
            lambda old: old[:1],
        ),
        (
            Annotated[list[Item], AfterValidator(lambda items: sorted(items, key=lambda item: item.sku))],
            lambda more: [row("b", **more), row("a")] if more else [row("a"), row("b")],
            lambda old: old[:1],
        ),
        (
            Annotated[
                list[Item],
                PlainSerializer(lambda items: items[::-1]),
                AfterValidator(lambda items: sorted(items, key=lambda item: item.sku)),
            ],
            lambda more: [row("b", **more), row("a")],
            lambda old: old[1:],
        ),
        (
            Json[Item],
            lambda more: json.dumps(row("a", **more), separators=(",", ":")),
            lambda old: old.model_copy(update={"count": 1}),
        ),
        (BY_SKU, lambda more: {"a": row("a", **more), "b": row("b")}, lambda old: old[:1]),
    ],
    ids=["set", "trimming", "sorting", "reversing", "json", "serializer"],
)
async def test_fields_without_a_certain_owner_refuse_a_change(annotation, store, change):
    assert "of another version of the app" in await rewrite(annotation, store({"z": 1}), change)
    assert "of another version of the app" not in await rewrite(annotation, store({}), change)


async def test_default_that_differs_is_stored_in_elements_that_cannot_be_paired():
    class Ticket(BaseModel):
        sku: Annotated[str, AfterValidator(str.lower)]
        id: int = Field(default_factory=iter(range(1000)).__next__)

    app = Version(state_with(Annotated[list[Ticket], AfterValidator(lambda tickets: tickets)]))
    app.stored = {"value": [{"sku": "A"}]}
    with pytest.raises(baton.InvalidRequestError, match="state.value.0.id"):  # this list cannot be written
        await app.call(lambda tx: tx.state)
    app.stored = {"value": [{"sku": "a"}]}
    assert await app.call(lambda tx: tx.state.value[0].id) == await app.query(lambda view: view.state.value[0].id)


class Text(BaseModel, extra="forbid"):
    kind: Literal["text"]
    text: str


class Link(BaseModel, extra="forbid"):
    kind: Literal["link"]
    title: str = ""


@pytest.mark.parametrize("union", [Text | Link, Annotated[Text | Link, Field(discriminator="kind")]])
async def test_member_of_a_union_may_gain_the_field_of_another(union):
    stored = [{"kind": "text", "text": "a", "title": "b"}, {"kind": "link", "title": "c", "text": "d"}]
    assert await rewrite(list[union], stored, lambda old: old[::-1]) == stored[::-1]


class Aliased(BaseModel):
    coins: int = Field(0, validation_alias=AliasChoices("gold", "coins"))


class AliasedLast(BaseModel):
    coins: int = Field(0, validation_alias=AliasChoices("coins", "gold"))


class ByName(BaseModel, populate_by_name=True):
    gold: int = Field(0, alias="coins")


class Converted(BaseModel):
    coins: int = 0

    @pydantic.model_validator(mode="before")
    @classmethod
    def rename(cls, fields):
        return {"coins": fields["gold"]} if "gold" in fields else fields


async def test_fields_may_swap_their_names_in_the_code():
    class Swapped(BaseModel):
        a: int = Field(0, alias="b")
        b: int = Field(0, alias="a")

    assert await rewrite(Swapped, {"a": 1, "b": 2}, lambda old: old.model_copy(update={"a": old.a + 10})) == {
        "a": 1,
        "b": 12,
    }


class Purses:
    """An app that calls a field `gold`, and a later one that stores it as `coins`. They have one state version."""

    def __init__(self, cls, place):
        self.place = place
        former = pydantic.create_model("Former", gold=(int, 0))
        self.classes = {"old": former, "new": cls}
        self.apps = {
            age: Version(purse if place == "state" else state_with(purse), purse) for age, purse in self.classes.items()
        }
        self.last = self.apps["old"]

    async def run(self, age, n=0):
        """Adds n in a call of one app, or else runs a query. Returns the field's value."""
        self.last = app = self.apps[age].take_over(self.last)
        [name] = self.classes[age].model_fields

        async def add(tx):
            purse = (
                await app.items.get(tx, "key")
                if self.place == "item"
                else tx.state.value
                if self.place == "nested"
                else tx.state
            )
            purse = purse or self.classes[age]()
            if n:
                setattr(purse, name, getattr(purse, name) + n)
            if n and self.place == "item":
                app.items.set(tx, "key", purse)
            if n and self.place == "nested":
                tx.state.value = purse
            return getattr(purse, name)

        return await (app.call(add) if n else app.query(add))


@pytest.mark.parametrize("cls", [ByName, Converted, Aliased, AliasedLast])
@pytest.mark.parametrize("place", ["state", "nested", "item"])
async def test_field_that_an_older_app_may_change_is_not_moved(cls, place):
    purses = Purses(cls, place)
    await purses.run("old", 500)
    with pytest.raises(baton.InvalidRequestError, match="another version of the app.*`migrate`"):
        await purses.run("new", 1)
    await purses.run("old", 10)
    assert await purses.run("new") == 510


@pytest.mark.parametrize("cls", [ByName, Converted])
async def test_migration_moves_the_field_of_an_item(cls):
    app = Version(state_with(int), cls, state_version=1)
    raw = baton.Map("items", dict)

    @app.type.migrate
    async def migrate(tx, from_version):
        purse = await app.items.get(tx, "key")
        app.items.set(tx, "key", purse.model_copy(update=dict.fromkeys(cls.model_fields, 501)))

    await app.call(lambda tx: raw.set(tx, "key", {"gold": 500}))
    await app.session.migrate({}, 0)
    assert await app.query(lambda view: raw.get(view, "key")) == {"coins": 501}
