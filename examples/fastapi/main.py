"""Orders with handlers and routes in one process. An order survives this process, and so do its timeout and its payment."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4

from fastapi import Depends, FastAPI, Header, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, PositiveInt

import baton


class Item(BaseModel):
    sku: str
    cents: PositiveInt


class Order(BaseModel):
    items: list[Item] = []
    status: Literal["open", "paying", "paid"] = "open"


order = baton.SessionType("order", ttl=24 * 3600, state=Order)


def check_open(state: Order) -> None:
    if state.status != "open":
        raise baton.AppError("not_open", f"the order is {state.status}")


@order.call
async def add(tx: baton.Tx[Order], item: Item) -> int:
    check_open(tx.state)
    tx.state.items.append(item)
    tx.set_alarm(abandon, after=3600)
    return len(tx.state.items)


@order.alarm
async def abandon(tx: baton.Tx[Order]) -> None:
    if tx.state.status == "open":
        tx.destroy()


@order.call
async def pay(tx: baton.Tx[Order]) -> None:
    check_open(tx.state)
    tx.state.status = "paying"
    tx.start_task(charge, sum(item.cents for item in tx.state.items))


@order.task
async def charge(t: baton.Task[Order], cents: int) -> None:
    """Is retried until the bank answers. If it declines, raise baton.AppError("declined")."""
    await t.emit(f"charging {cents} cents")
    await asyncio.sleep(1)  # stands in for your bank, to which you pass t.idempotency_key


@order.done(charge)
async def charged(tx: baton.Tx[Order], outcome: baton.Outcome[None]) -> None:
    if not outcome.error:
        tx.state.status = "paid"
    elif outcome.error.code == "declined":  # after any other error, the card may have been charged
        tx.state.status = "open"
    tx.push("status", tx.state.status)


@order.query
async def show(view: baton.View[Order]) -> Order:
    return view.state


client = baton.AsyncBackEnd()  # reads BATON_NODES and BATON_TOKEN


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    async with client, baton.serve(order):  # reads BATON_NODES and BATON_APP_TOKEN
        yield


app = FastAPI(lifespan=lifespan)

# Stands in for your login: this example trusts a header.
User = Annotated[str, Header(alias="X-User", pattern="^[a-z0-9]{1,32}$")]


def order_session(user: User, order_id: UUID) -> baton.AsyncBackEndSession:
    """The session's id contains the user, so a user cannot reach the orders of others."""
    return client.session(f"order:{user}:{order_id}")


Session = Annotated[baton.AsyncBackEndSession, Depends(order_session)]


@app.post("/orders", status_code=201)
async def open_order(user: User) -> dict[str, UUID]:
    order_id = uuid4()
    await client.create(id=order_session(user, order_id).id, identity=user)
    return {"id": order_id}


@app.get("/orders/{order_id}")
async def show_order(session: Session) -> dict[str, Any]:
    """Returns the order, and the URL at which the page's EventSource gets all later pushes."""
    state, last_push = await session.snapshot("show")
    token = await session.listen_token()
    return {"order": state, "pushes_url": f"{token.url}&after={last_push}"}


@app.post("/orders/{order_id}/items")
async def add_item(
    session: Session, item: Item, idempotency_key: Annotated[str | None, Header(pattern="^[!-~]{1,255}$")] = None
) -> Any:
    """A page that sends its own key can repeat the request, even if this process crashes."""
    return await session.call("add", item, idempotency_key=idempotency_key)


@app.post("/orders/{order_id}/payment", status_code=202)
async def pay_order(session: Session) -> None:
    await session.call("pay")


@app.exception_handler(baton.ApplicationError)
async def report_refusal(_: Request, error: baton.ApplicationError) -> JSONResponse:
    return JSONResponse({"code": error.app_code, "message": error.message}, 409)


@app.exception_handler(baton.UnknownSessionError)
@app.exception_handler(baton.KeyReusedError)
@app.exception_handler(baton.RetryableError)
async def report_failure(_: Request, error: baton.BatonError) -> JSONResponse:
    return JSONResponse({"code": error.code}, error.status or 503)
