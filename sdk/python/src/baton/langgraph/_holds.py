"""Keeps an app of release 0.3 from continuing a turn of this release, whose effects it would repeat under other keys.

A hold is a pending write of the checkpoint from which the turn would continue. No serializer knows its type, so 0.3
fails when it loads that checkpoint, before it runs a node. This release skips it. The commit of the thread's next
checkpoint releases the hold, by replacing it with an empty write: in a mixed deploy 0.3 may handle that commit, and its
handler deletes nothing.

A replay holds the earlier checkpoint at which it begins. If it is abandoned before it has saved one of its own, that
hold stays until a run continues from there, or the checkpoint is pruned.

A node may have an effect before the turn has a checkpoint. Until then the turn can only begin again with its input, and
both ways to do so are held: the entry of the task's run has a field that 0.3 rejects, and the input that an Agent keeps
for `retry` has a type that no serializer knows.
"""

from langgraph.checkpoint.base import Checkpoint
from langgraph.checkpoint.serde.base import SerializerProtocol
from langgraph.checkpoint.serde.types import TASKS
from langgraph.constants import END, START

from baton import Reader

from . import _store as store
from ._blobs import Writer
from ._refusals import TRIGGER

# Release 0.3 logs it as an unknown type of serialization.
_TYPE = "an unfinished turn that only release 0.4 or later can continue"
# Begins the name of the channel that waits for several nodes.
_JOIN = "join:"
#: The field of a run's entry until the run has saved something. Release 0.3 logs it as an unexpected argument.
RUN_FIELD = _TYPE


def has_next_step(checkpoint: Checkpoint) -> bool:
    """Is true if in doubt, as for a graph that is built directly with Pregel, which has channels of its own."""
    values = checkpoint["channel_values"]
    return (
        START not in checkpoint["channel_versions"]
        or START in values
        or bool(values.get(TASKS))
        or any(channel.startswith(TRIGGER) and channel != TRIGGER + END for channel in values)
        or any(channel.startswith(_JOIN) for channel in checkpoint.get("updated_channels") or ())
    )


def hold_input(type: str, turn: str) -> str:
    """Returns the type of a serialized input that is held for a turn."""
    return f"{_TYPE}/{turn}/{type}"


def split_input(type: str) -> tuple[str, str | None]:
    """Returns the serializer's type of an input, and the turn for which the input is held, if it is."""
    if not type.startswith(_TYPE):
        return type, None
    _, turn, type = type.split("/", 2)
    return type, turn


async def find(source: Reader, thread: str, checkpoint: str) -> str:
    """Returns the name of the turn that holds a checkpoint, or the empty string."""
    entry = await store.entries.get(source, _key(thread, checkpoint))
    return store.Writes(**entry).turn if entry else ""


def add(writer: Writer, thread: str, checkpoint: str, turn: str) -> None:
    writer.batch.entries[_key(thread, checkpoint)] = store.to_entry(store.Writes(type=_TYPE, head="", turn=turn))


async def release(writer: Writer, serde: SerializerProtocol, thread: str, checkpoint: str) -> None:
    empty = await writer.add(serde.dumps_typed([]))
    writer.batch.entries[_key(thread, checkpoint)] = store.to_entry(empty.blob)


def _key(thread: str, checkpoint: str) -> str:
    return f"{store.writes_prefix(thread, '', checkpoint)}{store.HOLD_TASK}/{store.RESULT}"
