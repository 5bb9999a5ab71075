"""Lists and maps. Their items stay on the nodes; see docs/guides/handlers.md."""

import base64
import functools
import operator
from collections.abc import Callable, Iterable
from typing import Any, Generic, TypeVar, cast, overload

from ._codec import Codec
from ._context import Page, Reader, Tx
from ._errors import InvalidTypeError, InvalidValueError
from ._handlers import Async
from ._json import encode_plain
from ._protocol import Message, check_name
from ._unknown import LOSS, Ledger

K = TypeVar("K")
T = TypeVar("T")
F = TypeVar("F", bound=Callable[..., Async[Any]])

_PAGE_ITEMS_MAX = 1000


def _awaited(method: F) -> F:
    """Makes a read that is never awaited fail its run. Its coroutine would otherwise pass for an item that exists."""

    @functools.wraps(method)
    def begin(self: "Collection[Any, Any]", source: Reader, *args: Any, **options: Any) -> Async[Any]:
        return source._exchange.expect_await(
            f"{self.name}.{method.__name__}()", lambda: method(self, source, *args, **options)
        )

    return cast(F, begin)


def _transaction(context: object) -> Tx[Any]:
    if not isinstance(context, Tx):
        raise InvalidTypeError(
            "only a transaction can change a collection: declare the handler as a call, or let the task make a call"
        )
    return context


class Collection(Generic[K, T]):
    """What lists and maps have in common. Writes take effect with their transaction, whose later reads see them."""

    _kind: str
    _place: str  # the field that names an item

    def __init__(self, name: str, item: Any) -> None:
        check_name("collection", name)
        if len(name) > 60:
            raise InvalidValueError(f"the name of the collection {name!r} exceeds 60 characters")
        self.name = name
        self._codec: Codec[T] | None = None if item is bytes else Codec(item, name)
        if self._codec:
            self._codec.check_type(is_stored=True)

    @_awaited
    async def get(self, source: Reader, key: K) -> T | None:
        """Returns the item with a number or key, or None."""
        page = await self._select(source, {self._place: self._check(key)})
        self._note_known(source, [key])
        return next(iter(page.items.values()), None)

    @_awaited
    async def size(self, source: Reader) -> int:
        """Returns the number of items."""
        return int((await source._read({self._kind: self.name})).get("count", 0))

    def set(self, tx: Tx[Any], key: K, value: T) -> None:
        """Sets an item of up to 1008 KiB. If a list does not have the number, the request fails with `bad_key`.

        It fails with `bad_payload` if the item that it replaces has data of another version of the app.
        """
        place = {self._place: self._check(key)}
        text = self._encode(tx, key, value)
        if self._codec and self._codec.schema.drops_fields and (self.name, key) not in tx._known_items:
            tx._read_replaced({self._kind: self.name, **place}, self._check_understood)
        self._note_known(tx, [key])
        self._edit(tx, "set", place, text)

    def clear(self, tx: Tx[Any]) -> None:
        """Removes all items, however many there are. A list's next number is 1."""
        self._edit(tx, "clear", {})
        self._note_removal(tx, lambda key: True)
        tx._last_numbers().pop(self.name, None)

    def _check(self, key: K) -> K:
        raise NotImplementedError

    def _edit(self, tx: Tx[Any], op: str, fields: Message, value: bytes = b"") -> None:
        _transaction(tx)._edit(b"%b%b}" % (encode_plain({"op": op, self._kind: self.name, **fields})[:-1], value))

    def _note_known(self, source: Reader, keys: Iterable[K]) -> None:
        if isinstance(source, Tx):
            source._known_items.update((self.name, key) for key in keys)

    def _check_understood(self, item: Message) -> None:
        ledger = Ledger()
        try:
            self._decode(item, ledger)
        except ValueError:
            is_understood = False
        else:
            is_understood = not ledger
        if not is_understood:
            raise InvalidValueError(
                f"{self.name}: the app cannot write back the item that this replaces, so {LOSS}."
                " To replace an item of a map anyway, delete it first"
            )

    def _note_removal(self, tx: Tx[Any], is_removed: Callable[[Any], bool]) -> None:
        if tx._ledger:
            tx._ledger.note_removal(lambda source: source[0] == self.name and is_removed(source[1]))

    def _encode(self, tx: Tx[Any], key: K, value: Any) -> bytes:
        if not self._codec:
            try:
                return b',"bytes":"%b"' % base64.b64encode(value)
            except TypeError:
                raise InvalidTypeError(f"{self.name}: an item is bytes, not {type(value).__name__}") from None
        return b',"value":' + self._codec.encode_item(value, (self.name, key), _transaction(tx)._ledger)

    def _decode(self, item: Message, ledger: Ledger | None = None) -> Any:
        if not self._codec:
            return base64.b64decode(item.get("bytes", ""))
        return self._codec.decode_item(item.get("value"), (self.name, item[self._place]), ledger)

    async def _select(self, source: Reader, fields: Message) -> Page[K, T]:
        page = await source._read({self._kind: self.name, **fields, **({} if self._codec else {"bytes": True})})
        items = {item[self._place]: self._decode(item, source._ledger) for item in page.get("items", ())}
        self._note_known(source, items)
        return Page(items, page.get("more", False))

    async def _read_page(self, source: Reader, limit: int, **fields: object) -> Page[K, T]:
        if operator.index(limit) <= 0:
            raise InvalidValueError("limit must be positive")
        return await self._select(
            source, {"limit": min(limit, _PAGE_ITEMS_MAX), **{name: v for name, v in fields.items() if v is not None}}
        )


class List(Collection[int, T]):
    """A list in each session that uses it. Its items are numbered from 1; it grows at its end, and shrinks at its start.

    `item` is any type that Pydantic can validate, or `bytes`.
    """

    _kind, _place = "list", "number"

    @overload
    def __init__(self, name: str, item: type[T]) -> None: ...
    @overload
    def __init__(self, name: str, item: Any) -> None: ...
    def __init__(self, name: str, item: Any) -> None:
        super().__init__(name, item)

    def append(self, tx: Tx[Any], value: T) -> int:
        """Adds an item to the end, and returns its number."""
        numbers = _transaction(tx)._last_numbers()
        number = numbers.get(self.name, 0) + 1
        self._edit(tx, "append", {}, self._encode(tx, number, value))
        self._note_known(tx, [number])
        numbers[self.name] = number
        return number

    def trim(self, tx: Tx[Any], number: int) -> None:
        """Removes the items with numbers up to `number`: at most 1,000 of them, and it stops once they have 4 MiB."""
        self._edit(tx, "trim", {"number": self._check(number)})
        self._note_removal(tx, lambda other: other <= number)

    @_awaited
    async def last(self, source: Reader) -> int:
        """Returns the number of the last item that was appended, or 0."""
        return int((await source._read({"list": self.name})).get("last", 0))

    @_awaited
    async def read(
        self,
        source: Reader,
        *,
        after: int | None = None,
        before: int | None = None,
        limit: int = _PAGE_ITEMS_MAX,
        reverse: bool = False,
    ) -> Page[int, T]:
        """Returns up to `limit` items, and at most 1,000 or 512 KiB. With `reverse` it begins with the highest number."""
        return await self._read_page(
            source,
            limit,
            after=after and self._check(after),
            before=before and self._check(before),
            reverse=reverse or None,
        )

    def _check(self, key: int) -> int:
        if not hasattr(key, "__index__"):
            raise InvalidTypeError(f"the number of an item is an integer, not {type(key).__name__}")
        return min(max(operator.index(key), 0), 1 << 53)  # a negative number lies before all items


class Map(Collection[str, T]):
    """A map in each session that uses it. Its items are ordered by their keys, which have 1 to 1024 bytes of UTF-8.

    `item` is any type that Pydantic can validate, or `bytes`.
    """

    _kind, _place = "map", "key"

    @overload
    def __init__(self, name: str, item: type[T]) -> None: ...
    @overload
    def __init__(self, name: str, item: Any) -> None: ...
    def __init__(self, name: str, item: Any) -> None:
        super().__init__(name, item)

    def delete(self, tx: Tx[Any], key: str) -> None:
        self._edit(tx, "delete", {"key": self._check(key)})
        self._note_known(tx, [key])
        self._note_removal(tx, lambda other: other == key)

    @_awaited
    async def read(
        self, source: Reader, *, prefix: str = "", after: str = "", limit: int = _PAGE_ITEMS_MAX
    ) -> Page[str, T]:
        """Returns up to `limit` items, and at most 1,000 or 512 KiB, whose keys begin with `prefix` and follow `after`."""
        return await self._read_page(
            source, limit, prefix=self._check(prefix) if prefix else None, after=self._check(after) if after else None
        )

    def _check(self, key: str) -> str:
        if not isinstance(key, str) or not 1 <= len(key.encode(errors="surrogatepass")) <= 1024:
            raise InvalidValueError("a key is a string of 1 to 1024 bytes of UTF-8")
        return key
