"""Measures how long the runs of each user keep the event loop busy. The nodes count that time towards the user's rate."""

import asyncio
import threading
import time
from collections.abc import Callable, Coroutine, Generator
from typing import Any

#: A sum of at least REPORT_SECONDS is reported at once, and a smaller one after DELAY_SECONDS.
REPORT_SECONDS = 0.005
DELAY_SECONDS = 0.1


class Usage:
    """Sums up the time of the runs of one connection by account, and reports it to the node."""

    def __init__(self, send: Callable[[bytes], None]) -> None:
        self._send = send
        self._unreported: dict[int, float] = {}
        self._timer: asyncio.TimerHandle | None = None
        loop = asyncio.get_running_loop()
        if loop.get_task_factory() is None:  # the app's own factory stays
            loop.set_task_factory(_create_task)

    def start(self, account: int, run: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Starts a task for `run`. Its steps count for an account, and so do those of its child tasks until it ends."""

        def add(seconds: float) -> None:
            if (
                not task.done()
            ):  # a task that a handler has left behind, such as the loop of a library, may serve other users
                self._add(account, seconds)

        task = asyncio.Task(_Measured(run, add))
        return task

    def _add(self, account: int, seconds: float) -> None:
        self._unreported[account] = self._unreported.get(account, 0) + seconds
        if self._unreported[account] >= REPORT_SECONDS:
            self._report(account)
        elif self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(DELAY_SECONDS, self._report_all)

    def _report(self, account: int) -> None:
        self._send(b'{"type":"usage","account":%d,"us":%d}' % (account, round(self._unreported.pop(account) * 1e6)))

    def _report_all(self) -> None:
        self._timer = None
        for account in list(self._unreported):
            self._report(account)


#: Has the `add` of the _Measured whose step runs in this thread, if any.
_current = threading.local()


def _create_task(loop: asyncio.AbstractEventLoop, coroutine: Any, **options: Any) -> asyncio.Task[Any]:
    """A task factory. A task that a measured step creates is measured too."""
    add = getattr(_current, "add", None)
    return asyncio.Task(_Measured(coroutine, add) if add else coroutine, loop=loop, **options)


class _Measured(Coroutine[Any, Any, Any]):
    """Passes the seconds of each step of a coroutine to `add`. Waits count for nobody."""

    def __init__(self, run: Coroutine[Any, Any, Any], add: Callable[[float], None]) -> None:
        self._run = run
        self._add = add

    def send(self, value: Any) -> Any:
        return self._step(self._run.send, value)

    def throw(self, *error: Any) -> Any:
        return self._step(self._run.throw, *error)

    def close(self) -> None:
        self._run.close()

    def __await__(self) -> Generator[Any, None, None]:
        raise TypeError("only a task runs this coroutine")

    def __getattr__(self, name: str) -> Any:
        return getattr(self._run, name)  # anyio and debuggers inspect the coroutine of a task

    def _step(self, resume: Callable[..., Any], *arguments: Any) -> Any:
        if getattr(_current, "add", None):  # an eager task begins within the step of its parent
            return resume(*arguments)
        _current.add = self._add
        began = time.perf_counter()
        try:
            return resume(*arguments)
        finally:
            _current.add = None
            self._add(time.perf_counter() - began)
