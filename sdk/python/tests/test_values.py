"""A value comes back as it was stored, or is refused: examples of each rule."""

import asyncio
import dataclasses
import enum
import functools
import gc
import ipaddress
import itertools
import random
import re
import sys
import threading
import time
import uuid
from collections import OrderedDict, defaultdict, deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import date, datetime
from datetime import time as time_of_day
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal
from zoneinfo import ZoneInfo

import pydantic
import pytest
from places import PLACES, Refused, Version, pass_through, state_with
from pydantic import (
    AfterValidator,
    BaseModel,
    Field,
    PrivateAttr,
    RootModel,
    Secret,
    SecretBytes,
    SecretStr,
    create_model,
)
from typing_extensions import TypedDict

import baton

KEY = "key-123"


class Item(BaseModel):
    sku: str
    count: int = 1


class Noted(Item):
    note: str = ""


class Twin(BaseModel):
    sku: str
    count: int = 1


class Account(BaseModel):
    name: str = ""
    key: SecretStr = SecretStr("")
    pin: str = Field("", exclude=True)


class Private(BaseModel):
    _seen: int = PrivateAttr(0)


class ById(BaseModel):
    id: int
    data: Any

    def __eq__(self, other):
        return self.id == other.id


@dataclass
class Uncompared:
    data: Any = field(compare=False)


class Identified(BaseModel):
    id: uuid.UUID = Field(default_factory=uuid.uuid4)


class Derived(BaseModel, arbitrary_types_allowed=True):
    text: str
    words: Annotated[tuple[int, ...], Field(exclude=True)] = ()
    pool: random.Random | None = Field(None, exclude=True)

    def model_post_init(self, context):
        self.words = tuple(self.text.split())


class Size(str, enum.Enum):
    BIG = "big"


@dataclass(frozen=True)
class HashedUncompared:
    data: Any = field(compare=False)


def changed_private():
    value = Private()
    value._seen = 1
    return value


def cycle():
    value = []
    value.append(value)
    return value


@pytest.mark.parametrize(
    "annotation, value",
    [
        (int, 2**53),
        (Decimal, Decimal("1.10")),
        (dict[int, set[date]], {1: {date(2030, 1, 2)}}),
        (Sequence[Item], [Item(sku="a")]),
        (datetime, datetime(2030, 7, 1, tzinfo=ZoneInfo("Europe/Oslo"))),
        (Any, Size.BIG),
        (Any, {"a": [1.5, None]}),
        (float, 1),
        (Identified, Identified()),
        (Path, Path("/a")),
        (pydantic.AnyUrl, pydantic.AnyUrl("https://a.example/")),
        (ipaddress.IPv4Address, ipaddress.IPv4Address("10.0.0.1")),
        (re.Pattern, re.compile("a")),
        (complex, 1j),
        (defaultdict[str, list[int]], defaultdict(list, a=[1])),
        (OrderedDict[str, int], OrderedDict(b=1, a=2)),
        (Noted | Item, Noted(sku="a", note="b")),
        (pydantic.Json[list[int]], [1]),
        (pydantic.Base64Bytes, b"\xff"),
        (Private, Private()),
        (Derived, Derived(text="a b")),
        (Account, Account(name="ada")),
    ],
    ids=lambda case: type(case).__name__,
)
async def test_what_came_back_in_release_0_2_is_accepted(annotation, value):
    for place in PLACES if annotation != pydantic.Json[list[int]] else PLACES[:-1]:
        assert await pass_through(place, annotation, value) == value, place


async def test_large_integer_comes_back_unless_it_is_the_input_of_a_call():
    for place in PLACES:
        back = await pass_through(place, int, 2**70 + 1)
        assert "would round the integer" in back.message if place in ("input", "message") else back == 2**70 + 1, place


@dataclass(frozen=True)
class Booking:
    seats: frozenset[int]


Span = Annotated[
    set[int],
    pydantic.PlainSerializer(lambda days: [min(days), max(days)]),
    pydantic.BeforeValidator(lambda ends: list(range(ends[0], ends[1] + 1))),
]


@dataclass
class Stay:
    rooms: set[int]
    days: Span


@pytest.mark.parametrize(
    "annotation, make",
    [
        (set[int], set),
        (RootModel[set[int]], lambda seats: RootModel[set[int]](set(seats))),
        (dict[int, list[set[int]]], lambda seats: {1: [set(seats)]}),
        (set[Booking], lambda seats: {Booking(frozenset(seats)), Booking(frozenset([4]))}),
        (Annotated[set[int], pydantic.PlainValidator(set)], set),
        (Annotated[set[int], pydantic.PlainSerializer(list)], set),
        (Stay, lambda seats: Stay(set(seats), {9, 10, 11})),
    ],
    ids=["set", "root", "in containers", "in a set", "plain validator", "serializer", "beside a serializer"],
)
async def test_equal_sets_give_a_task_the_same_input(annotation, make):
    """After a restore, a task keeps its idempotency key only if its input has the same text."""
    assert list(set([0, 8])) != list(set([8, 0]))
    codec = baton._codec.Codec(annotation, "input")
    assert codec.encode(make([0, 8])) == codec.encode(make([8, 0]))
    assert await pass_through("task", annotation, make([8, 0])) == make([0, 8])


@pytest.mark.parametrize(
    "annotation, value",
    [
        (Span, {9, 10, 11}),
        (
            Annotated[
                list[Span],
                pydantic.PlainValidator(lambda spans: [set(range(first, last + 1)) for first, last in spans]),
            ],
            [{9, 10, 11}],
        ),
        (
            Annotated[
                set[int],
                pydantic.PlainSerializer(lambda days: [sorted(days), 1]),
                pydantic.BeforeValidator(lambda pair: list(pair[0])),
            ],
            {9, 10},
        ),
    ],
    ids=["serializer", "serializer within a plain validator", "validator that raises"],
)
async def test_set_keeps_the_order_that_its_serializer_needs(annotation, value):
    assert await pass_through("task", annotation, value) == value


class Contact(BaseModel, frozen=True):
    id: int
    email: str | None = None

    def __hash__(self):
        return self.id


def by_id(contacts):
    return sorted(contacts, key=lambda contact: contact.id)


@pytest.mark.parametrize(
    "annotation, make",
    [
        (Annotated[set[Contact], pydantic.PlainSerializer(lambda contacts: by_id(contacts)[::-1])], set),
        (
            Annotated[list[Contact], pydantic.PlainSerializer(lambda contacts: contacts[::-1]), AfterValidator(by_id)],
            list,
        ),
        (
            Annotated[
                list[Contact],
                pydantic.PlainSerializer(lambda contacts: {"all": contacts}),
                pydantic.BeforeValidator(lambda data: data["all"]),
            ],
            list,
        ),
        (
            Annotated[
                list[Contact],
                pydantic.PlainSerializer(
                    lambda contacts: [one.model_dump(exclude_unset=True) for one in contacts[::-1]]
                ),
                AfterValidator(by_id),
            ],
            list,
        ),
        (
            Annotated[
                set[Contact],
                pydantic.WrapSerializer(
                    lambda contacts, write: sorted(write(contacts), key=lambda plain: -plain["id"])
                ),
            ],
            set,
        ),
    ],
    ids=["sorted set", "reversed list", "wrapped list", "own exclude_unset", "sorted JSON"],
)
@pytest.mark.parametrize("email", [None, "bob@example.com"])
async def test_unset_fields_stay_with_their_model_if_a_serializer_moves_it(annotation, make, email):
    for place in ["input", "task", "result", "alarm", "message"]:
        back = await pass_through(place, annotation, make([Contact(id=1), Contact(id=2, email=email)]))
        assert [contact.model_dump(exclude_unset=True) for contact in by_id(back)] == [
            {"id": 1},
            {"id": 2, "email": email},
        ], place


async def test_models_that_differ_only_in_unset_fields_are_not_exchanged():
    twins = [Contact(id=1), Contact(id=1, email=None)]
    in_place = Annotated[list[Contact], pydantic.PlainSerializer(list)]
    assert [contact.model_fields_set for contact in await pass_through("task", in_place, twins)] == [
        {"id"},
        {"id", "email"},
    ]
    moved = Annotated[
        list[Contact],
        pydantic.PlainSerializer(lambda contacts: {"all": contacts}),
        pydantic.BeforeValidator(lambda data: data["all"]),
    ]
    assert "a serializer moves models" in (await pass_through("task", moved, twins)).message


async def test_models_that_a_serializer_moves_and_changes_are_not_exchanged():
    tagged = pydantic.PlainSerializer(
        lambda contacts: [{"kind": "contact", **contact.model_dump()} for contact in contacts[::-1]]
    )
    back = await pass_through(
        "task", Annotated[list[Contact], tagged, AfterValidator(by_id)], [Contact(id=1), Contact(id=2, email=None)]
    )
    assert "a serializer moves models" in back.message


async def test_serializer_that_drops_none_leaves_other_fields_unset():
    class Sparse(BaseModel):
        note: str | None = None
        role: str = "user"

        @pydantic.model_serializer(mode="wrap")
        def drop_none(self, write):
            return {key: part for key, part in write(self).items() if part is not None}

    assert "role" not in (await pass_through("input", Sparse, Sparse(note=None))).model_fields_set


async def test_time_in_a_repeated_hour_keeps_its_instant():
    moment = datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Oslo"))
    assert (await pass_through("state", datetime, moment)).timestamp() == moment.timestamp()


@pytest.mark.parametrize(
    "annotation, value, expected",
    [
        (list[Item], [Noted(sku="a")], ".0: Noted would come back as Item"),
        (Item | Twin, Twin(sku="a"), ": Twin would come back as Item"),
        (str | date, date(2030, 1, 2), ": date would come back as str"),
        (dict[str, Any], {"a": (1, 2)}, ".a: tuple would come back as list"),
        (dict[str, Any], {"a": {1: 2}}, ".a.1: the key would not come back"),
        (dict[str, Any], {"a": float("nan")}, ".a: JSON has no NaN"),
        (list[float], [1, float("inf")], ".1: JSON has no NaN"),
        (list[bytes], [b"\xff"], ".0: the bytes are not UTF-8"),
        (list[Any], [object()], ".0: this object has no JSON"),
        (Any, cycle(), "contains itself"),
        (int, 10**5000, ""),
        (Any, [SecretStr(KEY)], ".0: SecretStr would come back as str"),
        (Annotated[int, AfterValidator(lambda n: n + 1)], 1, ": the int would come back changed"),
        (Private, changed_private(), "._seen: a private attribute"),
        (ById, ById(id=1, data={1}), ".data: set would come back as list"),
        (deque[int], deque([1], maxlen=2), ": the deque would come back with another maxlen"),
        (defaultdict[str, int], defaultdict(lambda: 100), ": the defaultdict would come back with another factory"),
        (time_of_day, time_of_day(9, tzinfo=ZoneInfo("Europe/Oslo")), ": the time would come back without its zone"),
        (Uncompared, Uncompared(b"a"), ".data: bytes would come back as str"),
        (set[HashedUncompared], {HashedUncompared(b"a")}, ".data: bytes would come back as str"),
    ],
    ids=lambda case: type(case).__name__,
)
async def test_refusal_names_the_field(annotation, value, expected):
    for place in PLACES[:-1]:
        back = await pass_through(place, annotation, value)
        assert isinstance(back, Refused) and expected in back.message and KEY not in back.message, place


async def test_reply_is_checked_by_its_annotation():
    class Outward(BaseModel):
        user_name: str = Field("", serialization_alias="userName")

    for annotation, value in [
        (Item, Noted(sku="a")),
        (Item | Twin, Twin(sku="a")),
        (int, "1"),
        (Account, Account(key=KEY)),
        (dict[str, Any], {"a": float("nan")}),
        (Any, {1: 1, "1": 2}),
        (Outward, Outward(user_name="ada")),
        (Annotated[int, AfterValidator(lambda n: n + 1)], 1),
    ]:
        assert isinstance(await pass_through("reply", annotation, value), Refused), annotation
    assert (
        await pass_through(
            "reply", TypedDict("Pin", {"pin": Annotated[str, Field(exclude=True)]}, total=False), {"pin": KEY}
        )
        == {}
    )
    assert await pass_through("reply", dict[str, Any], {"a": (date(2030, 1, 2),)}) == {"a": ["2030-01-02"]}


@dataclass
class Locked:
    pin: Annotated[str, Field(exclude=True)]


@pytest.mark.parametrize(
    "annotation, value",
    [
        (SecretStr, SecretStr(KEY)),
        (dict[str, list[SecretBytes]], {"a": [SecretBytes(KEY.encode())]}),
        (Secret[date], Secret[date](date(2030, 1, 2))),
        (Account, Account(key=KEY)),
        (Account, Account(pin=KEY)),
        (Locked, Locked(KEY)),
        (RootModel[set[SecretStr]], RootModel[set[SecretStr]]({KEY, "b"})),
    ],
    ids=lambda case: type(case).__name__,
)
async def test_secrets_are_stored_or_refused(annotation, value):
    for place in ["state", "item", "input"]:
        assert await pass_through(place, annotation, value) == value, place
    for place in ["task", "result", "alarm", "message"]:
        back = await pass_through(place, annotation, value)
        assert isinstance(back, Refused) and KEY not in back.message, place


async def test_callers_and_the_log_get_no_secret(caplog):
    def check_key(key):
        if key.get_secret_value():
            raise ValueError(f"{key.get_secret_value()} is too short")
        return key

    class State(Account):
        checked: Annotated[SecretStr, AfterValidator(check_key)] = SecretStr("")
        table: dict[str, int] = Field({}, exclude=True)

    app = Version(State)

    @app.type.call
    async def log_in(tx, account: Account) -> State:
        tx.state.key, tx.state.pin = account.key, account.pin
        tx.push("state", [tx.state, Locked(KEY)])
        return tx.state

    seen = [await app.session.call("log_in", Account(key=KEY, pin=KEY)), app.session.pushes]
    assert (app.session.state.key, app.session.state.pin) == (SecretStr(KEY), KEY)
    for mistake in [
        lambda tx: setattr(tx.state, "checked", tx.state.key),
        lambda tx: tx.state.table.update({KEY: "1"}),
        lambda tx: tx.state.table.update({KEY: "x"}),
        lambda tx: Item(count=tx.state.pin),
        lambda tx: tx.send("s:2", "log_in", tx.state),
        lambda tx: tx.send("s:2", "log_in", [tx.state.key]),
    ]:
        with pytest.raises(baton.HandlerError) as raised:
            await app.call(mistake)
        seen.append(raised.value.message)
    assert KEY not in repr(seen) + caplog.text


async def test_dict_in_place_of_a_model_shows_nothing_hidden():
    class Owner(BaseModel):
        account: Account

    fields = {"name": "ada", "key": KEY, "pin": KEY}
    presented = Annotated[int, pydantic.PlainSerializer(str)]

    async def reply(annotation, value):
        app = Version(baton.NoState)

        @app.type.query
        async def give(view) -> annotation:
            return value

        return (await asyncio.gather(app.session.call("give"), return_exceptions=True))[0]

    assert await reply(Account, fields) == {"name": "ada", "key": "**********"}
    for annotation, value in [
        (Account, fields | {"name": 1}),
        (list[Account], [fields | {"name": 1}]),
        (tuple[Account, presented], (fields, 1)),
        (Any, Owner.model_construct(account=fields)),
    ]:
        refusal = await reply(annotation, value)
        assert isinstance(refusal, baton.HandlerError) and KEY not in refusal.message, annotation


def test_typed_dict_with_an_excluded_key_is_refused_at_once():
    pin = TypedDict("Pin", {"pin": Annotated[str, Field(exclude=True)]})
    for declare in [lambda: Version(state_with(pin)), lambda: baton.List("list", pin)]:
        with pytest.raises(TypeError, match="Pin.pin is excluded"):
            declare()


async def test_unset_fields_stay_unset_in_inputs():
    class Patch(BaseModel):
        kind: Literal["patch"] = "patch"
        a: int | None = None
        b: int | None = None
        c: int = 3
        tags: list[str] = []

    patch = Patch(a=None)
    patch.tags.append("new")
    for place in ["input", "task", "result", "alarm", "message"]:
        [back] = await pass_through(place, list[Patch], [patch])
        assert back.model_dump(exclude_unset=True) == {"kind": "patch", "a": None, "tags": ["new"]} | (
            {} if place == "input" else {"c": 3}
        ), place
    assert baton._codec.dump_input(patch, reveals=True) == {"kind": "patch", "a": None, "c": 3, "tags": ["new"]}


async def test_containers_come_back_as_their_annotations_say():
    bounded = Annotated[deque[int], AfterValidator(lambda values: deque(values, maxlen=2))]
    assert (await pass_through("state", bounded, deque([1], maxlen=2))).maxlen == 2
    generous = defaultdict[str, Annotated[int, Field(default_factory=lambda: 100)]]
    assert (await pass_through("state", generous, defaultdict(lambda: 100)))["a"] == 100


async def test_what_release_0_2_did_not_store_is_made_again():
    class Guarded(BaseModel, arbitrary_types_allowed=True):
        count: int = 0
        lock: asyncio.Lock = Field(default_factory=asyncio.Lock, exclude=True)
        trace: uuid.UUID = Field(default_factory=uuid.uuid4, exclude=True)
        _lock: Any = PrivateAttr(default_factory=threading.Lock)

    app = Version(state_with(Guarded), Guarded)
    app.stored = {"value": {"count": 1}}
    await app.call(lambda tx: baton.Map("items", Any).set(tx, "key", {"count": 1}))
    assert (await app.query(lambda view: app.items.get(view, "key"))).count == 1
    await app.call(lambda tx: setattr(tx.state.value, "count", 2))
    assert app.session.state.value.count == 2


@pytest.mark.parametrize(
    "factory, change",
    [
        (datetime.now, lambda value: setattr(value, "_made", datetime(2020, 1, 1))),
        (uuid.uuid4, lambda value: delattr(value, "_made")),
        (threading.Lock, lambda value: setattr(value, "_made", threading.Lock())),
        (lambda: [uuid.uuid4()], lambda value: value._made.append(1)),
        (lambda: {"lock": threading.Lock()}, lambda value: value._made.update(user="ada")),
    ],
)
async def test_changed_private_attribute_is_refused_though_its_default_differs(factory, change):
    class Stamped(BaseModel):
        count: int = 0
        _made: Any = PrivateAttr(default_factory=factory)

    app = Version(Stamped)
    await app.call(lambda tx: setattr(tx.state, "count", 1))
    with pytest.raises(baton.HandlerError, match="state._made: a private attribute"):
        await app.call(lambda tx: change(tx.state))
    changed = Stamped()
    change(changed)
    for place in PLACES[:-1]:
        assert isinstance(await pass_through(place, Stamped, Stamped().model_copy()), Stamped), place
        assert "._made: a private attribute" in (await pass_through(place, Stamped, changed.model_copy())).message, (
            place
        )


async def test_default_from_an_initializer_has_one_value():
    class Stamped(BaseModel):
        at: int = 0

        def model_post_init(self, context):
            self.at = self.at or int(time.time())

    class Checked(BaseModel):
        at: int = 0

        def model_post_init(self, context):
            assert self.at < time.time()

    Version(Checked)
    with pytest.raises(TypeError, match="the default differs"):
        Version(Stamped)
    app = Version(state_with(Stamped), Stamped)
    app.stored = {"value": {}}
    await app.call(lambda tx: baton.Map("items", Any).set(tx, "key", {}))
    for read in [lambda view: view.state, lambda view: app.items.get(view, "key")]:
        with pytest.raises(baton.HandlerError, match="the default differs"):
            await app.query(read)


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("method, arguments", [("emit", [1]), ("checkpoint", [1]), ("call", ["query"]), ("state", [])])
async def test_forgotten_await_fails_a_task(method, arguments):
    app = Version(baton.NoState)

    @app.type.task(attempts=1)
    async def work(t):
        getattr(t, method)(*arguments)

    @app.type.done(work)
    async def worked(tx, outcome):
        tx.push("error", outcome.error and outcome.error.message)

    await app.call(lambda tx: tx.start_task(work))
    await app.session.run_tasks()
    assert app.session.pushes[0].value.startswith(f"{method}() was not awaited")


async def test_exit_fails_only_its_run():
    with pytest.raises(baton.HandlerError):
        await Version(baton.NoState).call(lambda tx: sys.exit(2))


async def test_checkpoint_takes_only_what_resume_returns():
    app = Version(baton.NoState)

    @app.type.task(attempts=1)
    async def work(t):
        await t.checkpoint({"at": (1, 2)})

    @app.type.done(work)
    async def worked(tx, outcome):
        tx.push("error", outcome.error.message)

    await app.call(lambda tx: tx.start_task(work))
    await app.session.run_tasks()
    assert app.session.pushes[0].value.startswith("checkpoint.at: tuple would come back as list")


async def test_none_is_not_replaced_by_the_default_of_a_parameter():
    app = Version(baton.NoState)

    @app.type.alarm
    async def ring(tx, times: int | None = 3):
        tx.push("times", times)

    with pytest.raises(baton.HandlerError, match="would get its default"):
        await app.call(lambda tx: tx.set_alarm(ring, None, after=1))
    await app.call(lambda tx: tx.set_alarm(ring, after=1))
    await app.session.advance(1)
    assert app.session.pushes[0].value == 3


def test_client_refuses_before_it_sends():
    class Order(BaseModel):
        item: Item

    with baton.BackEnd("http://127.0.0.1:1", "token", timeout=0.01) as client:
        session = client.session("s:1")
        for request in [
            lambda: session.call("add", Order(item=Noted(sku="a"))),
            lambda: session.call("add", {1: 1, "1": 2}),
            lambda: session.put("key", SecretStr(KEY)),
            lambda: session.cas("key", 1, (1, 2)),
        ]:
            with pytest.raises(ValueError, match="come back"):
                request()


def test_field_with_two_names_is_refused_at_once():
    for options in [{"serialization_alias": "b"}, {"validation_alias": "b"}]:
        model = create_model("Model", a=(int, Field(0, **options)))
        for declare in [lambda: baton.SessionType("s", state=model), lambda: baton.List("list", list[model])]:
            with pytest.raises(TypeError, match="Model.a is written under one name"):
                declare()


def documents(flavour, default):
    def declare(name, **fields):
        if flavour == "model":
            return create_model(
                name, **{name: (type, Field(default_factory=make)) for name, (type, make) in fields.items()}
            )
        return dataclasses.make_dataclass(
            name,
            [(name, type, field(default_factory=make)) for name, (type, make) in fields.items()],
            slots=flavour == "slots",
        )

    plain = (str, lambda: default)
    inner = declare("Inner", sharing=plain)
    return Version(
        declare(
            "Doc", sharing=plain, untouched=plain, inner=(inner, inner), table=(dict[str, str], lambda: {"a": default})
        )
    )


@pytest.mark.parametrize("flavour", ["model", "dataclass", "slots"])
@pytest.mark.parametrize("stored", [{}, {"inner": {}}])
async def test_assigned_default_is_stored(flavour, stored):
    def choose(tx):
        tx.state.sharing = tx.state.inner.sharing = tx.state.table["a"] = "private"

    old = documents(flavour, "private")
    old.stored = stored
    await old.call(choose)
    new = documents(flavour, "public").take_over(old)
    doc = new.session.state
    assert [doc.sharing, doc.inner.sharing, doc.table["a"], doc.untouched] == [
        "private",
        "private",
        "private",
        "public",
    ]
    await new.call(lambda tx: delattr(tx.state, "sharing"))
    assert "sharing" not in new.stored


@pytest.mark.parametrize(
    "factory",
    [
        uuid.uuid4,
        datetime.now,
        date.today,
        lambda: int(time.time()),
        lambda: random.choice([1, 1, 1, 2]),
        Identified,
        functools.partial(next, itertools.count()),
        lambda: [create_model("Day", day=(date, Field(default_factory=date.today)))()],
    ],
)
def test_default_that_differs_is_refused(factory):
    with pytest.raises(TypeError, match="state.id: the default differs"):
        Version(create_model("State", id=(Any, Field(default_factory=factory))))


def test_clock_of_the_garbage_collector_is_not_taken_for_a_default():
    gc.callbacks.append(lambda phase, info: time.perf_counter())
    try:
        Version(create_model("State", rows=(list, Field(default_factory=lambda: [[] for _ in range(5000)]))))
    finally:
        gc.callbacks.pop()


def test_other_defaults_without_one_value_are_refused():
    @dataclass
    class Stamped:
        id: str = ""

        def __post_init__(self):
            self.id = self.id or uuid.uuid4().hex

    shared = []
    for state in [
        Stamped,
        create_model("State", id=(datetime, datetime.now().replace(microsecond=1))),
        create_model("State", id=(list, Field(default_factory=lambda: shared))),
    ]:
        with pytest.raises(TypeError, match="state.id: "):
            Version(state)


async def test_added_default_that_differs_is_stored_or_refused():
    class Later(Item, Identified):
        pass

    old, new = Version(state_with(list[Item]), Item), Version(state_with(list[Later]), Later)
    await old.call(lambda tx: (setattr(tx.state, "value", [Item(sku="a")]), old.items.set(tx, "key", Item(sku="a"))))
    new.take_over(old)
    for read in [lambda view: view.state, lambda view: new.items.get(view, "key")]:
        with pytest.raises(baton.HandlerError, match=r"\.id: the stored value lacks this field"):
            await new.query(read)
    assert await new.call(lambda tx: tx.state.value[0].id) == await new.query(lambda view: view.state.value[0].id)


async def test_default_from_other_fields_stays():
    class State(BaseModel):
        title: str = "a"
        slug: str = Field(default_factory=lambda fields: fields["title"])

    app = Version(State)
    await app.call(lambda tx: setattr(tx.state, "title", "b"))
    assert app.session.state.slug == "a"


@dataclass
class Line:
    sku: str
    count: int = 1


class Row(TypedDict):
    sku: str
    count: int


@pytest.mark.parametrize("cls", [Item, Line, Row])
async def test_unknown_fields_follow_their_element(cls):
    tea, jam = {"sku": "tea", "count": 1, "note": "a gift"}, {"sku": "jam", "count": 1, "note": "mine"}
    for change, expected in [
        (lambda items: items.insert(0, cls(sku="tea", count=1)), [{"sku": "tea", "count": 1}, tea, jam]),
        (lambda items: items.reverse(), [jam, tea]),
        (lambda items: items.pop(0), [jam]),
    ]:
        app = Version(state_with(list[cls]))
        app.stored = {"value": [tea, jam]}
        await app.call(lambda tx: change(tx.state.value))
        assert app.stored == {"value": expected}


class Frozen(Item, frozen=True):
    pass


class Cat(BaseModel, extra="forbid"):
    kind: Literal["cat"]


class Dog(BaseModel, extra="forbid"):
    kind: Literal["dog"]


@pytest.mark.parametrize(
    "annotation, stored, change, expected",
    [
        (
            set[Frozen],
            [{"sku": sku, "count": 1, "note": sku} for sku in "abcd"],
            lambda items: {item for item in items if item.sku == "c"},
            [{"sku": "c", "count": 1, "note": "c"}],
        ),
        (
            Annotated[
                list[Item], AfterValidator(lambda items: items[::-1] if items and items[0].sku == "b" else items)
            ],
            [{"sku": "b", "note": 2}, {"sku": "a", "note": 1}],
            lambda items: items[:1],
            [{"sku": "a", "note": 1}],
        ),
        (RootModel[list[Item]], [{"sku": "a", "note": 1}], lambda items: items, [{"sku": "a", "note": 1}]),
        (
            list[Cat | Dog],
            [{"kind": "cat", "age": 1}, {"kind": "dog", "age": 2}],
            lambda pets: pets[1:],
            [{"kind": "dog", "age": 2}],
        ),
        (
            Item,
            {"sku": "a", "note": 1},
            lambda item: item.model_copy(update={"sku": "b"}, deep=True),
            {"sku": "b", "note": 1},
        ),
        (Item, {"sku": "a", "note": 1}, lambda item: Item(sku="b"), {"sku": "b", "count": 1}),
        (Line, {"sku": "a", "note": 1}, lambda line: dataclasses.replace(line, sku="b"), {"sku": "b", "note": 1}),
        (dict[str, int], {"a": 1, "b": 2}, lambda table: {"a": 1}, {"a": 1}),
    ],
    ids=lambda case: type(case).__name__,
)
async def test_unknown_fields_in_other_shapes(annotation, stored, change, expected):
    app = Version(state_with(annotation))
    app.stored = {"value": stored}
    await app.call(lambda tx: setattr(tx.state, "value", change(tx.state.value)))
    assert app.stored == {"value": expected}


async def test_unknown_fields_move_between_the_state_and_items():
    app = Version(state_with(list[Item]), Item)
    app.stored = {"value": [{"sku": "a", "count": 1, "note": 1}]}

    async def fetch(tx):
        tx.state.value.append(await app.items.get(tx, "key"))

    await app.call(lambda tx: app.items.set(tx, "key", tx.state.value.pop()))
    await app.call(fetch)
    assert app.stored == {"value": [{"sku": "a", "count": 1, "note": 1}]}


async def test_extra_fields_of_the_state_come_back():
    class Open(BaseModel, extra="allow"):
        pass

    app = Version(Open)
    await app.call(lambda tx: setattr(tx.state, "more", 1))
    assert app.session.state.more == 1
    await app.call(lambda tx: delattr(tx.state, "more"))
    assert app.stored == {}


@pytest.mark.skipif(sys.version_info < (3, 11), reason="needs asyncio.TaskGroup")
async def test_app_error_in_a_task_group_keeps_its_code():
    async def refuse():
        raise baton.AppError("sold_out")

    async def in_group(work):
        async with asyncio.TaskGroup() as group:
            group.create_task(work)

    with pytest.raises(baton.ApplicationError) as raised:
        await Version(baton.NoState).call(lambda tx: in_group(in_group(refuse())))
    assert raised.value.app_code == "sold_out"


async def test_forgotten_await_fails_only_its_run():
    app = Version(state_with(bool))
    forgotten = []

    def check(tx):
        forgotten.append(app.items.get(tx, "key"))
        tx.state.value = bool(forgotten[0])

    with pytest.raises(baton.HandlerError, match=r"items.get\(\) was not awaited"):
        await app.call(check)
    forgotten[0].close()
    assert await app.call(lambda tx: asyncio.gather(app.items.get(tx, "key"), app.items.size(tx))) == [None, 0]
    assert app.stored == {}
