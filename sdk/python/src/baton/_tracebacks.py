"""Logs the exceptions of handlers, tasks and steps."""

import logging
import traceback

from ._protocol import AppError, Message, error_of, leaves, quotes_input

log = logging.getLogger("baton")


def log_failure(work: Message, raised: BaseException) -> None:
    """Logs the traceback of an unexpected exception. `work` is the message run or task."""
    if all(isinstance(leaf, AppError) for leaf in leaves(raised)):
        return
    subject = work.get("kind", "task"), work.get("name"), work["session"]
    if quotes_input(raised):
        stacks = [
            "".join(traceback.format_tb(leaf.__traceback__)) + error_of(leaf)["message"] for leaf in leaves(raised)
        ]
        log.error("%s %s of %r has failed\n%s", *subject, "\n".join(stacks))
    else:
        log.error("%s %s of %r has failed", *subject, exc_info=raised)
