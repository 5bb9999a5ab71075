"""Values of any size, which share their bytes with earlier versions.

LangGraph saves the whole list of messages in each step. So a large value is a chain of pieces, and a version that
only adds bytes at the end only adds pieces. A piece never changes, and names the piece before it. So two branches
of a thread share their common pieces, and nothing else. The first bytes of a value are kept apart, because they
hold the length of a list.
"""

import base64
import secrets
from contextlib import aclosing
from typing import NamedTuple

from baton import Reader

from ._store import Batch, Blob, digest, pieces, scan, write

_INLINE_BYTES_MAX = 1024
_HEAD_BYTES = 8
_PIECE_BYTES = 256 << 10
# Leaves room in the input of a call for the other changes of the last batch.
_BATCH_BYTES_MAX = 512 << 10


class Version(NamedTuple):
    """A blob with its bytes."""

    blob: Blob
    data: bytes


async def load(source: Reader, blob: Blob) -> Version:
    parts: list[bytes] = []
    if blob.last:
        chain, _, name = blob.last.rpartition("/")
        found: dict[str, bytes] = {}
        async with aclosing(scan(source, pieces, chain + "/")) as items:
            async for key, piece in items:
                found[key.rpartition("/")[2]] = piece
                if key >= blob.last:
                    break
        while name:
            previous, _, data = found[name].partition(b" ")
            parts.append(data)
            name = previous.decode()
    return Version(blob, b"".join([base64.b64decode(blob.head), *reversed(parts)]))


class Writer:
    """Collects one batch of a thread. Pieces that do not fit are written before it; nothing refers to them until it commits."""

    def __init__(self, source: Reader, thread: str) -> None:
        self.batch = Batch()
        self._source, self._thread = source, digest(thread)
        self._bytes = 0

    async def add(self, serialized: tuple[str, bytes], earlier: Version | None = None) -> Version:
        type, data = serialized
        if len(data) <= _INLINE_BYTES_MAX and self._bytes < _BATCH_BYTES_MAX:
            self._bytes += 2 * len(data)
            return Version(Blob(type=type, head=_base64(data)), data)
        if earlier and earlier.blob.last and data.startswith(memoryview(earlier.data)[_HEAD_BYTES:], _HEAD_BYTES):
            (chain, _, name), start = earlier.blob.last.rpartition("/"), len(earlier.data)
        else:
            chain, name, start = f"{self._thread}/{secrets.token_hex(8)}", "", _HEAD_BYTES
        for offset in range(start, len(data), _PIECE_BYTES):
            part = data[offset : offset + _PIECE_BYTES]
            piece, name = b"%b %b" % (name.encode(), part), f"{offset + len(part):08x}.{secrets.token_hex(8)}"
            await self._add_piece(f"{chain}/{name}", _base64(piece))
        return Version(Blob(type=type, head=_base64(data[:_HEAD_BYTES]), last=f"{chain}/{name}" if name else None), data)

    async def _add_piece(self, key: str, text: str) -> None:
        if self._bytes + len(text) > _BATCH_BYTES_MAX and self.batch.pieces:
            await write(self._source, Batch(pieces=self.batch.pieces))
            self._bytes -= sum(map(len, self.batch.pieces.values()))
            self.batch.pieces = {}
        self.batch.pieces[key] = text
        self._bytes += len(text)


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
