"""An app does not write what its handler has not changed, and a deploy does not change what waits."""

import enum
from dataclasses import dataclass
from typing import Annotated, Literal

import pydantic
import pytest
from places import Refused, Version, pass_through, state_with
from pydantic import AfterValidator, BaseModel, ConfigDict, Field, FutureDate, FutureDatetime, OnErrorOmit, create_model
from typing_extensions import TypedDict

import baton
from baton import _matching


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
        except baton.HandlerError as refusal:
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
        (
            create_model("Open", __base__=Purse, __cls_kwargs__={"extra": "allow"}),
            {"coins": 5},
            lambda purse: None,
            {"coins": 5},
        ),
        (
            create_model("Outer", purse=(Purse, ...)),
            {"purse": {}, "coins": 5},
            lambda outer: None,
            {"purse": {}, "coins": 5},
        ),
        (Cat | Purse, {"points": 70}, lambda purse: None, {"points": 70}),
        (
            list[Status],
            ["refunded", "paid", "lost"],
            lambda all: all.append(Status.UNKNOWN),
            ["refunded", "paid", "lost", "unknown"],
        ),
        (list[Status], ["paid", "refunded"], lambda all: all.pop(0), ["refunded"]),
        (list[Status], ["refunded", "lost"], lambda all: all.pop(0), None),
        (list[list[Status]], [["refunded"]], lambda all: all[0].append(Status.PAID), None),
        (set[Status], ["refunded", "lost"], lambda all: all.add(Status.PAID), None),
        (
            dict[str, Status],
            {"a": "refunded", "b": "lost"},
            lambda all: all.update(b=Status.PAID),
            {"a": "refunded", "b": "paid"},
        ),
        (dict[Status, int], {"refunded": 1}, lambda all: all.update({Status.PAID: 1}), None),
        (
            list[OnErrorOmit[Cat]],
            [{"kind": "cat"}, {"kind": "dog"}],
            lambda all: None,
            [{"kind": "cat"}, {"kind": "dog"}],
        ),
        (list[OnErrorOmit[Cat]], [{"kind": "cat"}, {"kind": "dog"}], lambda all: all.pop(), None),
        (dict[str, OnErrorOmit[int]], {"a": 1, "b": "x"}, lambda all: all.update(a=2), None),
        (Annotated[list[int], AfterValidator(lambda all: all[-2:])], [1, 2, 3], lambda all: all.pop(), [2]),
        (
            Annotated[list[Order], AfterValidator(lambda all: all)],
            [order("paid"), order("lost")],
            lambda all: count(all[0]),
            [order("paid", 2), order("lost")],
        ),
    ],
    ids=lambda case: type(case).__name__,
)
async def test_unchanged_parts_keep_their_json(annotation, stored, change, expected):
    assert await rewrite(annotation, stored, change) == expected


@pytest.mark.parametrize("cls", [Order, Line, Row])
async def test_stored_form_follows_its_object(cls):
    changed = await rewrite(list[cls], [order("refunded"), order("lost")], lambda all: (all.reverse(), count(all[0])))
    assert changed == [order("lost", 2), order("refunded")]


async def test_state_gets_no_default_beside_unknown_fields():
    class State(BaseModel):
        visits: int = 0
        table: dict[str, int] = {"a": 1}
        left: int | None = None
        purse: Purse = Purse(gold=1)

        def model_post_init(self, context):
            self.left = self.left or 10

    app = Version(State)
    app.stored = {"renamed": 1}
    await app.call(lambda tx: setattr(tx.state, "visits", 1))
    assert app.stored == {"renamed": 1, "visits": 1}
    await app.call(lambda tx: setattr(tx.state.purse, "name", ""))
    assert app.stored["purse"] == {"gold": 1, "name": ""}


async def test_default_that_differs_is_refused_beside_unknown_fields():
    ticket = create_model("Ticket", id=(int, Field(default_factory=iter(range(1000)).__next__)))
    assert await rewrite(
        create_model("Outer", ticket=(ticket, ...)), {"ticket": {"id": 1}, "z": 1}, lambda outer: None
    ) == {"ticket": {"id": 1}, "z": 1}
    app = Version(state_with(ticket))
    app.stored = {"value": {"number": 1}}
    with pytest.raises(baton.HandlerError, match="state.value.id: the stored value lacks this field and has"):
        await app.call(lambda tx: tx.state)


@pytest.mark.parametrize("nest", [False, True])
async def test_set_is_matched_in_linear_time(monkeypatch, nest):
    point = create_model("Point", __config__=ConfigDict(frozen=True), x=(int, ...), y=(int, ...), health=(int, 3))
    board = Annotated[create_model("Board", points=(set[point], ...)), AfterValidator(lambda board: board)]
    points = [{"x": index // 20, "y": index % 20, "z": index} for index in range(400)]
    comparisons = []
    agree = _matching.agree
    monkeypatch.setattr(_matching, "agree", lambda *pair: comparisons.append(None) or agree(*pair))
    app = Version(state_with(list[board] if nest else set[point]))
    app.stored = {"value": [{"points": points}] if nest else points}
    await app.call(lambda tx: tx.state)
    assert 400 < len(comparisons) < 400 * 30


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
        model = create_model("Model", shared=default)
        app = baton.SessionType("s")

        @app.call
        async def take(tx, input: model):
            pass

        for declare in [
            lambda: Version(model),
            lambda: Version(state_with(list[model])),
            lambda: baton.List("list", model),
            app._definition.describe,
        ]:
            with pytest.raises(TypeError, match="shared: all sessions would share"):
                declare()
    Version(create_model("State", settings=(dict, SETTINGS)))


@pytest.mark.parametrize("kind", ["alarm", "task", "result", "message"])
async def test_waiting_value_survives_a_deploy(kind):
    def bill(cents, **more):
        return create_model(
            "Bill", __config__=ConfigDict(extra="forbid"), cents=(int, cents), note=(str | None, None), **more
        )

    new = bill(900, language=(str, "en"))
    old = bill(500)
    app = Version(baton.NoState)
    got = []

    async def take(context, input: new):
        got.append(input)

    async def give(t) -> new:
        written = handler.reply
        handler.reply = baton._codec.Codec(old, "result")
        handler.reply.encode = written.encode
        return new()

    async def done(tx, outcome):
        got.append(outcome.result)

    if kind == "result":
        app.type.done(app.type.task(give))(done)
    else:
        getattr(app.type, "call" if kind == "message" else kind)(take)
    handler = baton._handlers.handler_of(give if kind == "result" else take)
    write = {
        "alarm": lambda tx: tx.set_alarm(take, new(), after=1),
        "task": lambda tx: tx.start_task(take, new()),
        "result": lambda tx: tx.start_task(give),
        "message": lambda tx: tx.send("s:test", take, new()),
    }[kind]

    def write_and_roll_back(tx):
        write(tx)
        handler.input = baton._codec.Codec(old, "input")

    await app.call(write_and_roll_back)
    await app.session.run_tasks()
    await app.session.advance(1)
    assert [(type(value), value.model_dump(exclude_unset=True)) for value in got] == [(old, {"cents": 900})]


async def test_excluded_default_of_a_nested_model_is_stored():
    model = create_model("Model", tries=(int, Field(3, exclude=True)))
    app = Version(state_with(model))
    await app.call(lambda tx: setattr(tx.state, "value", model()))
    assert app.stored == {"value": {"tries": 3}}


@pytest.mark.parametrize("future, value", [(FutureDatetime, "2999-01-01T00:00:00Z"), (FutureDate, "2999-01-01")])
async def test_time_in_the_future_is_not_stored(future, value):
    reminder = create_model("Reminder", at=(future | None, None))
    for place in ["state", "item", "alarm", "task", "result", "message"]:
        try:
            back = await pass_through(place, reminder, reminder(at=value))
        except TypeError as refusal:
            back = Refused(str(refusal))
        assert "Reminder.at must lie in the future" in back.message, place
    assert await pass_through("input", reminder, reminder(at=value)) == reminder(at=value)
