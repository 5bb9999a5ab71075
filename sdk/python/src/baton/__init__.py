"""A client of Baton's HTTP API.

    with baton.Client() as client:  # reads BATON_NODES and BATON_TOKEN
        count = client.session("cart:7").call("add", {"sku": "tea"}, open=True)
"""

from ._client import AsyncClient, AsyncSession, Client, Session
from ._errors import (
    AccessError,
    ApplicationError,
    BatonError,
    HandlerError,
    InvalidRequestError,
    KeyReusedError,
    RetryableError,
    SessionExistsError,
    UnknownSessionError,
)
from ._operations import MISSING, ListenToken, Revoked, Snapshot
from ._pushes import Gap, Push

__all__ = [
    "MISSING",
    "AccessError",
    "ApplicationError",
    "AsyncClient",
    "AsyncSession",
    "BatonError",
    "Client",
    "Gap",
    "HandlerError",
    "InvalidRequestError",
    "KeyReusedError",
    "ListenToken",
    "Push",
    "RetryableError",
    "Revoked",
    "Session",
    "SessionExistsError",
    "Snapshot",
    "UnknownSessionError",
]
