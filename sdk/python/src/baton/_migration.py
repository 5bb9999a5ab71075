"""The transaction of a session type's `migrate`."""

import json
from collections.abc import Callable
from typing import Any

from ._codec import Codec
from ._context import Tx
from ._exchange import Exchange
from ._handlers import Definition
from ._protocol import Message
from ._state import Changes, State, apply_changes, to_state
from ._unknown import Ledger, Source, Survey

_FIELDS: Codec[Any] = Codec(Any, "state")


class _NoLedger(Ledger):
    """No other version has a claim to the items of a migration, so a write drops what their class does not know."""

    def note_read(self, source: Source, survey: Survey) -> None:
        pass


class Migration(Tx[dict[str, Any]]):
    """Its state has the fields as they are stored, whether or not the type's class declares them."""

    __slots__ = ("_fields", "_shortens_ttl")

    def __init__(self, definition: Definition, message: Message, exchange: Exchange, base: State) -> None:
        super().__init__(definition, message, exchange, base)
        self._ledger = _NoLedger()
        self._shortens_ttl = False
        self._fields = {key: json.loads(text) for key, text in base.items()}

    @property
    def state(self) -> dict[str, Any]:
        self._exchange.check_open()
        return self._fields

    def shorten_ttl(self) -> None:
        self._exchange.check_open()
        self._shortens_ttl = True

    def _finish(self) -> tuple[bytes, State | None]:
        fields, state = super()._finish()
        return fields + b',"shorten_ttl":true' if self._shortens_ttl else fields, state

    def _read_replaced(self, selection: Message, check: Callable[[Message], None]) -> None:
        pass

    def _finish_state(self) -> tuple[Changes, State | None]:
        """Raises ValueError unless the fields are JSON that the type's class can read. Otherwise no handler could run again."""
        fields = to_state(json.loads(_FIELDS.encode(self._fields)))
        self._definition.shape.read(fields)
        changes: Changes = {
            key: fields.get(key) for key in {**self._base, **fields} if fields.get(key) != self._base.get(key)
        }
        return changes, apply_changes(self._base, changes) if changes else None
