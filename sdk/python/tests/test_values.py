"""A value comes back as it was stored, or is refused: examples of each rule."""

import asyncio
import dataclasses
import enum
import functools
import ipaddress
import itertools
import random
import re
import sys
import threading
import time
import uuid
from collections import OrderedDict, defaultdict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import date, datetime
from datetime import time as time_of_day
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, get_origin
from zoneinfo import ZoneInfo

import pydantic
import pytest
from places import PLACES, Refused, Version, pass_through, state_with
from pydantic import (
    AfterValidator,
    BaseModel,
    ConfigDict,
    Field,
    FutureDate,
    FutureDatetime,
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
    words: Annotated[tuple[str, ...], Field(exclude=True)] = ()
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


@dataclass
class Holder:
    hidden: Private = field(compare=False)


@dataclass
class Line:
    sku: str
    count: int = 1


def misspelled():
    line = Line("a")
    line.cuont = 2
    return line


@dataclass(eq=False)
class Usage:
    tokens: int = 0

    def __eq__(self, other):
        return vars(self) == vars(other)


def with_extra():
    usage = Usage()
    usage._cached = 1
    return usage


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
        (Size, "big"),
        (Decimal, 0),
        (deque[int], deque([1])),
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
async def test_less_common_values_are_accepted(annotation, value):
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


@pytest.mark.parametrize(
    "annotation, make",
    [
        (set[int], set),
        (RootModel[set[int]], lambda seats: RootModel[set[int]](set(seats))),
        (dict[int, list[set[int]]], lambda seats: {1: [set(seats)]}),
        (set[Booking], lambda seats: {Booking(frozenset(seats)), Booking(frozenset([4]))}),
        (Annotated[set[int], pydantic.PlainValidator(set)], set),
        (Annotated[set[int], pydantic.PlainSerializer(list)], set),
    ],
    ids=["set", "root", "in containers", "in a set", "plain validator", "serializer"],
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
async def test_unset_fields_stay_with_their_model_or_are_refused(annotation, make, email):
    for place in ["input", "task", "result", "alarm", "message"]:
        back = await pass_through(place, annotation, make([Contact(id=1), Contact(id=2, email=email)]))
        if isinstance(back, Refused):
            assert ".email: a serializer or a validator changes whether the field is set" in back.message, place
        else:
            assert [contact.model_fields_set for contact in by_id(back)] == [{"id"}, {"id", "email"}], place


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
    assert "changes whether the field is set" in (await pass_through("task", moved, twins)).message


async def test_models_that_a_serializer_moves_and_changes_are_not_exchanged():
    tagged = pydantic.PlainSerializer(
        lambda contacts: [{"kind": "contact", **contact.model_dump()} for contact in contacts[::-1]]
    )
    back = await pass_through(
        "task", Annotated[list[Contact], tagged, AfterValidator(by_id)], [Contact(id=1), Contact(id=2, email=None)]
    )
    assert "changes whether the field is set" in back.message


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
        (dict[str, Any], {"a": {1: 2}}, ".a.1: a key or member would not come back"),
        (dict[str, Any], {"a": float("nan")}, ".a: JSON has no NaN"),
        (list[float], [1, float("inf")], ".1: JSON has no NaN"),
        (list[bytes], [b"\xff"], ".0: the bytes are not UTF-8"),
        (list[Any], [object()], ".0: this object has no JSON"),
        (Any, cycle(), "contains itself"),
        (int, 10**5000, ""),
        (Any, [SecretStr(KEY)], ".0: SecretStr would come back as str"),
        (Annotated[int, AfterValidator(lambda n: n + 1)], 1, ": the int would come back changed"),
        (Private, changed_private(), ": a private attribute of Private"),
        (Holder, Holder(changed_private()), ".hidden: a private attribute of Private"),
        (list[Line], [misspelled()], ".0: Line has no field 'cuont'"),
        (list[int], [True], ".0: bool would come back as int"),
        (list[int], [1.0], ".0: float would come back as int"),
        (list[bool], [1], ".0: int would come back as bool"),
        (float, 2**53 + 1, ": int would come back as float"),
        (float, Decimal("0.5"), ": Decimal would come back as float"),
        (dict[str, Any], {"a": Size.BIG}, ".a: Size would come back as str"),
        (Item, Item.model_construct(sku=Size.BIG), ".sku: Size would come back as str"),
        (dict[str, int], {Size.BIG: 1}, ": Size would come back as str"),
        (set[str], {Size.BIG}, ": Size would come back as str"),
        (set[int], frozenset([1]), ": frozenset would come back as set"),
        (dict[str, int], defaultdict(int), ": defaultdict would come back as dict"),
        (datetime, datetime(2030, 10, 27, 2, 30, fold=1), ": the datetime would come back in the first"),
        (Usage, with_extra(), ": the Usage would not equal itself"),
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


@pytest.mark.parametrize("flavour", ["model", "dataclass"])
@pytest.mark.parametrize("bad", ["first", "second", "third"])
async def test_each_field_of_the_state_is_checked(flavour, bad):
    """The JSON of the bad value is new, or the one that is stored. Other fields change beside it, or do not."""
    names = ["first", "second", "third"]
    if flavour == "model":
        app = Version(create_model("State", **dict.fromkeys(names, (Any, None))))
    else:
        app = Version(dataclasses.make_dataclass("State", [(name, Any, None) for name in names]))
    stored = {"first": [1], "second": [2], "third": [3]}

    def assign(values):
        return lambda tx: vars(tx.state).update(values)

    for name in names:
        await app.call(assign({name: stored[name]}))
    for values in [{bad: (4,)}, {bad: tuple(stored[bad])}, dict.fromkeys(names, 5) | {bad: (4,)}]:
        with pytest.raises(baton.InvalidRequestError, match=f"state.{bad}: tuple would come back as list"):
            await app.call(assign(values))
    assert app.stored == vars(app.session.state) == stored


async def test_reply_within_the_app_has_its_json_form_and_no_mask():
    assert "result.key: a reply carries no secret" in (await pass_through("reply", Account, Account(key=KEY))).message
    assert isinstance(await pass_through("reply", int, "one"), Refused)
    assert await pass_through("reply", dict[str, Any], {"a": (date(2030, 1, 2),)}) == {"a": ["2030-01-02"]}


@pydantic.dataclasses.dataclass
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
        with pytest.raises((baton.InvalidRequestError, baton.HandlerError)) as raised:
            await app.call(mistake)
        seen.append(raised.value.message)
    assert KEY not in repr(seen) + caplog.text


async def test_dict_in_place_of_a_model_shows_nothing_hidden():
    class Owner(BaseModel):
        account: Account

    fields = {"name": "ada", "key": KEY, "pin": KEY}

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
        (Owner, Owner.model_construct(account=fields)),
        (Account, Account.model_construct(key=KEY)),
        (Any, Account.model_construct(key=KEY)),
        (Any, Owner.model_construct(account=fields)),
    ]:
        refusal = await reply(annotation, value)
        assert isinstance(refusal, baton.InvalidRequestError) and KEY not in refusal.message, annotation


@pytest.mark.parametrize(
    "declare",
    [lambda fields: TypedDict("Pin", fields), lambda fields: dataclasses.make_dataclass("Pin", fields.items())],
)
@pytest.mark.parametrize("exclusion", [Field(exclude=True), Field(exclude_if=bool)])
def test_exclusion_outside_a_model_is_refused_at_once(declare, exclusion):
    pin = declare({"pin": Annotated[str, exclusion]})
    app = baton.SessionType("s", ttl=3600)

    @app.query
    async def give(view) -> list[pin]:
        pass

    for use in [lambda: Version(state_with(pin)), lambda: baton.List("list", pin), app._definition.describe]:
        with pytest.raises(TypeError, match="Pin.pin is excluded.*make its class a Pydantic model"):
            use()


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
        defaults = {"c": 3} if place == "result" else {}
        assert back.model_dump(exclude_unset=True) == {"kind": "patch", "a": None, "tags": ["new"], **defaults}, place
    assert baton._codec.dump_input(patch, reveals=True) == {"kind": "patch", "a": None, "tags": ["new"]}


async def test_containers_come_back_as_their_annotations_say():
    bounded = Annotated[deque[int], AfterValidator(lambda values: deque(values, maxlen=2))]
    assert (await pass_through("state", bounded, deque([1], maxlen=2))).maxlen == 2
    generous = defaultdict[str, Annotated[int, Field(default_factory=lambda: 100)]]
    assert (await pass_through("state", generous, defaultdict(lambda: 100)))["a"] == 100


def test_private_attribute_that_differs_each_time_is_refused_at_once():
    class Guarded(BaseModel):
        _lock: Any = PrivateAttr(default_factory=threading.Lock)

    with pytest.raises(TypeError, match="state: a private attribute of Guarded"):
        Version(Guarded)


async def test_default_from_an_initializer_has_one_value():
    class Stamped(BaseModel):
        at: int = 0

        def model_post_init(self, context):
            self.at = self.at or random.getrandbits(53)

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
        with pytest.raises(baton.InvalidRequestError, match="the default differs"):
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

    with pytest.raises(baton.InvalidRequestError, match="would get its default"):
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
            lambda: baton.Keys(session).put("key", SecretStr(KEY)),
            lambda: baton.Keys(session).cas("key", 1, (1, 2)),
        ]:
            with pytest.raises(ValueError, match="come back"):
                request()


@pytest.mark.parametrize("options", [{"serialization_alias": "b"}, {"validation_alias": "b"}])
async def test_field_that_is_read_under_another_name_is_refused(options):
    model = create_model("Model", a=(int, Field(0, **options)))
    for place in ["state", "item"]:
        back = await pass_through(place, model, model.model_construct(a=1))
        assert ".a: the int would come back changed" in back.message and "one alias" in back.message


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
async def test_first_call_stores_the_defaults(flavour, stored):
    def choose(tx):
        tx.state.sharing = tx.state.inner.sharing = tx.state.table["a"] = "private"

    old = documents(flavour, "private")
    old.stored = stored
    await old.call(choose)
    new = documents(flavour, "public").take_over(old)
    doc = new.session.state
    assert [doc.sharing, doc.inner.sharing, doc.table["a"], doc.untouched] == ["private"] * 4
    await new.call(lambda tx: delattr(tx.state, "sharing"))
    assert "sharing" not in new.stored


@pytest.mark.parametrize("factory", [uuid.uuid4, Identified, functools.partial(next, itertools.count())])
def test_default_that_differs_is_refused(factory):
    with pytest.raises(TypeError, match="state.id.*: the default differs"):
        Version(create_model("State", id=(Any, Field(default_factory=factory))))


def test_other_defaults_without_one_value_are_refused():
    @dataclass
    class Stamped:
        id: str = ""

        def __post_init__(self):
            self.id = self.id or uuid.uuid4().hex

    shared = []
    for state in [
        Stamped,
        create_model("State", id=(str, None)),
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
        with pytest.raises(baton.InvalidRequestError, match=r"\.id: the default differs"):
            await new.query(read)
    assert await new.call(lambda tx: tx.state.value[0].id) == await new.query(lambda view: view.state.value[0].id)


async def test_default_from_other_fields_stays():
    class State(BaseModel):
        title: str = "a"
        slug: str = Field(default_factory=lambda fields: fields["title"])

    app = Version(State)
    await app.call(lambda tx: setattr(tx.state, "title", "b"))
    assert app.session.state.slug == "a"


class Row(TypedDict):
    sku: str
    count: int


@pytest.mark.parametrize("cls", [Item, Line, Row])
async def test_unknown_fields_follow_their_element(cls):
    tea, jam = {"sku": "tea", "count": 1, "note": "a gift"}, {"sku": "jam", "count": 1, "note": "mine"}
    for change, expected in [
        (lambda items: items.insert(0, cls(sku="tea", count=1)), [{"sku": "tea", "count": 1}, tea, jam]),
        (lambda items: items.reverse(), [jam, tea]),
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
            lambda items: items | {Frozen(sku="e", count=1)},
            [*[{"sku": sku, "count": 1, "note": sku} for sku in "abcd"], {"sku": "e", "count": 1}],
        ),
        (RootModel[list[Item]], [{"sku": "a", "note": 1}], lambda items: items, [{"sku": "a", "note": 1}]),
        (
            list[Cat | Dog],
            [{"kind": "cat", "age": 1}, {"kind": "dog", "age": 2}],
            lambda pets: pets[::-1],
            [{"kind": "dog", "age": 2}, {"kind": "cat", "age": 1}],
        ),
        (
            Item,
            {"sku": "a", "note": 1},
            lambda item: item.model_copy(update={"sku": "b"}, deep=True),
            {"sku": "b", "note": 1},
        ),
        (dict[str, int], {"a": 1, "b": 2}, lambda table: {"a": 1}, {"a": 1}),
    ],
    ids=lambda case: type(case).__name__,
)
async def test_unknown_fields_in_other_shapes(annotation, stored, change, expected):
    app = Version(state_with(annotation))
    app.stored = {"value": stored}
    await app.call(lambda tx: setattr(tx.state, "value", change(tx.state.value)))
    if get_origin(annotation) is set:
        app.stored["value"].sort(key=lambda member: member["sku"])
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


@pytest.mark.parametrize("kind", ["alarm", "task", "result", "message"])
async def test_waiting_value_survives_a_deploy(kind):
    def bill(cents, **more):
        return create_model(
            "Bill", __config__=ConfigDict(extra="forbid"), cents=(int, cents), note=(str | None, None), **more
        )

    new = bill(900, language=(str | None, None))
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
        "alarm": lambda tx: tx.set_alarm(take, new(cents=900), after=1),
        "task": lambda tx: tx.start_task(take, new(cents=900)),
        "result": lambda tx: tx.start_task(give),
        "message": lambda tx: tx.send("s:test", take, new(cents=900)),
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


def test_iterable_is_not_stored():
    with pytest.raises(TypeError, match="State.value is an Iterable"):
        Version(state_with(Iterable[int]))


@pydantic.dataclasses.dataclass(config=ConfigDict(validate_by_name=True))
class ImageUrl:
    """This and the next class have the features of the messages of pydantic-ai."""

    url: str
    _media_type: Annotated[str | None, Field(alias="media_type", default=None, exclude=True)] = field(
        compare=False, default=None
    )

    @pydantic.computed_field
    @property
    def media_type(self) -> str:
        return self._media_type or "image/png"


@dataclass
class Response:
    parts: Sequence[str | ImageUrl]
    id: Annotated[str | None, Field(validation_alias=pydantic.AliasChoices("id", "vendor_id"))] = None
    timestamp: datetime = field(default_factory=datetime.now)

    def __post_init__(self):
        self.otel_metadata = None


async def test_messages_of_a_library_are_stored():
    history = [Response(["Hello", ImageUrl("a"), ImageUrl("b", media_type="image/gif")], id="1")]
    for place in ["state", "item", "input"]:
        back = await pass_through(place, list[Response], history)
        assert back == history and back[0].parts[2].media_type == "image/gif", place
    assert "keep it in the state" in (await pass_through("task", list[Response], history)).message
