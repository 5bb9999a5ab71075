"""Unknown fields stay with their own object, or the write is refused. A renamed field is read, and its former key goes."""

import copy
import dataclasses
import inspect
import json
from dataclasses import dataclass
from typing import Annotated, Literal

import pydantic
import pytest
from places import Version, state_with
from pydantic import AfterValidator, AliasChoices, AliasPath, BaseModel, BeforeValidator, Field, Json, PlainSerializer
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


async def rewrite(annotation, stored, change, state_version=0):
    """Returns what is stored after a change, or the text of the refusal."""
    app = Version(state_with(annotation), state_version=state_version)
    app.stored = {"value": stored}
    await app.call(lambda tx: tx.state)
    try:
        await app.call(lambda tx: setattr(tx.state, "value", change(tx.state.value)))
    except baton.HandlerError as refusal:
        assert app.stored == {"value": stored}
        return refusal.message
    return app.stored["value"]


@pytest.mark.parametrize("cls", [Item, Line, Slotted])
async def test_new_object_inherits_nothing(cls):
    assert await rewrite(list[cls], [row("tea", paid=True)], lambda old: [cls(sku="jam", count=old[0].count)]) == [row("jam")]
    assert await rewrite(cls, row("tea", paid=True), lambda old: cls(sku=old.sku, count=1)) == row("tea", 1)


@pytest.mark.parametrize("cls", [Line, Slotted])
@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, lambda line: line])
async def test_copy_of_a_dataclass_is_traced(cls, duplicate):
    stored = [row("a", 0, z=7), row("b", 0, z=8), row("c", 0, z=9)]
    changed = await rewrite(list[cls], stored, lambda old: [dataclasses.replace(duplicate(line), sku="x", count=1) for line in old[1:]])
    assert changed == [row("x", 1, z=8), row("x", 1, z=9)]
    assert list(inspect.signature(cls).parameters) == ["sku", "count"]


async def test_copy_of_a_pydantic_dataclass_is_traced():
    assert await rewrite(Validated, row("a", z=1), lambda old: dataclasses.replace(old, sku="b")) == row("b", z=1)


async def test_typed_dict_that_may_be_a_copy_is_refused():
    assert "state.value.0: this Row may be new" in await rewrite(list[Row], [row("a", z=1)], lambda old: [{**old[0], "count": 1}])
    assert await rewrite(list[Row], [row("a")], lambda old: [{**old[0], "count": 1}]) == [row("a", 1)]
    assert await rewrite(list[Row], [row("a", z=1), row("b")], lambda old: old[1:]) == [row("b")]


async def test_typed_dict_that_may_be_a_copy_of_another_item_is_refused():
    app = Version(baton.NoState, Row)
    raw = baton.Map("items", dict)

    async def rename(tx):
        app.items.set(tx, "new", {**await app.items.get(tx, "old")})
        app.items.delete(tx, "old")

    await app.call(lambda tx: raw.set(tx, "old", row("a", z=1)))
    with pytest.raises(baton.HandlerError, match="items: this Row may be new"):
        await app.call(rename)


async def test_typed_dict_is_told_by_its_place():
    wide = TypedDict("Wide", {"id": int, "x": int, "y": int}, total=False)
    narrow = TypedDict("Narrow", {"id": int, "note": str})
    app = Version(pydantic.create_model("State", a=(wide, {}), b=(narrow | None, None)))
    app.stored = {"a": {"id": 1, "note": "mine"}}
    await app.call(lambda tx: tx.state.a.update(x=1))
    assert app.stored == {"a": {"id": 1, "x": 1, "note": "mine"}}


async def test_validator_of_an_element_does_not_move_its_fields():
    assert await rewrite(list[Lower], [row("A", z=1), row("a", z=2)], lambda old: old[:1]) == [row("A", z=1)]


BY_SKU = Annotated[list[Item], PlainSerializer(lambda items: {item.sku: item for item in items}), BeforeValidator(lambda table: list(table.values()))]


@pytest.mark.parametrize("annotation, store, change", [
    (set[Item], lambda more: [row("a", **more), row("a")], lambda old: old | {Item(**row("b"))}),
    (Annotated[list[Item], AfterValidator(lambda items: items[-2:])], lambda more: [row("a"), row("a", **more), row("a")], lambda old: old[:1]),
    (Json[Item], lambda more: json.dumps(row("a", **more)), lambda old: old.model_copy(update={"count": 1})),
    (BY_SKU, lambda more: {"a": row("a", **more), "b": row("b")}, lambda old: old[:1]),
], ids=["set", "validator", "json", "serializer"])
async def test_fields_without_a_certain_owner_refuse_a_change(annotation, store, change):
    assert "of another version of the app" in await rewrite(annotation, store({"z": 1}), change)
    assert "of another version of the app" not in await rewrite(annotation, store({}), change)
    assert await rewrite(annotation, store({"z": 1}), lambda old: None) is None


async def test_default_that_differs_is_stored_in_elements_that_cannot_be_paired():
    class Ticket(BaseModel):
        sku: Annotated[str, AfterValidator(str.lower)]
        id: int = Field(default_factory=iter(range(1000)).__next__)

    app = Version(state_with(Annotated[list[Ticket], AfterValidator(lambda tickets: tickets)]))
    app.stored = {"value": [{"sku": "A"}]}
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


@pytest.mark.parametrize("cls", [Aliased, AliasedLast, ByName, Converted])
async def test_renamed_field_is_read_and_its_former_key_goes(cls):
    [name] = cls.model_fields
    for change, expected in [(lambda state: setattr(state, name, 0), {"coins": 0}), (lambda state: delattr(state, name), {})]:
        app = Version(cls, state_version=1)
        app.stored = {"gold": 500, "z": 1}
        assert await app.query(lambda view: getattr(view.state, name)) == 500
        await app.call(lambda tx: change(tx.state))
        assert app.stored == {**expected, "z": 1}
    assert await rewrite(cls, {"gold": 500, "z": 1}, lambda old: old.model_copy(update={name: 1}), state_version=1) == {"coins": 1, "z": 1}


@pytest.mark.parametrize("cls", [Aliased, AliasedLast])
async def test_former_name_needs_a_state_version(cls):
    for state in (cls, state_with(list[cls])):
        with pytest.raises(TypeError, match="coins is read under several names.*`migrate`"):
            Version(state)
    app = Version(state_with(int), cls)
    with pytest.raises(baton.HandlerError, match="coins is read under several names.*`migrate`"):
        await app.call(lambda tx: app.items.set(tx, "key", cls()))


@pytest.mark.parametrize("cls", [ByName, Converted])
@pytest.mark.parametrize("place", ["state", "nested", "item"])
async def test_field_that_an_older_app_may_change_is_not_moved(cls, place):
    async def add(app, tx, n):
        purse = await app.items.get(tx, "key") if place == "item" else tx.state.value if place == "nested" else tx.state
        [name] = type(purse).model_fields
        if n:
            setattr(purse, name, getattr(purse, name) + n)
        if n and place == "item":
            app.items.set(tx, "key", purse)
        return getattr(purse, name)

    former = pydantic.create_model("Former", gold=(int, 0))
    old, new = [Version(purse if place == "state" else state_with(purse), purse) for purse in (former, cls)]
    old.stored = {"value": {"gold": 0}} if place == "nested" else {}
    await old.call(lambda tx: old.items.set(tx, "key", former()))
    await old.call(lambda tx: add(old, tx, 500))
    with pytest.raises(baton.HandlerError, match="move a stored field to a new name.*`migrate`"):
        await new.take_over(old).call(lambda tx: add(new, tx, 1))
    await old.take_over(new).call(lambda tx: add(old, tx, 10))
    assert await new.take_over(old).call(lambda tx: add(new, tx, 0)) == 510


async def test_alias_path_takes_only_its_own_part():
    class Moved(BaseModel):
        item: Item | None = Field(None, validation_alias=AliasChoices(AliasPath("meta", "item"), "item"))

    def count(moved):
        moved.item = moved.item.model_copy(update={"count": 1})
        return moved

    stored = {"meta": {"item": row("a", y=1), "z": 1}}
    expected = {"item": row("a", 1, y=1), "meta": {"z": 1}}
    assert await rewrite(Moved, stored, count, state_version=1) == expected
    app = Version(Moved, state_version=1)
    app.stored = stored
    await app.call(lambda tx: count(tx.state))
    assert app.stored == expected
