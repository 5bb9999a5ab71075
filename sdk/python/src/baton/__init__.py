"""Handlers for Baton's sessions (see SessionType and serve), and a client of its HTTP API.

with baton.BackEnd() as client:  # reads BATON_NODES and BATON_TOKEN
    count = client.session("cart:7").call("add", {"sku": "tea"}, open=True)

Values. A value comes back equal and in its own class, or its write raises a ValueError that names the field and a
remedy. A call then fails with `bad_payload`, and a task is not retried.

- `Any` takes only dicts, lists and scalars. Tell the members of a union apart by a `Literal` field.
- A private attribute must keep its default. A datetime keeps its instant, but not its ZoneInfo.
- Secrets and fields with `exclude=True` are kept in the state, in items and in the input of a call. They are refused
  in a task, a step, a wait, an alarm and a message. In a reply, a push or an output, they become asterisks or are left
  out. If your own serializer returns a standard dataclass, annotate its result, or callers see its excluded fields.

Unknown fields. A field is unknown if another version of your app has added it, or if you have removed it from its
class. Unknown fields stay with their object when you change it in place, move it, or use `model_copy`. With
`extra="allow"` nothing is checked, and your code must keep `model_extra`. Otherwise a handler that would lose them
fails:

- Removing such an object after a read, or replacing it by a new one, fails the call with `bad_payload`. To drop an
  item's unknown fields, `delete` it unread before you `set` it, which also saves a round trip. To remove a field of
  the state, drop it in `migrate`.
- Passing such an object as an input, a task's result or a checkpoint raises a ValueError.
- A message, an alarm or a task's result with unknown fields becomes failed work, unless its handler stores the object.
  A task with such an input fails, and is retried. So give a new field of an input a default, and leave it unset until
  the former apps are gone. Unset fields are not sent, and get the receiver's defaults. Only a `Literal` tag and a
  computed default, such as `uuid4`, are always sent.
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
