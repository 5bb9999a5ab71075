"""Checks all watched logins together, in a thread that runs while there are any."""

import asyncio
import inspect
import logging
import os
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Any

from baton import BatonError
from baton._logins import CHECKED_LOGINS_MAX

from ._settings import load_options

# The seconds between two checks. That leaves three of five seconds for a check.
_CHECK_INTERVAL = 2

_log = logging.getLogger("baton")


@dataclass(eq=False)
class _Watch:
    cookie: str
    user: str
    on_end: Callable[[], object]


class _Watcher:
    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        """Forgets all watches, as a forked process must: it has neither the thread nor the sockets."""
        self._lock = threading.Lock()
        self._watches: set[_Watch] = set()
        self._is_running = False

    def add(self, watch: _Watch) -> None:
        with self._lock:
            self._watches.add(watch)
            if not self._is_running:
                self._is_running = True
                threading.Thread(target=self._run, name="baton-watch", daemon=True).start()

    def remove(self, watch: _Watch) -> bool:
        """Reports whether the watch was there."""
        with self._lock:
            was_there = watch in self._watches
            self._watches.discard(watch)
        return was_there

    def _run(self) -> None:
        due = time.monotonic() + _CHECK_INTERVAL
        while True:
            time.sleep(max(due - time.monotonic(), 0))
            due = time.monotonic() + _CHECK_INTERVAL
            with self._lock:
                watches = list(self._watches)
                self._is_running = bool(watches)
            if not watches:
                return
            checks = [
                threading.Thread(target=self._check, args=[watches[i : i + CHECKED_LOGINS_MAX]], daemon=True)
                for i in range(0, len(watches), CHECKED_LOGINS_MAX)
            ]
            for check in checks:
                check.start()
            for check in checks:
                check.join()

    def _check(self, group: Sequence[_Watch]) -> None:
        try:
            ended = load_options().logins.check([(watch.cookie, watch.user) for watch in group])
        except BatonError as error:
            # An outage is no end. But without a valid API token, no logout would ever be noticed.
            ended = range(len(group)) if error.status in (401, 403) else ()
        for index in ended:
            try:
                if self.remove(group[index]):
                    group[index].on_end()
            except Exception:  # it must not keep the other sockets open
                _log.exception("the callback of a watched login has failed")


_watcher = _Watcher()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_watcher.reset)


def add_watch(cookie: str, user: str, on_end: Callable[[], Any]) -> Callable[[], None]:
    """Returns the function that removes the watch."""
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        if inspect.iscoroutinefunction(on_end):
            raise
        loop = None

    def end() -> None:
        if not inspect.isawaitable(result := on_end()):
            return
        if loop:
            asyncio.run_coroutine_threadsafe(_await_callback(result), loop)
        else:
            asyncio.run(_await_callback(result))

    watch = _Watch(cookie, user, end)
    _watcher.add(watch)

    def stop() -> None:
        _watcher.remove(watch)

    return stop


async def _await_callback(result: Awaitable[object]) -> None:
    try:
        await result
    except Exception:
        _log.exception("the callback of a watched login has failed")
