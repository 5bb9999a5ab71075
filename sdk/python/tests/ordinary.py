"""Generates the types that people write, each in two versions of an app, and values of them. A seed fixes both."""

import dataclasses
import enum
import uuid
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from random import Random
from typing import Annotated, Any, Literal, NamedTuple, Optional, Union

import pydantic
from pydantic import BaseModel, ConfigDict, Field, SecretBytes, SecretStr, create_model
from pydantic.alias_generators import to_pascal
from typing_extensions import NotRequired, TypedDict

SECRET = "hunter2"
OLD, NEW = 0, 1


class Kind(NamedTuple):
    #: By version. Each record of the new version has a further field, `added`.
    annotations: tuple[Any, Any]
    make: Callable[[Random, int], Any]


class Color(enum.Enum):
    RED = "red"
    ONE = 1


class Size(str, enum.Enum):
    BIG = "big"
    SMALL = "small"


class Level(enum.IntEnum):
    LOW = 0
    HIGH = 1


def leaf(annotation, *values):
    return Kind((annotation, annotation), lambda random, version: random.choice(values))


INDIA = timezone(timedelta(hours=5, minutes=30))
KEYS = [
    leaf(str, "", "1", "NaN", "2030-01-02", "é😀"),
    leaf(int, 0, 8, -1, 2**70 + 1),
    leaf(date, date(2030, 1, 2), date.min),
    leaf(uuid.UUID, uuid.UUID(int=1), uuid.UUID(int=2**127)),
    leaf(Size, *Size),
]
LEAVES = KEYS + [
    leaf(bool, True, False),
    leaf(float, 0.0, 1.0, 0.1, -1e300),
    leaf(Decimal, Decimal("1.10"), Decimal("-0"), Decimal("1E+30"), Decimal("0.1234567890123456789012")),
    leaf(datetime, datetime(2030, 1, 2, 3, 4, 5, 6), *[datetime(2030, 1, 2, tzinfo=z) for z in (timezone.utc, INDIA)]),
    leaf(time, time(9), time(23, 59, 59, 999999)),
    leaf(timedelta, timedelta(0), timedelta(days=-400, microseconds=1)),
    leaf(bytes, b"", "é".encode()),
    leaf(Color, *Color),
    leaf(Level, *Level),
    leaf(Literal["a", 1], "a", 1),
    leaf(Union[int, str], 1, "1"),
    leaf(Union[bool, int, float], True, 1, 1.0),
    leaf(Any, None, {"a": [1, 1.0, True]}),
    leaf(SecretStr, SecretStr(SECRET), SecretStr("")),
    leaf(SecretBytes, SecretBytes(SECRET.encode())),
]
CONFIGS = {
    "model": {},
    "alias": {},
    "excluded": {},
    "generated aliases": {"alias_generator": to_pascal, "validate_by_name": True},
    "forbid": {"extra": "forbid", "validate_assignment": True},
    "strict": {"strict": True},
    "frozen": {"frozen": True},
}
FLAVOURS = [*CONFIGS, "dataclass", "slots", "pydantic dataclass", "typed dict"]


def declare(flavour, tag, inner, version):
    fields = {"tag": Literal[tag], "edits": int, "inner": inner}
    if flavour == "typed dict":
        return TypedDict("Typed", fields | ({"added": NotRequired[int]} if version == NEW else {}))
    if flavour in CONFIGS:
        options = {"alias": {"alias": "Inner"}, "excluded": {"exclude": True}}.get(flavour, {})
        fields |= {"inner": (inner, Field(**options))} | ({"added": (int, 0)} if version == NEW else {})
        return create_model(f"Model{tag.upper()}", __config__=ConfigDict(**CONFIGS[flavour]), **fields)
    added = [("added", int, 0)] if version == NEW else []
    cls = dataclasses.make_dataclass("Data", [*fields.items(), *added], slots=flavour == "slots")
    return pydantic.dataclasses.dataclass(cls) if flavour == "pydantic dataclass" else cls


def record(inner, flavour, tag="a"):
    classes = tuple(declare(flavour, tag, inner.annotations[version], version) for version in (OLD, NEW))

    def make(random, version):
        fields = {"tag": tag, "edits": 0, "inner": inner.make(random, version), "added": random.randrange(1, 1000)}
        if version == OLD:
            del fields["added"]
        return classes[version].model_construct(**fields) if flavour in CONFIGS else classes[version](**fields)

    return Kind(classes, make)


def container(annotate, build, *kinds):
    def make(random, version):
        return build([[kind.make(random, version) for kind in kinds] for _ in range(random.randrange(1, 4))])

    return Kind(tuple(annotate(*[kind.annotations[version] for kind in kinds]) for version in (OLD, NEW)), make)


def firsts(cls):
    return lambda rows: cls(row[0] for row in rows)


def distinct_records(rows):
    """The old version must not take two members of the set for one."""
    return frozenset({row[0].inner: row[0] for row in rows}.values())


def union(first, second, is_discriminated):
    unions = [Union[first.annotations[version], second.annotations[version]] for version in (OLD, NEW)]
    return Kind(
        tuple(Annotated[one, Field(discriminator="tag")] if is_discriminated else one for one in unions),
        lambda random, version: random.choice([first, second]).make(random, version),
    )


def generate(random, depth=3):
    """Returns a Kind."""
    if depth == 0:
        return random.choice(LEAVES)
    inner = generate(random, random.randrange(depth // 2, depth))
    key = random.choice(KEYS)
    flavour = random.choice(FLAVOURS)
    choices = [
        *[lambda: record(inner, flavour)] * 5,
        lambda: union(record(inner, "model"), record(key, "frozen", "b"), is_discriminated=True),
        lambda: union(record(inner, flavour), record(key, "forbid", "b"), is_discriminated=False),
        lambda: container(lambda a: list[a], firsts(list), inner),
        lambda: container(lambda a: tuple[a, ...], firsts(tuple), inner),
        lambda: container(lambda a: Optional[a], lambda rows: rows[0][0] if len(rows) > 1 else None, inner),
        lambda: container(lambda a, b: dict[a, b], dict, key, inner),
        lambda: container(lambda a: set[a], firsts(set), key),
        lambda: container(lambda a: frozenset[a], distinct_records, record(key, "frozen")),
    ]
    return random.choice(choices)()


class Case:
    """A state with three generated fields. The first one is also the type of items."""

    def __init__(self, seed):
        self._seed = seed
        random = Random(seed)
        self._kinds = {name: generate(random) for name in "abc"}

    def state(self, version):
        fields = {name: (Optional[kind.annotations[version]], None) for name, kind in self._kinds.items()}
        return create_model("State", **fields)

    def item(self, version):
        return self._kinds["a"].annotations[version]

    def values(self, version):
        """Returns new objects, by the name of their field. Those of the two versions differ only in `added`."""
        random = Random(self._seed)
        return {name: kind.make(random, version) for name, kind in self._kinds.items()}


def describe(value, without=()):
    """Returns all that can be observed of a value, except for some fields. Unlike ==, it tells 1 from 1.0 and True."""
    if isinstance(value, BaseModel) or dataclasses.is_dataclass(value):
        names = type(value).model_fields if isinstance(value, BaseModel) else value.__dataclass_fields__
        parts = {name: describe(getattr(value, name), without) for name in names if name not in without}
    elif isinstance(value, dict):
        parts = {repr(key): describe(part, without) for key, part in value.items() if key not in without}
    elif isinstance(value, (list, tuple)):
        parts = [describe(part, without) for part in value]
    elif isinstance(value, (set, frozenset)):
        parts = sorted(repr(describe(part, without)) for part in value)
    elif isinstance(value, (SecretStr, SecretBytes)):
        parts = value.get_secret_value()
    else:
        parts = value.isoformat() if isinstance(value, datetime) else repr(value)
    return type(value).__name__, parts
