"""Which failures of a graph another attempt might mend."""

import httpx
from langgraph import errors

from baton import AppError, PermanentError, RetryableError

RetryOn = tuple[type[Exception], ...]

# OSError includes ConnectionError and TimeoutError. Only LangGraph 1.2 has timeouts for nodes.
_TRANSIENT_ERRORS = (OSError, httpx.TransportError, RetryableError, getattr(errors, "NodeTimeoutError", TimeoutError))
_TRANSIENT_STATUSES = (408, 409, 425, 429)


def check_retry_on(retry_on: object) -> None:
    if not isinstance(retry_on, tuple) or not all(isinstance(t, type) and issubclass(t, Exception) for t in retry_on):
        raise TypeError("retry_on must be a tuple of exception classes, such as (OperationalError,)")


def make_permanent(error: Exception) -> Exception:
    if isinstance(error, PermanentError):
        return error
    if isinstance(error, errors.GraphRecursionError):
        return AppError("recursion_limit", str(error), permanent=True)
    if isinstance(error, AppError):
        return AppError(error.code, error.message, permanent=True)
    return PermanentError(f"{type(error).__name__}: {error}")


def is_transient(error: BaseException, retry_on: RetryOn) -> bool:
    """An unknown error is final: it may be a fault of the program, or say that a budget is spent."""
    if isinstance(error, AppError):
        return not error.permanent
    if isinstance(error, (PermanentError, errors.GraphRecursionError)):
        return False
    if isinstance(error, retry_on):
        return True
    if inner := getattr(error, "exceptions", None):
        return all(is_transient(one, retry_on) for one in inner if isinstance(one, BaseException))
    # The packages of providers wrap the errors of their HTTP client.
    causes = _list_causes(error)
    if status := next(filter(None, map(_find_status, causes)), None):
        return status >= 500 or status in _TRANSIENT_STATUSES
    return any(isinstance(cause, _TRANSIENT_ERRORS + retry_on) for cause in causes)


def _list_causes(error: BaseException) -> list[BaseException]:
    """Returns an error, the error from which it was raised, and so on."""
    causes = [error]
    while (cause := causes[-1].__cause__) and cause not in causes:
        causes.append(cause)
    return causes


def _find_status(error: BaseException) -> int | None:
    """Returns the HTTP status in an error of httpx, requests or a provider's package."""
    for status in (
        getattr(error, "status_code", None),
        getattr(getattr(error, "response", None), "status_code", None),
        getattr(error, "code", None),
    ):
        if isinstance(status, int) and 400 <= status < 600:
            return status
    return None
