"""A back end for the agent in examples/agent-ts. It decides who may use a chat; Baton keeps the chat."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated, Any
from uuid import UUID, uuid4

from fastapi import Body, Depends, FastAPI, Header, Request
from fastapi.responses import JSONResponse

import baton

client = baton.AsyncClient()  # reads BATON_NODES and BATON_TOKEN


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    async with client:
        yield


app = FastAPI(lifespan=lifespan)

# Stands in for your login: this example trusts a header.
User = Annotated[str, Header(alias="X-User", pattern="^[a-z0-9]{1,32}$")]


def chat_session(user: User, chat_id: UUID) -> baton.AsyncSession:
    """The session's id contains the user, so a user cannot reach the chats of others."""
    return client.session(f"chat:{user}:{chat_id}")


Chat = Annotated[baton.AsyncSession, Depends(chat_session)]


@app.post("/chats", status_code=201)
async def open_chat(user: User) -> dict[str, UUID]:
    chat_id = uuid4()
    await chat_session(user, chat_id).open(identity=user, ttl=24 * 3600)
    return {"id": chat_id}


@app.get("/chats/{chat_id}")
async def show_chat(chat: Chat) -> dict[str, Any]:
    """Returns the chat, and the URL at which the page's EventSource gets all later pushes."""
    state, last_push = await chat.snapshot("look")
    token = await chat.listen_token()
    return {"chat": state, "pushes_url": f"{token.url}&after={last_push}"}


@app.post("/chats/{chat_id}/messages", status_code=204)
async def send_message(
    chat: Chat,
    text: Annotated[str, Body(embed=True, min_length=1, max_length=10_000)],
    idempotency_key: Annotated[str | None, Header(pattern="^[!-~]{1,255}$")] = None,
) -> None:
    """Starts the answer. A page that sends its own key can repeat the request, even if this process crashes."""
    await chat.call("ask", text, idempotency_key=idempotency_key)


@app.exception_handler(baton.ApplicationError)
async def report_refusal(_: Request, error: baton.ApplicationError) -> JSONResponse:
    return JSONResponse({"code": error.app_code, "message": error.message}, 409)


@app.exception_handler(baton.UnknownSessionError)
@app.exception_handler(baton.KeyReusedError)
@app.exception_handler(baton.RetryableError)
async def report_failure(_: Request, error: baton.BatonError) -> JSONResponse:
    return JSONResponse({"code": error.code}, error.status or 503)
