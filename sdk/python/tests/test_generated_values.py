"""Odd types and values come back equal or are refused. test_deploys.py has the ordinary ones, which are never refused.

BATON_SEED and BATON_ROUNDS choose other cases.
"""

import asyncio
import dataclasses
import enum
import http
import json
import logging
import os
import re
import uuid
from collections import deque
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Annotated, Any, Generic, Literal, NamedTuple, TypeVar, Union
from zoneinfo import ZoneInfo

import pytest
from hypothesis import HealthCheck, Phase, event, given, seed, settings
from hypothesis import strategies as st
from places import PLACES, Refused, Version, pass_through, state_with
from pydantic import (
    AfterValidator,
    BaseModel,
    ConfigDict,
    Field,
    PlainSerializer,
    PrivateAttr,
    RootModel,
    SecretStr,
    TypeAdapter,
    computed_field,
    create_model,
)
from pydantic_core import to_json
from typing_extensions import TypedDict


T = TypeVar("T")
SECRET = "hunter2"


def generated(test):
    rounds = int(os.environ.get("BATON_ROUNDS", 200)) // 2
    test = settings(
        max_examples=rounds,
        deadline=None,
        database=None,
        phases=[Phase.generate, Phase.shrink],
        suppress_health_check=list(HealthCheck),
    )(given(st.data())(test))
    return seed(int(os.environ.get("BATON_SEED", 1)))(test)


@pytest.fixture(autouse=True, scope="module")
def without_tracebacks():
    logging.getLogger("baton").disabled = True
    yield
    logging.getLogger("baton").disabled = False


class Kind(NamedTuple):
    annotation: Any
    values: st.SearchStrategy


class Color(enum.Enum):
    RED = "red"
    ONE = 1


class Pet(BaseModel):
    name: str = ""


class Dog(Pet):
    tricks: int = 0


class Cached(BaseModel):
    n: int = 0
    _seen: int = PrivateAttr(0)

    @computed_field
    def double(self) -> int:
        return 2 * self.n

    def seen(self, n):
        self._seen = n
        return self


class Box(BaseModel, Generic[T]):
    content: T


class Tree(BaseModel):
    children: list["Tree"] = []


small = st.integers(0, 3)
texts = st.sampled_from(["", "1", "red", "NaN", "2030-01-02", "é😀", "\ud800"]) | st.text(max_size=3)
zones = st.sampled_from([None, timezone.utc, timezone(timedelta(hours=5, minutes=30)), ZoneInfo("Europe/Oslo")])
moments = st.datetimes(datetime(1800, 1, 1), datetime(2100, 1, 1), timezones=zones)
anything = st.recursive(
    st.one_of(
        st.none(),
        st.booleans(),
        st.integers(),
        st.floats(),
        texts,
        st.binary(max_size=2),
        st.dates(),
        st.builds(Pet),
        st.just(SecretStr(SECRET)),
    ),
    lambda inner: st.one_of(
        st.lists(inner, max_size=2), st.tuples(inner), st.sets(small), st.dictionaries(texts | small, inner, max_size=2)
    ),
    max_leaves=3,
)

KEYS = [
    Kind(str, texts),
    Kind(int, st.integers()),
    Kind(bool, st.booleans()),
    Kind(date, st.dates()),
    Kind(uuid.UUID, st.uuids()),
    Kind(Color, st.sampled_from(Color)),
    Kind(Union[int, str], small | texts),
    Kind(tuple[int, int], st.tuples(small, small)),
]
LEAVES = KEYS + [
    Kind(int, st.sampled_from([2**53 + 1, -(2**70)])),
    Kind(float, st.floats() | st.integers()),
    Kind(float, small),
    Kind(Any, st.sampled_from(http.HTTPStatus)),
    Kind(Decimal, st.decimals(allow_nan=False)),
    Kind(bytes, st.binary(max_size=3)),
    Kind(datetime, moments),
    Kind(time, st.times()),
    Kind(timedelta, st.timedeltas()),
    Kind(Literal["a", 1], st.sampled_from(["a", 1])),
    Kind(SecretStr, st.sampled_from([SecretStr(SECRET), SecretStr("")])),
    Kind(Annotated[int, AfterValidator(lambda n: 2 * n)], small),
    Kind(Annotated[str, AfterValidator(str.lower)], st.sampled_from(["a", "A"])),
    Kind(Annotated[float, PlainSerializer(round)], st.sampled_from([1.0, 1.5])),
    Kind(Pet, st.builds(Pet) | st.builds(Dog, tricks=small)),
    Kind(Cached, st.builds(Cached.seen, st.builds(Cached, n=small), small)),
    Kind(
        Tree,
        st.recursive(
            st.builds(Tree), lambda inner: st.builds(Tree, children=st.lists(inner, max_size=2)), max_leaves=3
        ),
    ),
    Kind(Any, anything),
    Kind(object, anything),
    Kind(dict, st.dictionaries(texts | small, anything, max_size=2)),
]
OPTIONS = [
    {},
    {},
    {},
    {"alias": "Other"},
    {"serialization_alias": "Out"},
    {"validation_alias": "In"},
    {"exclude": True},
]
CONFIGS = [
    {},
    {"strict": True},
    {"frozen": True},
    {"extra": "allow"},
    {"extra": "forbid"},
    {"ser_json_bytes": "base64", "val_json_bytes": "base64"},
]


def model(first, second, options, config):
    cls = create_model(
        "Model", __config__=ConfigDict(**config), a=(first.annotation, Field(**options)), b=(second.annotation, ...)
    )
    extras = st.dictionaries(st.just("extra"), anything) if config.get("extra") == "allow" else st.just({})
    return Kind(
        cls, st.builds(lambda a, b, extra: cls.model_construct(a=a, b=b, **extra), first.values, second.values, extras)
    )


def record(first, second, flavour):
    fields = [("a", first.annotation), ("b", second.annotation)]
    cls = {
        "dataclass": lambda: dataclasses.make_dataclass("Data", fields),
        "slots": lambda: dataclasses.make_dataclass("Data", fields, slots=True, frozen=True),
        "typed": lambda: TypedDict("Typed", dict(fields)),
        "named": lambda: NamedTuple("Named", fields),
    }[flavour]()
    return Kind(cls, st.builds(lambda a, b: cls(a=a, b=b), first.values, second.values))


def container(kind, flavour):
    annotation, values = kind
    lists = st.lists(values, max_size=2)
    return {
        "list": lambda: Kind(list[annotation], lists),
        "tuple": lambda: Kind(tuple[annotation, ...], lists.map(tuple)),
        "deque": lambda: Kind(deque[annotation], lists.map(deque)),
        "optional": lambda: Kind(Union[annotation, None], st.none() | values),
        "root": lambda: Kind(RootModel[annotation], values.map(RootModel[annotation].model_construct)),
        "generic": lambda: Kind(
            Box[annotation], values.map(lambda value: Box[annotation].model_construct(content=value))
        ),
    }[flavour]()


keys = st.sampled_from(KEYS)
kinds = st.recursive(
    st.sampled_from(LEAVES),
    lambda inner: st.one_of(
        st.builds(model, inner, inner, st.sampled_from(OPTIONS), st.sampled_from(CONFIGS)),
        st.builds(record, inner, inner, st.sampled_from(["dataclass", "slots", "typed", "named"])),
        st.builds(container, inner, st.sampled_from(["list", "tuple", "deque", "optional", "root", "generic"])),
        st.builds(lambda a, b: Kind(Union[a.annotation, b.annotation], a.values | b.values), inner, inner),
        st.builds(
            lambda key, kind: Kind(
                dict[key.annotation, kind.annotation], st.dictionaries(key.values, kind.values, max_size=2)
            ),
            keys,
            inner,
        ),
        st.builds(lambda key: Kind(set[key.annotation], st.sets(key.values, max_size=3)), keys),
    ),
    max_leaves=4,
)


def written_by_pydantic(annotation, value):
    """Returns the JSON that Pydantic alone writes, if the value comes back equal from it."""
    adapter = TypeAdapter(annotation)
    try:
        plain = adapter.dump_python(value, mode="json", by_alias=True, round_trip=True, warnings=False)
        json.dumps(plain, allow_nan=False)
        return [plain] if adapter.validate_json(to_json(plain)) == value else []
    except (ValueError, TypeError):
        return []


@generated
def test_value_comes_back_or_is_refused(data):
    annotation, values = data.draw(kinds)
    value = data.draw(values)
    for place in ["state", "item", data.draw(st.sampled_from(PLACES[2:-1]))]:
        former = written_by_pydantic(Union[annotation, None] if place == "state" else annotation, value)
        back = asyncio.run(pass_through(place, annotation, value))
        event(f"{place}: {'refused' if isinstance(back, Refused) else 'came back'}")
        if isinstance(back, Refused):
            assert SECRET not in back.message
            # == overlooks a change of the class, and of the hour in a repeated one.
            is_expected = bool(re.search(r"would come back (as|in the first)|is excluded", back.message))
            # A node passes no call to an app whose input has an integer that JavaScript would round.
            is_expected |= place in ("input", "message") and "would round the integer" in back.message
            assert not former or is_expected, f"Pydantic alone takes this in the {place}"
        else:
            assert back == value, place
            if place == "state":
                check_readable(annotation, value, former)


def check_readable(annotation, value, former):
    for plain in former:
        app = Version(state_with(annotation))
        app.stored = {"value": plain}
        assert asyncio.run(app.call(lambda tx: tx.state.value)) == value


@generated
def test_callers_get_no_secret(data):
    annotation, values = data.draw(kinds)
    value = data.draw(values)
    model = create_model("Hidden", value=(annotation, ...), pin=(str, Field(exclude=True)))
    app = Version(state_with(Any))

    @app.type.query
    async def typed(view) -> model:
        return model.model_construct(value=value, pin=SECRET)

    @app.type.query
    async def untyped(view):
        return [model.model_construct(value=value, pin=SECRET)]

    async def observe():
        requests = (
            app.session.call("typed"),
            app.session.call("untyped"),
            app.call(lambda tx: tx.push("t", {"a": model.model_construct(value=value, pin=SECRET)})),
        )
        return [*[await asyncio.gather(request, return_exceptions=True) for request in requests], app.session.pushes]

    assert SECRET not in repr(asyncio.run(observe()))
