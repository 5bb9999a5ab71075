"""The handlers of operations.go. app.ts has the same."""

import asyncio

import baton
from pydantic import BaseModel


class Item(BaseModel):
    sku: str
    name: str = "n" * 50
    cents: int = 350


class Cart(BaseModel):
    visits: int = 0
    items: list[Item] = []


py = baton.SessionType("py", ttl=3600, state=Cart)
stock = baton.Map("stock", Item)
Tx = baton.Tx[Cart]


@py.call
async def fill(tx: Tx, count: int) -> None:
    tx.state.items = [Item(sku=f"sku-{i}") for i in range(count)]


@py.call
async def visit(tx: Tx, count: int) -> None:
    tx.state.visits += 1


@py.query
async def visits(view: baton.View[Cart], count: int) -> int:
    return view.state.visits


@py.call
async def edit(tx: Tx, count: int) -> None:
    tx.state.items[0].cents += 1


@py.call
async def put(tx: Tx, count: int) -> None:
    for i in range(count):
        tx.state.visits += 1
        stock.set(tx, f"key-{i}", Item(sku=f"sku-{i}", cents=tx.state.visits))


@py.query
async def get(view: baton.View[Cart], count: int) -> int:
    return len(await asyncio.gather(*(stock.get(view, f"key-{i}") for i in range(count))))


@py.call
async def push(tx: Tx, count: int) -> None:
    for i in range(count):
        tx.push("item", Item(sku=f"sku-{i}"))


@py.alarm
async def ring(tx: Tx) -> None:
    pass


@py.call
async def alarm(tx: Tx, count: int) -> None:
    for i in range(count):
        tx.set_alarm(ring, key=str(i), after=600)


@py.call
async def tell(tx: Tx, count: int) -> int:
    for i in range(count):
        tx.send(tx.session, visit, i)
    return tx.state.visits + count


@py.call
async def tag(tx: Tx, count: int) -> None:
    tx.state.visits += 1
    tx.set_listing(tags=[f"tag-{i}" for i in range(count)], order=tx.state.visits)


@py.task
async def steps(task: baton.Task[Cart], count: int) -> None:
    for i in range(count):
        await task.step(f"step-{i}", lambda _: None)


@py.done(steps)
async def count_visit(tx: Tx, outcome: baton.Outcome[None]) -> None:
    tx.state.visits += 1


@py.call
async def work(tx: Tx, count: int) -> int:
    tx.start_task(steps, count)
    return tx.state.visits + 1


baton.serve(py).run()
