"""The commits of one saver."""

import asyncio
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from . import _store as store
from ._blobs import Loader, Version, Writer
from ._store import Claim


class Commits:
    """Commits batches in order, and knows what the saver relies on. LangGraph makes shallow copies of a saver, which share it."""

    def __init__(self, loader: Loader) -> None:
        self.lock = asyncio.Lock()
        #: The id of the latest checkpoint, by thread and namespace.
        self.latest: dict[tuple[str, str], str] = {}
        #: The last value that was read or written, by thread, namespace and channel.
        self.values: dict[tuple[str, str, str], Version] = {}
        #: The name of a turn that begins with the next commit, by thread.
        self.new_turns: dict[str, str] = {}
        self._loader = loader
        self._token = "run." + secrets.token_hex(8)
        #: The token that each thread had when it was read or written last.
        self._writers: dict[str, str] = {}
        self._failure: BaseException | None = None

    async def observe(self, thread: str) -> None:
        """Is called before a thread is read. Later writes fail if another saver writes after this call."""
        writer = await store.find_writer(self._loader.source, thread)
        if self._writers.get(thread, writer) != writer:
            self.forget(thread)
        self._writers[thread] = writer

    def forget(self, thread: str) -> None:
        """Is called when parts of a thread may have been deleted."""
        self.latest = {key: id for key, id in self.latest.items() if key[0] != thread}
        self.values = {key: version for key, version in self.values.items() if key[0] != thread}
        self._writers.pop(thread, None)
        self._loader.strings.clear()

    @asynccontextmanager
    async def writing(self, thread: str, *, claims: bool = True) -> AsyncIterator[Writer]:
        """Commits what the block adds. Unless it `claims` the thread, a graph that runs on the thread goes on.

        After a failure it commits nothing, because LangGraph goes on as if the values were saved.
        """
        async with self.lock:
            if self._failure:
                raise self._failure
            try:
                writer = Writer(self._loader, thread)
                yield writer
                for batch in [*writer.earlier, writer.batch]:
                    if claims:
                        batch.claim = await self._claim(thread, is_last=batch is writer.batch)
                    await store.write(self._loader.source, batch)
                self._loader.strings |= writer.strings
            except BaseException as failure:
                self._failure = (
                    failure if isinstance(failure, Exception) else ConnectionError("an earlier write was cancelled")
                )
                raise

    async def _claim(self, thread: str, *, is_last: bool) -> Claim:
        expected = self._writers.get(thread)
        if is_last and thread in self.new_turns:
            turn = self.new_turns.pop(thread)
        else:
            turn = store.turn_of(await store.find_writer(self._loader.source, thread) if expected is None else expected)
        token = self._writers[thread] = f"{self._token}/{turn}"
        return Claim(thread=thread, token=token, expected=expected)
