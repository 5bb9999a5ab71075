"""Lets a client's requests wait for its streams that have begun, so that those get the pushes of the requests."""

import asyncio
import concurrent.futures
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from ._errors import RetryableError

Start = concurrent.futures.Future[None]


class Starts:
    """Holds the streams of a client that have no position yet. Threads and tasks may share it."""

    def __init__(self) -> None:
        # The value is a process and a session. A child of a fork has none of its parent's streams.
        self._pending: dict[Start, tuple[int, str]] = {}

    @contextmanager
    def add(self, id: str, has_position: bool) -> Iterator[Callable[[], None]]:
        """Adds a stream of a session until the block ends, or until it calls the function that it gets."""
        start = Start()

        def started() -> None:
            if self._pending.pop(start, None):
                start.set_result(None)

        if not has_position:
            self._pending[start] = (os.getpid(), id)
        try:
            yield started
        finally:
            started()

    def wait(self, id: str, timeout: float) -> None:
        if (starts := self._of(id)) and concurrent.futures.wait(starts, timeout).not_done:
            raise _late()

    async def wait_async(self, id: str, timeout: float) -> None:
        await asyncio.sleep(0)  # lets a task that was just created begin its stream
        if (starts := self._of(id)) and (
            await asyncio.wait([asyncio.wrap_future(start) for start in starts], timeout=timeout)
        )[1]:
            raise _late()

    def _of(self, id: str) -> list[Start]:
        return [start for start, owner in self._pending.copy().items() if owner == (os.getpid(), id)]


def _late() -> RetryableError:
    return RetryableError(
        "deadline_exceeded",
        "the request was not sent, because a stream of the session's pushes has not connected in time",
    )
