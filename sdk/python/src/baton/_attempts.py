"""The I/O for the attempts of an operation (see _cluster).

An attempt with patience stays open beside the later ones, and the first response counts. The idempotency key lets only one
of them take effect.
"""

import asyncio
import concurrent.futures
import contextvars
import threading
import time
from collections.abc import Callable
from typing import Any, TypeVar

import httpx

from ._access import Access
from ._cluster import Operation, Outcome
from ._connections import AsyncConnections, Connections
from ._errors import BatonError
from ._records import Response, SocketRequest

T = TypeVar("T")


def run(connections: Connections, access: Access, operation: Operation[T]) -> T:
    open_attempts: set[concurrent.futures.Future[Any]] = set()

    def send(request: httpx.Request) -> httpx.Response:
        with connections.borrow() as http:
            return http.send(request)

    def race(request: httpx.Request, patience: float) -> Response:
        open_attempts.add(_start_thread(lambda: send(request)))
        ended, _ = concurrent.futures.wait(open_attempts, patience, concurrent.futures.FIRST_COMPLETED)
        for attempt in ended:
            open_attempts.remove(attempt)
            response: Response = attempt.result()
            return response
        connections.replace_pool()
        raise httpx.ReadTimeout("timed out")

    def keep_late(wait: Callable[[], Response]) -> None:
        open_attempts.add(_start_thread(wait))

    try:
        step = next(operation)
        while True:
            if isinstance(step, SocketRequest):
                step = operation.send(connections.exchange(step, keep_late))
                continue
            delay, request, patience = step
            if delay:
                time.sleep(delay)
            try:
                access.authorize(request)
                outcome: Outcome = race(request, patience) if patience else send(request)
            except (BatonError, httpx.RequestError) as error:
                outcome = error
            step = operation.send(outcome)
    except StopIteration as done:
        result: T = done.value
        return result
    finally:
        operation.close()


def _start_thread(work: Callable[[], T]) -> concurrent.futures.Future[T]:
    """Unlike the thread of an executor, this one does not delay the end of the process."""
    future: concurrent.futures.Future[T] = concurrent.futures.Future()

    def complete() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    try:
        threading.Thread(target=contextvars.copy_context().run, args=[complete], daemon=True).start()
    except RuntimeError:  # the interpreter is ending, or has too many threads
        complete()
    return future


async def run_async(connections: AsyncConnections, access: Access, operation: Operation[T]) -> T:
    open_attempts: set[asyncio.Future[Any]] = set()

    async def send(request: httpx.Request) -> httpx.Response:
        async with connections.borrow() as http:
            return await http.send(request)

    async def race(request: httpx.Request, patience: float) -> Response:
        open_attempts.add(asyncio.create_task(send(request)))
        ended, _ = await asyncio.wait(open_attempts, timeout=patience, return_when=asyncio.FIRST_COMPLETED)
        for attempt in ended:
            open_attempts.remove(attempt)
            response: Response = attempt.result()
            return response
        await connections.replace_pool()
        raise httpx.ReadTimeout("timed out")

    try:
        step = next(operation)
        while True:
            if isinstance(step, SocketRequest):
                step = operation.send(await connections.exchange(step, open_attempts.add))
                continue
            delay, request, patience = step
            if delay:
                await asyncio.sleep(delay)
            try:
                await access.authorize_async(request)
                outcome: Outcome = await (race(request, patience) if patience else send(request))
            except (BatonError, httpx.RequestError) as error:
                outcome = error
            step = operation.send(outcome)
    except StopIteration as done:
        result: T = done.value
        return result
    finally:
        operation.close()
        for attempt in open_attempts:
            attempt.cancel()
        if open_attempts:
            await asyncio.gather(*open_attempts, return_exceptions=True)
