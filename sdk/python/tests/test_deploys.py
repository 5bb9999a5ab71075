"""Ordinary types and values are accepted and come back the same through a deploy and its rollback.

BATON_SEED and BATON_ROUNDS choose other cases.
"""

import dataclasses
import os
from collections import Counter

from ordinary import NEW, OLD, SECRET, Case, describe
from places import Version
from pydantic import BaseModel

import baton

FIRST_SEED = 1000 * int(os.environ.get("BATON_SEED", 1))
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("BATON_ROUNDS", 200)) // 4)


def deploy(case, version):
    return Version(case.state(version), case.item(version))


async def write(app, values):
    def store(tx):
        for name, value in values.items():
            setattr(tx.state, name, value)
        app.items.set(tx, "key", values["a"])
        tx.push("state", tx.state)

    await app.call(store)


async def check(app, values, seed, without=()):
    async def read(view):
        return {**dict(view.state), "item": await app.items.get(view, "key")}

    assert describe(await app.query(read), without) == describe({**values, "item": values["a"]}, without), seed


def edit(value, how):
    """Reverses each list, and changes each record: "in place" if it may, in a "copy", or in a "new" one."""
    if isinstance(value, (list, tuple)):
        return type(value)(edit(part, how) for part in reversed(value))
    if isinstance(value, frozenset):
        return frozenset(edit(part, how) for part in value)
    if isinstance(value, dict) and "edits" not in value:
        return {key: edit(part, how) for key, part in value.items()}
    if isinstance(value, dict):
        changes = {"edits": 1, "inner": edit(value["inner"], how)}
        return value.update(changes) or value if how == "in place" else value | changes
    if not hasattr(value, "edits"):
        return value
    changes = {"edits": 1, "inner": edit(value.inner, how)}
    if isinstance(value, BaseModel) and how == "new":
        return type(value).model_construct(**dict(value) | changes)
    if isinstance(value, BaseModel) and (how == "copy" or value.model_config.get("frozen")):
        return value.model_copy(update=changes)
    if how != "in place":
        return dataclasses.replace(value, **changes)
    for name, part in changes.items():
        object.__setattr__(value, name, part) if name == "inner" else setattr(value, name, part)
    return value


async def test_values_survive_a_deploy_and_its_rollback():
    outcomes = Counter()
    for seed in SEEDS:
        case = Case(seed)
        old, new = deploy(case, OLD), deploy(case, NEW)
        await write(old, case.values(OLD))
        await check(old, case.values(OLD), seed)

        await check(new.take_over(old), case.values(OLD), seed, without=["added"])
        await new.call(lambda tx: tx.state)
        expected = case.values(NEW)
        await write(new, expected)
        await check(new, expected, seed)
        assert SECRET not in repr(new.session.pushes), seed

        for how in ["new", "copy", "in place"]:

            async def change(tx):
                for name, value in dict(tx.state).items():
                    setattr(tx.state, name, edit(value, how))
                old.items.set(tx, "key", edit(await old.items.get(tx, "key"), how))

            try:
                await old.take_over(new).call(change)
                expected = {name: edit(value, "in place") for name, value in expected.items()}
                outcomes[how] += 1
            except baton.InvalidRequestError as refusal:
                assert "would lose data of another version" in refusal.message, (seed, how)
            await check(new.take_over(old), expected, seed)
    assert outcomes["in place"] == len(SEEDS) > outcomes["copy"] > outcomes["new"]
