"""Which failures of a graph another attempt might mend."""

from typing import Any

from langgraph.errors import EmptyInputError, GraphRecursionError, InvalidUpdateError
from langgraph.pregel import Pregel
from langgraph.types import StateSnapshot

from baton import AppError, PermanentError

# As in LangGraph's own RetryPolicy, but without OSError, which includes timeouts.
_FAULTS_OF_CODE = (
    ValueError,
    TypeError,
    ArithmeticError,
    ImportError,
    LookupError,
    NameError,
    SyntaxError,
    RuntimeError,
    ReferenceError,
    AttributeError,
    AssertionError,
    EmptyInputError,
    InvalidUpdateError,
)
_TRANSIENT_STATUSES = (408, 409, 425, 429)


def make_permanent(error: Exception) -> Exception:
    if isinstance(error, PermanentError):
        return error
    if isinstance(error, GraphRecursionError):
        return AppError("recursion_limit", str(error), permanent=True)
    if isinstance(error, AppError):
        return AppError(error.code, error.message, permanent=True)
    return PermanentError(f"{type(error).__name__}: {error}")


def is_permanent(error: BaseException) -> bool:
    """An error without an HTTP status that is none of Python's own counts as transient."""
    if isinstance(error, AppError):
        return error.permanent or error.code == "value_too_large"
    if isinstance(error, PermanentError):
        return True
    if inner := getattr(error, "exceptions", None):
        return any(is_permanent(one) for one in inner if isinstance(one, BaseException))
    if status := _find_status(error):
        return status < 500 and status not in _TRANSIENT_STATUSES
    return isinstance(error, _FAULTS_OF_CODE)


def has_own_retries(graph: Pregel[Any, Any, Any, Any], state: StateSnapshot, error: Exception) -> bool:
    """Returns whether the node that has raised an error has a RetryPolicy, which has then had the last word."""
    subgraphs: dict[str, Any] = dict(graph.get_subgraphs())
    for task in state.tasks:
        if repr(error) not in (task.error, repr(task.error)):
            continue
        if graph.retry_policy or (task.name in graph.nodes and graph.nodes[task.name].retry_policy):
            return True
        if isinstance(task.state, StateSnapshot) and has_own_retries(subgraphs[task.name], task.state, error):
            return True
    return False


def _find_status(error: BaseException) -> int | None:
    """Returns the HTTP status in an error of httpx, requests or a provider's package, or in its cause."""
    for holder in (error, error.__cause__):
        for status in (
            getattr(holder, "status_code", None),
            getattr(getattr(holder, "response", None), "status_code", None),
            getattr(holder, "code", None),
        ):
            if isinstance(status, int) and 400 <= status < 600:
                return status
    return None
