"""The names, members and errors of the app protocol; see docs/reference/app-protocol.md."""

import functools
import re
from dataclasses import dataclass
from typing import Any

SUBPROTOCOL = "baton-app.1"
MESSAGE_BYTES_MAX = 8 << 20

#: A decoded message of a node.
Message = dict[str, Any]


@functools.lru_cache(maxsize=1024)
def check_name(noun: str, name: str) -> bytes:
    """Returns the name of a session type, a handler, a topic or an error code as JSON. Raises ValueError if it is invalid."""
    if not re.fullmatch(r"[A-Za-z0-9_.-]{1,64}", name):
        raise ValueError(f"invalid {noun} {name!r}: use 1 to 64 letters, digits and any of _.-")
    return b'"%b"' % name.encode()


class AppError(Exception):
    """Refuses a request with a code that clients can compare, such as "sold_out". Nothing is changed.

    Clients get `application_error` with this code and message. With `permanent`, an alarm or a task is not
    retried. A code has 1 to 64 letters, digits and any of `_.-`.
    """

    def __init__(self, code: str, message: str = "", *, permanent: bool = False) -> None:
        check_name("error code", code)
        super().__init__(code, message)
        self.code, self.message, self.permanent = code, message, permanent

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class PermanentError(Exception):
    """Fails an alarm or a task without a retry. Its code is `handler_error`."""


def error_of(raised: BaseException) -> Message:
    """Converts an exception for the node. The traceback stays in the app."""
    if isinstance(raised, AppError):
        code, message, permanent = raised.code, str(raised.message), raised.permanent
    else:
        code, message, permanent = "handler_error", str(raised) or type(raised).__name__, isinstance(raised, PermanentError)
    error: Message = {"code": code, "message": message[:1000].encode(errors="replace").decode()}
    return {**error, "permanent": True} if permanent else error


@dataclass(frozen=True)
class Member:
    """A user of a session with all its tabs, or one anonymous tab."""

    #: Unique within the session. For most users it equals `identity`.
    id: str
    #: The user's name, or the empty string.
    identity: str


@dataclass(frozen=True)
class Caller(Member):
    """The member that makes a request."""

    #: The id of its tab. It is empty for a request over HTTP that names no tab.
    tab: str


def identity_of(member: str) -> str:
    """The id of a tab begins with ~. The id of a user is the identity, with another ~ in front if it begins with one."""
    return member[1:] if member.startswith("~~") else "" if member.startswith("~") else member


def member_of(id: str) -> Member:
    return Member(id, identity_of(id))
