"""Idempotency keys for the effects of nodes and tools."""

import hashlib
import json
from uuid import UUID

from baton import PermanentError

from . import _watcher


def idempotency_key(effect: str, *parts: str | int | UUID) -> str:
    """Returns the key of one effect in the running turn, as in `idempotency_key("refund", order)`.

    A turn begins with an input or a fork, and includes its answers and its retries. Equal arguments give one key
    throughout the turn, whoever repeats the effect: Baton, a middleware, your own loop or the model. Any other turn in
    the cluster has other keys. To have an effect twice in one turn, add a part that tells the two apart.

    A replay from an earlier checkpoint begins a turn too, but the input None and a Command continue it. So a graph that
    reads each message with `interrupt()` has one long turn: add the id of the message as a part there.

    The key has 32 hexadecimal digits. Parts count by their text, so 7 and "7" give the same key.

    Raises TypeError without the name of an effect or for a part of another type, and PermanentError outside a graph
    that Baton runs.
    """
    if not isinstance(effect, str) or not effect:
        raise TypeError('name the effect and what it acts on: idempotency_key("refund", order)')
    texts = [_format_part(part) for part in parts]
    watcher = _watcher.current.get()
    if watcher is None:
        raise PermanentError(
            "only a graph in a task has idempotency keys: run it with an Agent, or with invoke, stream or begin of a"
            " BatonSaver"
        )
    return hashlib.sha256(json.dumps([watcher.turn, effect, *texts]).encode()).hexdigest()[:32]


def _format_part(part: object) -> str:
    """Refuses a type whose text may differ between two processes."""
    if isinstance(part, str):
        return part
    if isinstance(part, int):
        return str(int(part))
    if isinstance(part, UUID):
        return str(part)
    raise TypeError(f"a part of a key must be a string, an integer or a UUID, not {type(part).__name__}: pass an id")
