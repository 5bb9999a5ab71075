"""The conversion of an application's values to JSON and back. It checks results, and follows four rules:

1. A write parses its JSON again, and is refused unless the same value comes back (_comparison).
2. What a transaction has read and does not understand must still be stored when it commits (_unknown).
3. The first call that uses the state stores all its fields (_shape).
4. Callers get what Pydantic writes, which has no secret and no excluded field (_public).
"""

import contextlib
import functools
import json
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Generic, NamedTuple, TypeVar

from pydantic import PydanticUndefinedAnnotation, PydanticUserError, TypeAdapter, ValidationError

from ._comparison import Comparison
from ._errors import InvalidValueError
from ._forbidden import drop_forbidden
from ._json import SCALARS, encode_plain, to_plain
from ._parts import (
    SECRETS,
    SEQUENCES,
    SETS,
    descendants,
    is_model,
    is_record,
    placed_parts,
    unset_defaults,
    unset_nones,
    unwrap,
)
from ._problems import describe_invalid, describe_unwritable
from ._public import MISTYPED, check_hidden, encode_public
from ._schema import Schema
from ._unknown import INPUT, LOSS, Ledger, Source, Survey

T = TypeVar("T")

_VARIES = (
    "the default differs each time, so two runs would see two values:"
    " use a fixed default such as None, and assign the value in a call"
)


class _Form(NamedTuple):
    """One way to write an input."""

    #: Returns the fields of a model that are left out.
    omit: Callable[[Any], set[str]]
    sorts: bool


class Codec(Generic[T]):
    """Converts the values of one annotation. Its methods raise ValueError, with a path that begins with `subject`."""

    def __init__(self, annotation: Any, subject: str) -> None:
        self.subject = subject
        self._annotation = annotation
        self._adapter: TypeAdapter[T] = TypeAdapter(annotation)
        self._validator = self._adapter.validator
        self._serializer = self._adapter.serializer
        #: The types whose values need no check. An integer may have too many digits.
        self._exact = {cls for cls in (str, bool, type(None)) if annotation is Any or annotation is cls}

    @functools.cached_property
    def schema(self) -> Schema:
        """Is read on first use, because the annotation may name later classes."""
        return Schema(self._adapter.core_schema)

    @functools.cached_property
    def _comparison(self) -> Comparison:
        return Comparison(self.schema)

    def check_type(self, *, is_stored: bool) -> None:
        """Raises TypeError if the annotation alone shows a fault. One that names later classes is checked on use."""
        if self._adapter.pydantic_complete:
            self._check_schema(TypeError, is_stored=is_stored)

    def decode(self, plain: Any) -> T:
        """Converts a caller's JSON. It is validated as JSON, so that a strict model accepts a date as a string.

        It also takes the bytes of a stream's binary message, which do not pass for a str.
        """
        if self._annotation is Any:
            return plain  # type: ignore[no-any-return]
        try:
            if type(plain) is bytes:
                value: T = self._validator.validate_python(plain, strict=True)
            else:
                value = self._validator.validate_json(_to_text(plain))
        except ValidationError as error:  # a caller may learn all that is wrong with its own input
            raise InvalidValueError(describe_invalid(error, self.subject)) from None
        return value

    def decode_stored(self, stored: Any, ledger: Ledger) -> T:
        """Is decode for an input or a result that an app has written, maybe in a version with more fields."""
        if self._annotation is Any:
            return stored  # type: ignore[no-any-return]
        text = _to_text(stored)
        value = self.load(text)
        if type(stored) in (dict, list):
            ledger.note_read(INPUT, self.survey(value, self.dump(value), text, is_input=True))
        return value

    def decode_reply(self, plain: Any) -> T:
        """Is decode for a reply that stays within the app. It refuses one that has a mask in place of a secret."""
        value = self.decode(plain)
        for path, part in descendants(value, (self.subject,)) if self.schema.may_hide else ():
            if isinstance(part, SECRETS) and to_plain(part) and to_plain(part) == to_plain(part.get_secret_value()):
                place = self.schema.format_path(path)
                raise InvalidValueError(
                    f"{place}: a reply carries no secret: read it from the state or from a collection"
                )
        return value

    def decode_item(self, stored: Any, source: Source, ledger: Ledger | None) -> T:
        """Converts an item of a collection. The ledger notes what the type does not understand."""
        if self._annotation is Any:
            return self.decode(stored)
        text = _to_text(stored)
        value = self.load(text)
        if (ledger is None and not self.schema.runs_code) or (plain := self.dump(value)) == stored:
            return value
        if self.schema.runs_code:
            self.check_steady(plain, text)
        if ledger is not None:
            ledger.note_read(source, self.survey(value, plain, text))
        return value

    def load(self, text: bytes, fault: type[ValueError] = ValueError) -> T:
        """Parses stored JSON, which may have fields of another version of the app.

        By default its error is no Refusal, because an app of that version can read the JSON.
        """
        try:
            value: T = self._validator.validate_json(text)
        except ValidationError as error:
            known = None if error.errors()[0]["type"] == "json_invalid" else drop_forbidden(text, error)
            if known is None:
                raise fault(describe_invalid(error, self.subject, self.schema)) from None
        else:
            return value
        return self.load(known, fault)

    def dump(self, value: T, *, reveals: bool = True) -> Any:
        """Returns dicts, lists and scalars, unchecked. They have secrets and excluded fields if it `reveals` them."""
        try:
            if self._annotation is Any:
                return to_plain(value)
            plain = self._serializer.to_python(value, mode="json", by_alias=True, round_trip=True, warnings=False)
            return _reveal(self.schema, value, plain, "utf8") if reveals and self.schema.may_hide else plain
        except (ValueError, TypeError, RecursionError):
            raise self.unwritable(value) from None

    def unwritable(self, value: T) -> ValueError:
        return InvalidValueError(describe_unwritable(self.schema, value, (self.subject,)))

    def check(self, value: T, text: bytes, ledger: Ledger | None = None) -> None:
        """Raises ValueError unless the JSON that is about to be stored parses as the value."""
        try:
            self._comparison.check(value, self.load(text, InvalidValueError), (self.subject,))
        except ValueError as error:
            if not ledger:
                raise
            # If the value comes back from its own JSON, then what was kept for another version is in its way.
            self.check(value, self._to_json(value, self.dump(value)))
            raise InvalidValueError(f"{str(error).partition(': ')[0]}: {LOSS}") from None

    def check_steady(self, plain: Any, text: bytes) -> None:
        """Raises ValueError unless some JSON parses as the value with this dump once more."""
        again = self.dump(self.load(text))
        if again != plain:
            path = [self.subject]
            while keys := [key for key in _shared_places(plain, again) if plain[key] != again[key]]:
                path.append(keys[0])
                plain, again = plain[keys[0]], again[keys[0]]
            raise InvalidValueError(f"{self.schema.format_path(path)}: {_VARIES}")

    def survey(self, value: T, plain: Any, text: bytes, *, is_input: bool = False) -> Survey:
        """Finds how the dump of a value differs from the JSON that the value was just parsed from."""

        def redump(known: Any) -> Any:
            return self.dump(self.load(_to_text(known)))

        return Survey(self.schema, (self.subject,), value, plain, json.loads(text), redump, is_input=is_input)

    def encode_item(self, value: T, source: Source, ledger: Ledger | None) -> bytes:
        """Encodes an item of a collection, with its secrets, its excluded fields and its unknown fields."""
        if type(value) in self._exact and not ledger:
            return self._to_json(value, value)
        self._check_schema(InvalidValueError, is_stored=True)
        plain = self.dump(value)
        restored = ledger.restore(self.schema, value, plain) if ledger else []
        text = self._to_json(value, plain)
        self.check(value, text, ledger)
        if ledger:
            ledger.note_write(source, restored)
        return text

    def encode(self, value: T, *, reveals: bool = False, subject: str | None = None) -> bytes:
        """Encodes an input, a result or a checkpoint.

        Only the input of a call `reveals` secrets. `on_failure` would get the others as plain JSON.
        """
        if type(value) in self._exact:
            return self._to_json(value, value)
        if not reveals:
            self._check_schema(InvalidValueError, is_stored=True)
        # A serializer and a validator may need the members of a set in one order, and a union may need the defaults.
        omissions = [unset_defaults, unset_nones] if self.subject == "input" else [unset_nones]
        *preferred, last = [_Form(omit, sorts) for omit in omissions for sorts in (True, False)]
        for form in preferred:
            with contextlib.suppress(Exception):
                return self._encode_input(value, subject, reveals, form)
        return self._encode_input(value, subject, reveals, last)

    def encode_reply(self, value: Any) -> bytes:
        """Encodes a value for a caller: with its computed fields, and without its secrets and its excluded fields."""
        if self._annotation is Any or (type(value) is self._annotation and type(value) in SCALARS):
            return encode_public(value, self.subject)
        self._check_schema(InvalidValueError, is_stored=False)
        if isinstance(value, Iterator):
            value = list(value)
        try:
            plain = self._serializer.to_python(value, mode="json", by_alias=True, warnings="error")
        except (ValueError, TypeError):
            value, plain = self._convert_reply(value)
        check_hidden(value, plain, self.subject)
        return self._to_json(value, plain)

    def _convert_reply(self, value: Any) -> tuple[T, Any]:
        """Gives a value its annotated type, as a dict in place of a model. Returns the result and its dump."""
        try:
            value = self._validator.validate_python(value)
        except ValidationError as error:
            raise InvalidValueError(describe_invalid(error, self.subject, self.schema)) from None
        try:
            plain = self._serializer.to_python(value, mode="json", by_alias=True, warnings=False)
        except (ValueError, TypeError):
            raise self.unwritable(value) from None
        if self.schema.may_hide:  # the validator does not look into models
            try:
                self._serializer.to_python(value, mode="json", warnings="error")
            except (ValueError, TypeError):
                raise InvalidValueError(f"{self.subject}: {MISTYPED}") from None
        return value, plain

    def _encode_input(self, value: T, subject: str | None, reveals: bool, form: _Form) -> bytes:
        plain = self.dump(value, reveals=reveals)
        if self._annotation is not Any:  # which takes neither models nor sets
            _normalize(self.schema, value, plain, form)
        text = self._to_json(value, plain)
        back = self.load(text, InvalidValueError)
        if type(value) is dict and is_record(back):  # it is the JSON of the record, as a caller would send it
            back = plain
        comparison = Comparison(self.schema, is_revealed=reveals, keeps_unset=self._annotation is not Any)
        comparison.check(value, back, (subject or self.subject,))
        return text

    def _check_schema(self, error: type[Exception], *, is_stored: bool) -> None:
        if fault := self.schema.exposure or (is_stored and self.schema.expiry):
            raise error(f"{self.subject}: {fault}")

    def _to_json(self, value: T, plain: Any) -> bytes:
        try:
            return encode_plain(plain)
        except ValueError:
            raise self.unwritable(value) from None


def dump_input(value: Any, path: str = "input", *, reveals: bool) -> Any:
    """Converts the input of a handler whose annotation is not at hand. Each record must come back in its own class."""
    if type(value) in SCALARS:
        return value
    if isinstance(value, SECRETS):
        if not reveals:
            raise InvalidValueError(f"{path}: a message takes no secret: keep it in the state, and read it there")
        return dump_input(value.get_secret_value(), path, reveals=True)
    if isinstance(value, SEQUENCES + SETS):
        return [dump_input(part, f"{path}.{index}", reveals=reveals) for index, part in enumerate(value)]
    if isinstance(value, Mapping):
        keys = json.loads(encode_public(dict.fromkeys(value), path))
        if len(keys) < len(value) or any(isinstance(key, SECRETS) for key in value):
            raise InvalidValueError(f"{path}: the keys would not come back from JSON: use strings as keys")
        return {key: dump_input(part, f"{path}.{key}", reveals=reveals) for key, part in zip(keys, value.values())}
    cls: type = type(value)
    codec = _codec_of(cls) if is_record(value) else None
    return json.loads(codec.encode(value, reveals=reveals, subject=path) if codec else encode_public(value, path))


@functools.lru_cache(maxsize=1024)
def _codec_of(cls: type) -> Codec[Any] | None:
    try:
        codec: Codec[Any] = Codec(cls, "input")
        return codec if codec.schema else None
    except (PydanticUserError, PydanticUndefinedAnnotation):
        return None


def _reveal(schema: Schema, value: Any, plain: Any, bytes_mode: str) -> Any:
    """Returns the dump of a value with its secrets and its excluded fields. It changes `plain`."""
    value = unwrap(value)
    if isinstance(value, SECRETS):
        if plain != to_plain(value):  # a serializer of the application has written it
            return plain
        secret = value.get_secret_value()
        return _reveal(schema, secret, to_plain(secret, bytes_mode), bytes_mode)
    if type(plain) is dict and is_record(value):
        for name, field in schema.fields(type(value)).items():
            bytes_mode = field.bytes_mode
            if field.excludes and field.key not in plain:
                with contextlib.suppress(ValueError):  # it has no JSON, but a validator may make it again
                    plain[field.key] = to_plain(getattr(value, name), bytes_mode)
    for place, part in placed_parts(schema, value, plain).items():
        if type(part) not in SCALARS:
            plain[place] = _reveal(schema, part, plain[place], bytes_mode)
    return plain


def _normalize(schema: Schema, value: Any, plain: Any, form: _Form) -> None:
    """Sorts the sets in the dump of an input, and removes unset fields, so that a patch overwrites nothing."""
    value = unwrap(value)
    for place, part in placed_parts(schema, value, plain).items():
        if type(part) not in SCALARS:
            _normalize(schema, part, plain[place], form)
    if form.sorts and type(plain) is list and type(value) in SETS:  # a subclass may have an order of its own
        _sort_members(plain)
    elif type(plain) is dict and is_model(value):
        fields = schema.fields(type(value))
        for name in form.omit(value) & fields.keys():
            if vars(value)[name] is not None or plain.get(fields[name].key, 0) is None:
                plain.pop(fields[name].key, None)


def _sort_members(members: list[Any]) -> None:
    """Gives equal sets the same text, on which the idempotency key of a task depends."""
    members.sort(key=encode_plain)


def _shared_places(plain: Any, other: Any) -> list[Any]:
    if type(plain) is dict and type(other) is dict:
        return [key for key in plain if key in other]
    return list(range(min(len(plain), len(other)))) if type(plain) is list and type(other) is list else []


def _to_text(plain: Any) -> bytes:
    return json.dumps(plain).encode() if type(plain) is not int else b"%d" % plain
