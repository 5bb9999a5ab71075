"""The process `baton test-engine`; see batontest/testengine/DESIGN.md."""

import atexit
import contextlib
import json
import os
import subprocess
import threading
from collections import deque

from .._protocol import Message

_PROTOCOL = 1
_ADVICE = (
    "Put the program `baton` into your PATH, or set BATON_BIN to its path. "
    "It must be of the release that this package is from: `make build` in a clone of Baton writes bin/baton."
)


class EngineError(Exception):
    """The program `baton` is missing, does not match this package, or has ended."""


class Engine:
    """Serves all clusters of this process, and ends with its input. It is safe for several threads.

    It responds within milliseconds and never waits for a handler. So the kit blocks meanwhile, and needs no event loop.
    """

    _shared: "Engine | None" = None
    _starting = threading.Lock()

    @classmethod
    def shared(cls) -> "Engine":
        """Returns the engine of this process. Starts it if there is none, or if it has ended."""
        with cls._starting:
            if not cls._shared or cls._shared._parent != os.getpid() or cls._shared._process.poll() is not None:
                cls._shared = Engine()
            return cls._shared

    def __init__(self) -> None:
        program = os.environ.get("BATON_BIN") or "baton"
        try:
            self._process = subprocess.Popen([program, "test-engine"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        except OSError as error:
            raise EngineError(f"the test kit cannot start {program!r} ({error.strerror}). {_ADVICE}") from None
        assert self._process.stdin and self._process.stdout
        self._orders = self._process.stdin
        self._reports = self._process.stdout
        self._parent = os.getpid()
        self._lock = threading.Lock()
        self._stopped: deque[int] = deque()
        atexit.register(self._close)
        self._check_greeting(program)

    def exchange(self, cluster: int, order: bytes) -> Message:
        """Sends an order, given as JSON, and returns its report."""
        with self._lock:
            with contextlib.suppress(BrokenPipeError):
                while self._stopped:
                    self._orders.write(b'{"cluster":%d,"stop":true}\n' % self._stopped.popleft())
                self._orders.write(order + b"\n")
                self._orders.flush()
            while line := self._reports.readline():
                report: Message = json.loads(line)
                if report["cluster"] == cluster:  # else it is for a test that was interrupted
                    return report
        raise EngineError(f"the test kit has lost its engine, which has ended with {self._process.wait()}")

    def stop(self, cluster: int) -> None:
        """Frees a cluster with the next order. It takes no lock, so the garbage collector may call it."""
        self._stopped.append(cluster)

    def _check_greeting(self, program: str) -> None:
        try:
            protocol = json.loads(self._reports.readline())["protocol"]
        except (ValueError, LookupError, TypeError):
            protocol = None
        if protocol == _PROTOCOL:
            return
        self._close()
        fault = "which has no test engine"
        if protocol:
            fault = f"whose test engine has the protocol {protocol}, not {_PROTOCOL}"
        raise EngineError(f"the test kit cannot use {program!r}, {fault}. {_ADVICE}")

    def _close(self) -> None:
        if self._parent != os.getpid():
            return
        self._process.kill()
        with contextlib.suppress(BrokenPipeError):
            self._orders.close()
        self._reports.close()
        self._process.wait()
