"""A session type with collections and tasks, and one scenario that the test kit and real nodes must both pass."""

from datetime import date
from typing import Any

import pytest
from pydantic import BaseModel, Field

import baton


class Book(BaseModel, strict=True):
    title: str = Field(alias="Title")
    due: date | None = None


class Library(BaseModel):
    serial: int = 0
    shelves: int = Field(default=0, ge=0)
    report: Any = None


library = baton.SessionType("library", ttl=3600, state=Library)
books = baton.List("books", Book)
files = baton.Map("files", bytes)


@library.call
async def add(tx, book: Book) -> int:
    return books.append(tx, book)


@library.call
async def edit(tx):
    books.set(tx, 2, Book(Title="B"))
    books.trim(tx, 1)
    return [await books.get(tx, 2), await books.get(tx, 1), await books.size(tx), await books.last(tx)]


@library.call
async def regret(tx):
    books.clear(tx)
    raise baton.AppError("regret", f"{await books.size(tx)} left")


@library.call
async def set_missing(tx):
    books.set(tx, 99, Book(Title="x"))
    await books.size(tx)


@library.call
async def store(tx, sizes: dict[str, int | None]):
    for key, size in sizes.items():
        files.delete(tx, key) if size is None else files.set(tx, key, b"\xff" * size)


@library.query
async def sizes(view, selection: dict[str, Any]):
    page = await files.read(view, **selection)
    return [[[key, len(value)] for key, value in page.items.items()], page.more]


@library.query
async def numbers(view, selection: dict[str, Any]):
    return list((await books.read(view, **selection)).items)


@library.query
async def write(view):
    books.clear(view)


@library.call
async def next_serial(tx, digits: str = "0") -> int:
    tx.state.serial += int(digits) + 1
    return tx.state.serial


@library.call
async def remove_shelf(tx):
    tx.state.shelves -= 1


@library.call
async def begin_review(tx):
    tx.start_task(review)


@library.task
async def review(t) -> list[Any]:
    await t.emit("x" * 200_000)
    number = await t.call(add, Book(Title="by the task"))
    with pytest.raises(baton.AppError) as refusal:
        await t.call(regret)
    outputs = [len(output.value) for output in (await t.output(review)).items.values()]
    return [(await t.state()).serial, (await books.get(t, number)).title, refusal.value.code, outputs]


@library.done(review)
async def reviewed(tx, outcome):
    tx.state.report = outcome.result or outcome.error.message
    tx.push("reviewed", tx.state.report)


async def check_library(call, await_report):
    async def refusal(name, input=None):
        with pytest.raises(baton.BatonError) as raised:
            await call(name, input)
        return getattr(raised.value, "app_code", raised.value.code), raised.value.message

    assert [
        await call("add", book) for book in [{"Title": "a"}, {"Title": "b"}, Book(Title="c", due=date(2030, 1, 2))]
    ] == [1, 2, 3]
    assert await refusal("add", {"Title": 1}) == ("bad_payload", "input.Title: Input should be a valid string")
    assert await call("edit") == [{"Title": "B", "due": None}, None, 2, 3]
    assert await refusal("regret") == ("regret", "0 left")
    assert (await refusal("set_missing"))[0] == "bad_key"
    assert (await refusal("write"))[0] == "bad_payload"
    assert await refusal("remove_shelf") == (
        "bad_payload",
        "state.shelves: Input should be greater than or equal to 0",
    )
    assert [
        await call("numbers", s)
        for s in [{}, {"after": 2}, {"limit": 1, "reverse": True}, {"before": 3}, {"before": 0}]
    ] == [[2, 3], [3], [3], [2], []]

    await call("store", {"b": 400_000, "a/😀": 200_000, "a/\uffff": 0, "a/c": 1})
    await call("store", {"a/c": None, "missing": None})
    assert await call("sizes", {}) == [[["a/\uffff", 0], ["a/😀", 200_000]], True]
    assert await call("sizes", {"prefix": "a/", "after": "a/\uffff"}) == [[["a/😀", 200_000]], False]

    assert [await call("next_serial", str(2**64)), await call("next_serial")] == [2**64 + 1, 2**64 + 2]
    await call("begin_review")
    assert await await_report() == [2**64 + 2, "by the task", "regret", [200_000]]
