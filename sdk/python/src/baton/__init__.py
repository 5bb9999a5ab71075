"""Handlers for Baton's sessions (see SessionType and serve), and a client of its HTTP API.

with baton.BackEnd() as client:  # reads BATON_NODES and BATON_TOKEN
    count = client.session("cart:7").call("add", {"sku": "tea"}, open=True)
"""

import importlib
from typing import TYPE_CHECKING

from ._client import (
    AsyncBackEnd,
    AsyncBackEndSession,
    AsyncClient,
    AsyncKeys,
    AsyncLogins,
    AsyncSession,
    BackEnd,
    BackEndSession,
    Client,
    Keys,
    Logins,
    Session,
)
from ._errors import (
    AccessError,
    ApplicationError,
    BatonError,
    ConditionFailedError,
    HandlerError,
    InvalidRequestError,
    KeyReusedError,
    RetryableError,
    SessionExistsError,
    UnknownSessionError,
)
from ._logins import (
    ImportedLogin,
    LoadedLogin,
    LoginOutcome,
    MatchedLogin,
    Matches,
    SavedLogin,
    UsersLogin,
    rotated_cookie,
)
from ._operations import MISSING, Contents, ListedSession, ListenToken, Revoked, Snapshot
from ._pushes import Gap, Push
from ._tickets import narrow

if TYPE_CHECKING:
    from ._app import App, serve
    from ._collections import List, Map
    from ._context import (
        AccessRequest,
        Applicant,
        Fence,
        NewSession,
        Output,
        Page,
        Reader,
        Task,
        TaskProgress,
        Tx,
        View,
    )
    from ._handlers import Error, Failure, Outcome
    from ._protocol import AppError, Caller, Member, PermanentError
    from ._session_type import NoState, Permission, SessionType, StreamType
    from ._streams import Stream, StreamEnd, TaskStream
    from ._workflow import Step, StepOutcome
else:
    # The names for handlers are imported at their first use, so that a client or a store for logins loads none of their code.
    _NAMES_BY_MODULE = {
        "_app": "App serve",
        "_collections": "List Map",
        "_context": "AccessRequest Applicant Fence NewSession Output Page Reader Task TaskProgress Tx View",
        "_handlers": "Error Failure Outcome",
        "_protocol": "AppError Caller Member PermanentError",
        "_session_type": "NoState Permission SessionType StreamType",
        "_streams": "Stream StreamEnd TaskStream",
        "_workflow": "Step StepOutcome",
    }

    def __getattr__(name):
        for module, names in _NAMES_BY_MODULE.items():
            if name in names.split():
                globals()[name] = getattr(importlib.import_module(f".{module}", __name__), name)
                return globals()[name]
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__():
        return __all__


__all__ = [
    "AccessRequest",
    "AccessError",
    "App",
    "AppError",
    "Applicant",
    "ApplicationError",
    "AsyncBackEnd",
    "AsyncBackEndSession",
    "AsyncClient",
    "AsyncKeys",
    "AsyncLogins",
    "AsyncSession",
    "BackEnd",
    "BackEndSession",
    "BatonError",
    "Caller",
    "Client",
    "ConditionFailedError",
    "Contents",
    "Error",
    "Failure",
    "Fence",
    "Gap",
    "HandlerError",
    "InvalidRequestError",
    "KeyReusedError",
    "Keys",
    "List",
    "ListedSession",
    "ListenToken",
    "ImportedLogin",
    "LoadedLogin",
    "LoginOutcome",
    "Logins",
    "MatchedLogin",
    "Matches",
    "MISSING",
    "Map",
    "Member",
    "NewSession",
    "NoState",
    "Outcome",
    "Output",
    "Page",
    "PermanentError",
    "Permission",
    "Push",
    "Reader",
    "RetryableError",
    "Revoked",
    "SavedLogin",
    "Session",
    "SessionExistsError",
    "SessionType",
    "Snapshot",
    "Step",
    "StepOutcome",
    "Stream",
    "StreamEnd",
    "StreamType",
    "Task",
    "TaskProgress",
    "TaskStream",
    "Tx",
    "UnknownSessionError",
    "UsersLogin",
    "View",
    "narrow",
    "rotated_cookie",
    "serve",
]
