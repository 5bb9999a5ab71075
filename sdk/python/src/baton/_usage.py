"""Measures how long the runs of each user keep the event loop busy. The nodes count that time towards the user's rate."""

import asyncio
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

    def measure(self, account: int, run: Coroutine[Any, Any, None]) -> Coroutine[Any, Any, None]:
        """Returns a coroutine that does what `run` does, and counts its steps for an account. Waits count for nobody."""
        return _Measured(run, lambda seconds: self._add(account, seconds))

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


class _Measured(Coroutine[Any, Any, None]):
    """Passes the seconds of each step of a coroutine to `add`."""

    def __init__(self, run: Coroutine[Any, Any, None], add: Callable[[float], None]) -> None:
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

    def _step(self, resume: Callable[..., Any], *arguments: Any) -> Any:
        began = time.perf_counter()
        try:
            return resume(*arguments)
        finally:
            self._add(time.perf_counter() - began)
