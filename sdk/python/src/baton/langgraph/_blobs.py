"""Values of any size, which share their bytes with earlier versions.

LangGraph saves the whole list of messages in each step. So a large value is a chain of pieces, and a version that
only adds bytes at the end only adds pieces. A piece never changes, and names the piece before it. The first bytes of
a value are kept apart, because they hold the length of a list. A chain is read by one scan, so it must not branch: a
fork begins a chain of its own.

LangGraph also saves one image or document many times: as a node's result, in the list, and in the input of each tool.
So the long strings of a very large value are cut out, and stored once for the thread under their hashes.

The prebuilt agents pass all messages to each call of a tool, in a Send. So runs of messages are cut out of Sends in the
same way. Their content decides where runs end, so each copy of a conversation has the same runs, even as it grows.
"""

import base64
import hashlib
import itertools
import re
import secrets
import zlib
from collections.abc import Iterator
from contextlib import aclosing
from typing import Any, NamedTuple

from langgraph.checkpoint.serde.base import SerializerProtocol

from baton import AppError, Reader

from ._store import Batch, Blob, digest, pieces, scan

_INLINE_BYTES_MAX = 1024
_HEAD_BYTES = 8
_PIECE_BYTES = 256 << 10
# Leaves room in the input of a call for the other changes of the last batch.
_BATCH_BYTES_MAX = 512 << 10
# A handler reads at most 16,384 items.
_CHAIN_PIECES_MAX = 2000
# Twice what a handler may read, so that no handler reads a piece again.
_CACHE_BYTES_MAX = 32 << 20
# Long strings are cut only out of values of at least this size.
_CUT_BYTES_MIN = 1 << 20
# Begins the type of a value whose long strings were cut out.
_CUT = "cut:"
# The header of a string or of bytes from 64 KiB to 256 MiB in MessagePack. A false match does no harm.
_LONG_STRING = re.compile(rb"[\xc6\xdb](?=[\x00-\x0f]...)(?!\x00\x00)", re.DOTALL)
# Is near the beginning of each serialized message.
_MESSAGE = re.compile(rb"langchain_core\.messages\.")
# A run of messages has about this size, or more in a value that would otherwise have more than about _RUNS_MAX runs.
_RUN_BYTES = 8 << 10
_RUNS_MAX = 1024
# The reference to a run has about 50 bytes.
_RUN_BYTES_MIN = 256

#: The start and the end of a part of some bytes.
_Span = tuple[int, int]


class Version(NamedTuple):
    """A blob with its bytes."""

    blob: Blob
    #: Without the strings.
    data: bytes
    #: The number of pieces in its chain.
    length: int = 0
    #: It is known to end its chain.
    is_tip: bool = False


def size_of(versions: list[Version]) -> int:
    """Returns the bytes that a handler reads for some values."""
    strings = {hash: length for version in versions for _, hash, length in version.blob.strings}
    return sum(len(version.data) for version in versions) + sum(strings.values())


def string_prefix(thread: str, hash: str) -> str:
    return f"{digest(thread)}/string/{hash}/"


def split_piece(piece: bytes) -> tuple[str, bytes]:
    """Returns the name of the piece before it, and its data."""
    previous, _, data = piece.partition(b" ")
    return previous.decode(), data


class Loader:
    """Reads values, and remembers their pieces."""

    def __init__(self, source: Reader) -> None:
        self.source = source
        #: The prefixes of the strings that are known to be stored.
        self.strings: set[str] = set()
        self._pieces: dict[str, bytes] = {}
        self._bytes = 0

    async def load(self, blob: Blob) -> Version:
        self._bound_cache()
        known = self._pieces
        chain, _, name = (blob.last or "").rpartition("/")
        parts: list[bytes] = []
        while name:
            key = f"{chain}/{name}"
            if key not in known:
                await self._read(known, chain + "/", key)
            name, data = split_piece(known[key])
            parts.append(data)
        return Version(blob, b"".join([base64.b64decode(blob.head), *reversed(parts)]), len(parts))

    async def decode(self, serde: SerializerProtocol, thread: str, value: Blob | Version) -> Any:
        blob, data, *_ = value if isinstance(value, Version) else await self.load(value)
        self._bound_cache()
        known = self._pieces
        parts = []
        start = 0
        for offset, hash, length in blob.strings:
            prefix = string_prefix(thread, hash)
            keys = _string_keys(prefix, length)
            if not all(key in known for key in keys):
                await self._read(known, prefix, keys[-1])
                self.strings.add(prefix)
            parts += [data[start:offset], *(known[key] for key in keys)]
            start = offset
        return serde.loads_typed((blob.type.removeprefix(_CUT), b"".join([*parts, data[start:]])))

    def _bound_cache(self) -> None:
        if self._bytes > _CACHE_BYTES_MAX:
            self._pieces = {}
            self._bytes = 0

    async def _read(self, known: dict[str, bytes], prefix: str, last: str) -> None:
        async with aclosing(scan(self.source, pieces, prefix)) as items:
            async for key, piece in items:
                known[key] = piece
                self._bytes += len(piece)
                if key == last:
                    return
        raise AppError("thread_pruned", "the checkpoint was deleted while it was being read")


class Writer:
    """Collects the changes of one commit. Pieces that do not fit are in `earlier`; nothing refers to them until it commits."""

    def __init__(self, loader: Loader, thread: str) -> None:
        self.batch = Batch()
        self.earlier: list[Batch] = []
        #: The prefixes of the strings that it adds.
        self.strings: set[str] = set()
        self._loader = loader
        self._thread = thread
        self._bytes = 0

    async def add(
        self, serialized: tuple[str, bytes], earlier: Version | None = None, *, has_sends: bool = False
    ) -> Version:
        type, data = serialized
        blob = Blob(type=type, head="")
        spans = list(_find_strings(data)) if len(data) >= _CUT_BYTES_MIN else []
        if has_sends and len(data) >= _RUN_BYTES:
            spans = sorted([*spans, *_find_runs(data, spans)])
        if spans:
            data = self._cut_strings(blob, data, spans)
        if len(data) <= _INLINE_BYTES_MAX and self._bytes < _BATCH_BYTES_MAX:
            self._bytes += 2 * len(data)
            blob.head = _base64(data)
            return Version(blob, data)
        blob.head = _base64(data[:_HEAD_BYTES])
        if not (earlier and await self._can_extend(earlier, data)):
            earlier = Version(blob, data[:_HEAD_BYTES])
        chain, _, name = (earlier.blob.last or f"{digest(self._thread)}/{secrets.token_hex(8)}/").rpartition("/")
        offsets = range(len(earlier.data), len(data), _PIECE_BYTES)
        for offset in offsets:
            part = data[offset : offset + _PIECE_BYTES]
            piece = b"%b %b" % (name.encode(), part)
            name = f"{offset + len(part):08x}.{secrets.token_hex(8)}"
            self._add_piece(f"{chain}/{name}", piece)
        blob.last = f"{chain}/{name}" if name else None
        return Version(blob, data, earlier.length + len(offsets), is_tip=True)

    async def _can_extend(self, earlier: Version, data: bytes) -> bool:
        last = earlier.blob.last
        if (
            not last
            or earlier.length >= _CHAIN_PIECES_MAX
            or not data.startswith(memoryview(earlier.data)[_HEAD_BYTES:], _HEAD_BYTES)
        ):
            return False
        return (
            earlier.is_tip
            or not (
                await pieces.read(self._loader.source, prefix=last.rpartition("/")[0] + "/", after=last, limit=1)
            ).items
        )

    def _cut_strings(self, blob: Blob, data: bytes, spans: list[_Span]) -> bytes:
        """Stores some parts of a value as strings, notes them in its blob, and returns the rest."""
        rest = bytearray()
        position = 0
        for start, end in spans:
            rest += data[position:start]
            position = end
            string = data[start:end]
            hash = hashlib.sha256(string).hexdigest()[:32]
            blob.strings.append((len(rest), hash, len(string)))
            prefix = string_prefix(self._thread, hash)
            if prefix not in self._loader.strings and prefix not in self.strings:
                self.strings.add(prefix)
                for index, key in enumerate(_string_keys(prefix, len(string))):
                    self._add_piece(key, string[index * _PIECE_BYTES : (index + 1) * _PIECE_BYTES])
        blob.type = _CUT + blob.type
        return bytes(rest) + data[position:]

    def _add_piece(self, key: str, piece: bytes) -> None:
        text = _base64(piece)
        if self._bytes + len(text) > _BATCH_BYTES_MAX and self.batch.pieces:
            self.earlier.append(Batch(pieces=self.batch.pieces))
            self._bytes -= sum(map(len, self.batch.pieces.values()))
            self.batch.pieces = {}
        self.batch.pieces[key] = text
        self._bytes += len(text)


def _find_strings(data: bytes) -> Iterator[_Span]:
    position = 0
    while header := _LONG_STRING.search(data, position):
        start = header.end() + 4
        end = start + int.from_bytes(data[header.end() : start], "big")
        if end <= len(data):
            yield start, end
        position = end if end <= len(data) else header.end()


def _find_runs(data: bytes, strings: list[_Span]) -> Iterator[_Span]:
    """Yields runs of messages between the long strings of a value. Short runs stay in the value."""
    size = max(_RUN_BYTES, 1 << (len(data) // _RUNS_MAX).bit_length())
    edges = [0, *itertools.chain(*strings), len(data)]
    for gap_start, gap_end in zip(edges[::2], edges[1::2]):
        starts = [match.start() for match in _MESSAGE.finditer(data, gap_start, gap_end)]
        cuts = starts[:1]
        for start, end in itertools.pairwise(starts):
            # A message is a run of its own with a chance that grows with its length.
            if zlib.crc32(data[start:end]) % size < end - start:
                cuts += [start, end]
        yield from [(start, end) for start, end in itertools.pairwise(cuts) if end - start > _RUN_BYTES_MIN]


def _string_keys(prefix: str, length: int) -> list[str]:
    return [f"{prefix}{offset // _PIECE_BYTES:04x}" for offset in range(0, length, _PIECE_BYTES)]


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
