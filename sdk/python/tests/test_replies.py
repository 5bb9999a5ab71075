"""Callers get the JSON of a value, and no excluded field."""

import functools
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date
from typing import Annotated, Any

import pydantic
import pytest
from places import Version, pass_through
from pydantic import (
    BaseModel,
    Field,
    SecretBytes,
    SecretStr,
    SerializeAsAny,
    computed_field,
    create_model,
    field_serializer,
)

import baton

KEY = "key-123"


@dataclass
class Unresolved:
    pool: "Missing" = None  # noqa: F821
    pin: "Annotated[str, Field(exclude=True)]" = KEY


@pydantic.dataclasses.dataclass
class Member:
    name: str = "ada"
    pin: Annotated[str, Field(exclude=True)] = KEY


@dataclass
class User:
    name: str = "ada"
    pin: Annotated[str, Field(exclude=True)] = KEY


@dataclass
class Connected:
    pool: Version | None = None
    pin: Annotated[str, Field(exclude=True)] = KEY


class Base(BaseModel):
    token: str = ""


class Sub(Base):
    token: str = Field(KEY, exclude=True)


class Holder(BaseModel):
    base: Base
    count: int = Field(serialization_alias="n")


def serialized(function):
    class Serialized(BaseModel):
        users: list[User] = [User()]

        @field_serializer("users")
        def write(self, users):
            return function(users)

    return Serialized()


def computed(function, kind=property, annotation=Any):
    def first(self) -> annotation:
        return function()

    class Computed(BaseModel):
        result = computed_field(kind(first))

    return Computed()


async def send(annotation, make, is_push=False):
    """Returns what a caller gets, or the error."""
    app = Version(baton.NoState)

    @app.type.call
    async def give(tx) -> annotation:
        return tx.push("topic", make()) if is_push else make()

    try:
        reply = await app.session.call("give")
    except (baton.InvalidRequestError, TypeError) as refusal:  # the second refuses the annotation
        return refusal
    return app.session.pushes[0].value if is_push else reply


@pytest.mark.parametrize(
    "make",
    [
        lambda: reversed([User()]),
        lambda: {"a": filter(None, [User()])},
        lambda: [(user for user in [User()])],
        Connected,
        Unresolved,
        Member,
        lambda: computed(lambda: [Member()]),
        lambda: create_model("Box", content=(Any, ...))(content=iter([User()])),
        lambda: Holder(base=Sub(), count=1),
        lambda: serialized(list),
        lambda: serialized(reversed),
        lambda: serialized(lambda users: {"first": users[0]}),
        lambda: serialized(lambda users: [Connected(), 1]),
        lambda: serialized(lambda users: {"a": iter([Connected()])}),
        lambda: computed(User),
        lambda: computed(User, functools.cached_property),
        lambda: computed(lambda: (User() for _ in "a")),
        lambda: computed(Sub, annotation=Base),
    ],
)
async def test_excluded_field_reaches_no_caller(make):
    assert KEY not in repr([await send(Any, make), await send(Any, make, is_push=True)])
    value = make()
    if isinstance(value, BaseModel):
        assert KEY not in repr(await send(type(value), lambda: value))


@pytest.mark.parametrize(
    "annotation, make, expected",
    [
        (Any, lambda: reversed([Member()]), [{"name": "ada"}]),
        (list[dict], lambda: reversed([{"a": 1}]), [{"a": 1}]),
        (Any, lambda: computed(Member, annotation=Member), {"result": {"name": "ada"}}),
        (dict[str, str], User, None),
        (Sequence[int], lambda: (1, 2), [1, 2]),
        (str | date, lambda: date(2030, 1, 2), "2030-01-02"),
        (SerializeAsAny[Base], lambda: create_model("More", __base__=Sub, more=(int, 1))(), {"more": 1}),
        (
            sloppy := create_model("Sloppy", note=(str, None), day=(date, "2030-01-02")),
            sloppy,
            {"note": None, "day": "2030-01-02"},
        ),
    ],
)
async def test_reply_has_its_json_form(annotation, make, expected):
    reply = await send(annotation, make)
    assert reply == expected if expected else KEY not in repr(reply)


async def test_hidden_bytes_follow_the_config():
    class Keys(BaseModel, ser_json_bytes="base64", val_json_bytes="base64"):
        key: SecretBytes
        salt: bytes = Field(exclude=True)

    keys = Keys(key=b"\xff", salt=b"abcd")
    assert await pass_through("state", Keys, keys) == keys


def test_default_of_another_type_is_refused_at_once():
    with pytest.raises(TypeError, match="state.base: dict would come back as Base"):
        Version(create_model("State", base=(Base, {"token": "a"})))
    with pytest.raises(TypeError, match="state.key: .* SecretStr"):
        Version(create_model("State", key=(SecretStr, "")))
