"""The names, members and errors of the app protocol; see sdk/PROTOCOL.md."""

import functools
import re
from dataclasses import dataclass
from typing import Any

from pydantic import ValidationError

from ._errors import BatonError, InvalidValueError, Refusal
from ._problems import describe_invalid

SUBPROTOCOL = "baton-app.1"
MESSAGE_BYTES_MAX = 8 << 20
#: A node's reply may have all outcomes of a task's steps.
NODE_MESSAGE_BYTES_MAX = 18 << 20
_VALUE_BYTES_MAX = 1008 << 10
_CAUSES_MAX = 8
#: The kinds of runs whose caller gets their error, and which are not retried.
REQUEST_KINDS = ("call", "query", "stream_open", "stream_message", "stream_end")

#: A decoded message of a node.
Message = dict[str, Any]


@functools.lru_cache(maxsize=1024)
def check_name(noun: str, name: str) -> bytes:
    """Returns the name of a session type, a handler, a topic or an error code as JSON. Raises ValueError if it is invalid."""
    if not isinstance(name, str) or not re.fullmatch(r"[A-Za-z0-9_.-]{1,64}", name):
        raise InvalidValueError(f"invalid {noun} {name!r}: use 1 to 64 letters, digits and any of _.-")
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


class RefusedError(AppError):
    """An AppError that a node or the SDK has made. Unlike the application's own, it never ends a workflow."""


class PermanentError(Exception):
    """Fails an alarm or a task without a retry. Its code is `handler_error`."""


def check_size(subject: str, text: bytes) -> bytes:
    """Returns the JSON of a value that a task sends, or raises the error with which the node would refuse it."""
    if len(text) > _VALUE_BYTES_MAX:
        raise RefusedError("value_too_large", f"{subject} has at most {_VALUE_BYTES_MAX} bytes, not {len(text)}")
    return text


def leaves(raised: BaseException) -> list[BaseException]:
    """Returns the exceptions within an exception group, or else the exception itself."""
    if not any(
        cls.__name__ == "BaseExceptionGroup" for cls in type(raised).__mro__
    ):  # Python 3.10 has it only as a package
        return [raised]
    return [leaf for inner in getattr(raised, "exceptions") for leaf in leaves(inner)]


def quotes_input(raised: BaseException) -> bool:
    """Returns whether a traceback would show a ValidationError. Its text quotes the input, which may hold a secret."""
    waiting = [raised]
    seen = set()
    while waiting:
        error = waiting.pop()
        if isinstance(error, ValidationError):
            return True
        if id(error) not in seen:
            seen.add(id(error))
            earlier = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
            waiting += [*leaves(error), earlier] if earlier else leaves(error)
    return False


def _list_causes(raised: BaseException) -> list[BaseException]:
    """Returns an exception, those in its group, and what they were raised `from`.

    An exception that was only being handled does not count, because the handler may have failed for another reason.
    """
    waiting = [raised]
    seen: dict[int, BaseException] = {}
    while waiting:
        error = waiting.pop()
        if id(error) not in seen:
            seen[id(error)] = error
            waiting += [*leaves(error), error.__cause__] if error.__cause__ else leaves(error)
    return list(seen.values())


def error_of(raised: BaseException, *, is_request: bool = False) -> Message:
    """Converts an exception for the node. The traceback stays in the app. In a group, the first AppError counts.

    A request, such as a call or a query, fails with the code of a Refusal, because its caller may be a task, and gets
    no causes. Other handlers fail with handler_error, so that the node tries them again, maybe in another app.
    """
    inner = leaves(raised)
    errors = _list_causes(raised)
    # The code of a BatonError may come from a proxy, and be any JSON.
    codes = sorted({str(error.code) for error in errors if isinstance(error, (RefusedError, BatonError, Refusal))})
    raised = next((leaf for kind in (AppError, PermanentError) for leaf in inner if isinstance(leaf, kind)), inner[0])
    refusal = next((error for error in errors if is_request and isinstance(error, Refusal)), None)
    code = "handler_error" if refusal is None else Refusal.code
    permanent = isinstance(raised, PermanentError)
    if isinstance(raised, AppError):
        code = raised.code
        message = str(raised.message)
        permanent = raised.permanent
    elif refusal is not None:  # users get this text, so it must not be that of an error which only wraps the refusal
        message = str(refusal)
    elif isinstance(raised, ValidationError):
        message = describe_invalid(raised, raised.title)
    else:
        message = str(raised) or type(raised).__name__
    error: Message = {"code": code, "message": message[:1000].encode(errors="replace").decode()}
    if codes:
        error["causes"] = codes[:_CAUSES_MAX]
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
