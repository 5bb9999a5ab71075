"""Notices the signals that stop a process, beside the server that handles them."""

import asyncio
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from types import FrameType


@contextmanager
def observe_stop_signals(callback: Callable[[], object]) -> Iterator[None]:
    """Runs the callback in the current event loop at each SIGTERM and SIGINT. The present handlers still get the signals.

    A signal with its default action is left alone, because it ends the process. Only the main thread can observe signals.
    """
    loop = asyncio.get_running_loop()

    def notify() -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(callback)

    with ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():
            stack.enter_context(_chain(signal.SIGTERM, notify))
            stack.enter_context(_chain(signal.SIGINT, notify))
        yield


@contextmanager
def _chain(number: signal.Signals, notify: Callable[[], None]) -> Iterator[None]:
    former = signal.getsignal(number)
    if not callable(former) or former is signal.default_int_handler:
        yield
        return

    def handle(number: int, frame: FrameType | None) -> None:
        notify()
        former(number, frame)

    signal.signal(number, handle)
    try:
        yield
    finally:
        if signal.getsignal(number) is handle:  # otherwise the program has set another handler meanwhile
            signal.signal(number, former)
