"""The conversion of an application's values to JSON and back. A value comes back as it was written, or is refused."""

import contextlib
import functools
import json
from collections.abc import Iterator, Mapping
from typing import Any, Generic, TypeVar, cast

from pydantic import PydanticUndefinedAnnotation, PydanticUserError, TypeAdapter, ValidationError
from pydantic_core import to_json

from . import _defaults
from ._conceal import check_hidden, conceal
from ._forbidden import drop_forbidden
from ._forms import find_forms, keep_forms
from ._json import SCALARS, encode_plain, to_plain
from ._parts import SECRETS, SEQUENCES, SETS, parts, reveal, unwrap
from ._refusals import Comparison, describe_invalid, describe_unwritable
from ._schema import Schema, is_record
from ._sets import sort_sets
from ._slots import Slot
from ._survey import Survey
from ._unknown import RENAME_ADVICE, Part, Source, UnknownFields
from ._unset import UnsetFields

T = TypeVar("T")

_ANY = Schema({"type": "any"})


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
        if self._adapter.pydantic_complete:
            self.schema  # traces the private attributes of its models before a handler makes one

    @functools.cached_property
    def schema(self) -> Schema:
        """Is read on first use if the annotation names later classes."""
        return Schema(self._adapter.core_schema)

    @functools.cached_property
    def root(self) -> Slot:
        return Slot(self.schema, [self.schema.root])

    def check_storable(self) -> None:
        """Raises TypeError if the annotation alone shows that values would not come back."""
        if not self._adapter.pydantic_complete:
            return
        self.check_unshared()
        self.check_lasting()
        self.check_names()
        for layout in self.schema.typed_dicts:
            for field in layout.fields.values():
                if field.excluded:
                    raise TypeError(
                        f"{self.subject}: {layout.cls.__name__}.{field.name} is excluded, but a push would show it, because a dict"
                        " does not know its TypedDict: use a model or a dataclass"
                    )
        if self.schema.misnamed and not (self.schema.has_validators or self.schema.has_serializers):
            raise TypeError(
                f"{self.subject}: {self.schema.misnamed[0]} is written under one name and read under another: give it one `alias`"
            )

    def check_unshared(self) -> None:
        if self._adapter.pydantic_complete:
            _defaults.check_unshared(self.schema, self.subject)

    def check_names(self, error: type[Exception] = TypeError) -> None:
        """Refuses a type unless each field has one stored name, which no other field reads."""
        if not self._adapter.pydantic_complete:
            return
        if self.schema.renamed:
            raise error(f"{self.subject}: {self.schema.renamed[0]} is read under several names, {RENAME_ADVICE}")
        for field, other in self.schema.shadowed:
            raise error(
                f"{self.subject}: {field} is read from the key under which {other} is stored: give each field an `alias` that is"
                " neither the name nor the alias of another field"
            )

    def check_lasting(self, error: type[Exception] = TypeError) -> None:
        """Refuses a type that would reject its stored values later."""
        if self._adapter.pydantic_complete and self.schema.expires:
            raise error(
                f"{self.subject}: {self.schema.expiring_field()} must lie in the future, so it could not be read once its time has passed:"
                " use datetime or date, and check the time in the handler"
            )

    def decode_stored(self, plain: Any) -> T:
        """Is decode for a value that the app itself has written, maybe in a version with more fields."""
        return plain if self._annotation is Any else self.load(_to_text(plain))

    def decode(self, plain: Any) -> T:
        """Converts the result of json.loads. It is validated as JSON, so that a strict model accepts a date as a string."""
        return plain if self._annotation is Any else self._parse(_to_text(plain), is_own=False)

    def load(self, text: bytes) -> T:
        """Parses stored JSON, which may have fields of another version of the app."""
        try:
            value: T = self._validator.validate_json(text)
        except ValidationError as error:
            known = None if error.errors()[0]["type"] == "json_invalid" else drop_forbidden(text, error)
            if known is None:
                raise ValueError(describe_invalid(error, self.subject, self.schema)) from None
        else:
            return value
        return self.load(known)

    def dump(self, value: T, *, reveals: bool = True) -> Any:
        """Returns dicts, lists and scalars, with the secrets and the excluded fields if it `reveals` them. It checks nothing."""
        try:
            plain = (
                to_plain(value)
                if self._annotation is Any
                else self._serializer.to_python(value, mode="json", by_alias=True, round_trip=True, warnings=False)
            )
            return reveal(self.schema, value, plain) if reveals and self.schema.hides else plain
        except (ValueError, TypeError):
            raise self.unwritable(value) from None

    def dump_loaded(self, stored: Any) -> Any:
        """Returns the dump of the value that some stored JSON parses as."""
        return self.dump(self.load(_to_text(stored)))

    def unwritable(self, value: T) -> ValueError:
        return ValueError(describe_unwritable(self.schema, value, self.subject))

    def decode_item(self, stored: Any, source: Source, unknown: UnknownFields | None) -> T:
        """Converts an item of a collection, and notes its fields that the type does not know."""
        if self._annotation is Any:
            return self.decode(stored)
        text = _to_text(stored)
        value = self.load(text)
        schema = self.schema
        if unknown is not None:
            unknown.forms.pop(source, None)
        if type(value) in SCALARS and value == stored:
            return value
        if (unknown is not None or (schema.layouts and schema.may_misread)) and (plain := self.dump(value)) != stored:
            stored = json.loads(text)  # the survey changes it
            survey = Survey(self.root, source, unknown, lambda: self.dump_loaded(stored))
            if survey.visit(self.root, value, plain, stored, (self.subject,)) and schema.has_validators:
                _defaults.check_made(
                    schema, value, lambda: self.load(text), lambda: self.load(encode_plain(plain)), self.subject
                )
            if unknown is not None:
                survey.note_forms()
                if forms := find_forms({self.subject: plain}, {self.subject: stored}):
                    unknown.forms[source] = forms
        if unknown:
            unknown.note_read(self.root, value)
        return value

    def restore(self, value: T, plain: Any, unknown: UnknownFields, *, is_fallback: bool = False) -> list[Part]:
        """Adds the unknown fields to a dump. A fallback leaves out those that a validator would read instead of a field."""
        return unknown.restore(self.root, value, plain, (self.subject,), _check_record if is_fallback else None)

    def encode_item(self, value: T, source: Source, unknown: UnknownFields | None) -> bytes:
        """Encodes an item of a collection, with its secrets, its excluded fields and its unknown fields."""
        if type(value) in self._exact and not unknown:
            return self._to_json(value, value)
        refusal = None
        for is_fallback in (False, True):  # a validator may make an excluded field, or use an unknown one
            plain = self.dump(value, reveals=not is_fallback or self.schema.has_secrets)
            found = self.restore(value, plain, unknown, is_fallback=is_fallback) if unknown else []
            if unknown and source in unknown.forms:
                plain = keep_forms(unknown.forms[source], {self.subject: plain}, (), fills=is_fallback)[self.subject]
            text = self._to_json(value, plain)
            try:
                Comparison(self.schema).check(value, self.load(text), self.subject)
                if unknown:
                    unknown.note_write(self.root, source, found)
                return text
            except ValueError as error:
                refusal = refusal or error
        assert refusal
        raise refusal

    def encode(self, value: T, *, reveals: bool = False) -> bytes:
        """Encodes an input, a result or a checkpoint. What fails goes to `on_failure` as plain JSON, so only a call `reveals` secrets."""
        if type(value) in self._exact:
            return self._to_json(value, value)
        plain = self.dump_checked(value, self.subject, reveals=reveals)
        if self.schema.has_sets or self.schema.has_validators:  # a validator may make a set
            return self._encode_sorted(value, plain, reveals=reveals)
        return encode_plain(plain)

    def dump_checked(self, value: T, path: str, *, reveals: bool, is_annotated: bool = True) -> Any:
        """Is dump, but refuses a value that would not come back. It leaves out unset fields, so that they come back unset.

        The receiver may have other defaults: if the value waits on the nodes, or unless it `is_annotated` with this type. It then
        gets all fields but those that are None. Only the input of a call, which `reveals` secrets, does not wait.
        """
        if not reveals:
            self.check_lasting(ValueError)
        comparison = Comparison(self.schema, revealed=reveals, allows_json=not is_annotated and self.schema.has_any)
        try:
            if self.schema.has_records:
                return self._dump_without_unset(comparison, value, path, only_none=not (is_annotated and reveals))
            return self._check_dump(comparison, value, self.dump(value, reveals=reveals), path)
        except ValueError as refusal:
            if not (reveals and self.schema.hides):
                raise
            try:  # a validator may make an excluded field
                return self.dump_checked(value, path, reveals=False, is_annotated=is_annotated)
            except ValueError:
                raise refusal from None

    def encode_reply(self, value: T) -> bytes:
        """Encodes a value for a caller: with its computed fields, and without its secrets and its excluded fields."""
        if self._annotation is Any:
            return encode_public(value, self.subject)
        if type(value) is self._annotation and type(value) in SCALARS:
            return self._to_json(value, value)
        if type(value) is dict and self.schema.has_records:
            value = self._as_record(value)
        elif (
            type(value) is not self._annotation
            and hasattr(type(value), "__next__")
            and self.schema.root["type"] != "generator"
        ):
            value = cast(T, list(cast(Iterator[Any], value)))
        plain = self._dump_public(value)
        schema = self.schema
        is_concealed = schema.has_any or schema.hides or schema.presents or schema.runs_code or schema.writes_as_any
        if is_concealed:
            conceal(schema, value, plain, self.subject, self._dump_public)
        text = self._to_json(value, plain)
        try:
            self._check_reply(value, is_strict=True)
        except ValueError:
            self._check_reply(value, is_strict=False)
            if not is_concealed:
                conceal(_ANY, value, plain, self.subject, self._dump_public)
                text = self._to_json(value, plain)
        if schema.hides:
            check_hidden(self._adapter, value, self.subject)
        return text

    def decode_reply(self, plain: Any) -> T:
        """Is decode for a reply that stays within the app. It refuses one that has lost a secret, or that parsing changes."""
        value = self.decode(plain)
        if self.schema.has_secrets:
            _refuse_masks(self.schema, value, self.dump(value, reveals=False), self.subject)
        if self.schema.presents and not self.schema.has_sets:
            again = self._dump_public(value)
            Comparison(_ANY).check(_common(plain, again), _common(again, plain), self.subject)
        return value

    def _dump_without_unset(self, comparison: Comparison, value: T, path: str, *, only_none: bool) -> Any:
        unset = UnsetFields(self.schema, value, reveals=comparison.revealed, only_none=only_none)
        plain = self.dump(value, reveals=comparison.revealed)
        unset.omit(plain)
        try:
            self._check_dump(comparison, value, plain, path)
        except ValueError:  # a union or a validator needs the fields
            return self._check_dump(comparison, value, self.dump(value, reveals=comparison.revealed), path)
        if unset.needs_check:
            full = self.dump(value, reveals=comparison.revealed)
            full_back = self._parse(encode_plain(full))
            if unset.is_same_in(full_back):  # the serializer leaves the fields out itself
                return self._check_dump(comparison, value, full, path)
            unset.check(self._parse(encode_plain(plain)), full_back, path)
        return plain

    def _check_dump(self, comparison: Comparison, value: T, plain: Any, path: str) -> Any:
        back = self._parse(self._to_json(value, plain))
        is_json_of_record = type(value) is dict and is_record(back)  # as a caller would send it
        comparison.check(value, plain if is_json_of_record else back, path)
        return plain

    def _encode_sorted(self, value: T, plain: Any, *, reveals: bool) -> bytes:
        """Encodes a checked dump so that equal sets have the same text, on which the idempotency key of a task can depend."""
        unsorted = encode_plain(plain)
        for in_serializers in (True, False):  # the order that a serializer has chosen may have a meaning
            ordered = json.loads(unsorted)
            sort_sets(self.root, value, ordered, in_serializers=in_serializers)
            if ordered == plain:
                break
            with contextlib.suppress(Exception):  # a validator may raise anything for another order
                self._check_dump(Comparison(self.schema, revealed=reveals), value, ordered, self.subject)
                return encode_plain(ordered)
        return unsorted

    def _as_record(self, value: T) -> T:
        """Returns the record that a dict stands for, so that its class decides what callers get, or else the dict."""
        try:
            back = self._parse(self._to_json(value, self.dump(value)))
        except ValueError:
            return value
        return back if is_record(back) else value

    def _check_reply(self, value: T, *, is_strict: bool) -> None:
        """Unless it `is_strict`, a part may come back in its JSON form, and a default need not have its field's type."""
        schema = self.schema
        if schema.writes_as_any:
            return
        try:
            plain = self.dump(value)
            if not is_strict:
                UnsetFields(schema, value, reveals=True, only_none=False).omit(plain)
            back = self._parse(self._to_json(value, plain))
        except ValueError:
            if schema.presents or schema.hides:  # callers get JSON that need not parse
                return
            raise
        Comparison(
            schema, allows_json=schema.has_any or not is_strict, allows_hidden=True, allows_changes=schema.presents
        ).check(value, back, self.subject)

    def _dump_public(self, value: T) -> Any:
        try:
            return self._serializer.to_python(value, mode="json", by_alias=True, warnings=False)
        except (ValueError, TypeError):
            raise self.unwritable(value) from None

    def _to_json(self, value: T, plain: Any) -> bytes:
        try:
            return encode_plain(plain)
        except ValueError:
            raise self.unwritable(value) from None

    def _parse(self, text: bytes, *, is_own: bool = True) -> T:
        """A caller may learn all that is wrong with its input, but nothing of a value that `is_own`."""
        try:
            value: T = self._validator.validate_json(text)
        except ValueError as error:
            raise ValueError(describe_invalid(error, self.subject, self.schema if is_own else None)) from None
        return value


def encode_public(value: object, subject: str) -> bytes:
    """Returns the JSON of a value without an annotation, for callers. It has no secret and no excluded field."""
    try:
        if type(value) in SCALARS:
            return to_json(value)
        if type(value) is not dict and isinstance(value, Iterator):
            value = list(value)
        plain = to_plain(value)
        text = encode_plain(plain)
    except (ValueError, TypeError):
        raise ValueError(describe_unwritable(_ANY, value, subject)) from None
    if plain == value:
        return text
    conceal(_ANY, value, plain, subject, to_plain)
    return encode_plain(plain)


def dump_input(value: Any, path: str = "input", *, reveals: bool) -> Any:
    """Converts the input of a handler whose annotation is not at hand. Each record must come back in its own class."""
    if type(value) in SCALARS:
        return value
    if isinstance(value, SECRETS):
        if not reveals:
            raise ValueError(f"{path}: a message takes no secret: keep it in the state, and read it there")
        return dump_input(value.get_secret_value(), path, reveals=True)
    if isinstance(value, SEQUENCES + SETS):
        return [dump_input(part, f"{path}.{index}", reveals=reveals) for index, part in enumerate(value)]
    if isinstance(value, Mapping):
        keys = to_plain(dict.fromkeys(value))
        if len(keys) < len(value) or any(isinstance(key, SECRETS) for key in value):
            raise ValueError(f"{path}: the keys would not come back from JSON: use strings as keys")
        return {key: dump_input(part, f"{path}.{key}", reveals=reveals) for key, part in zip(keys, value.values())}
    cls: type = type(value)
    codec = _codec_of(cls) if is_record(value) else None
    if codec is None:
        return json.loads(encode_public(value, path))
    return codec.dump_checked(value, path, reveals=reveals, is_annotated=False)


@functools.lru_cache(maxsize=1024)
def _codec_of(cls: type) -> Codec[Any] | None:
    try:
        codec: Codec[Any] = Codec(cls, "input")
        return codec if codec.schema else None
    except (PydanticUserError, PydanticUndefinedAnnotation):
        return None


def _check_record(record: Any, plain: dict[str, Any]) -> None:
    cls: type = type(record)
    codec = _codec_of(cls) if is_record(record) else None
    if codec:
        Comparison(codec.schema).check(record, codec.load(encode_plain(plain)), "")


def _to_text(plain: Any) -> bytes:
    return json.dumps(plain).encode() if type(plain) is not int else b"%d" % plain


def _common(plain: Any, other: Any) -> Any:
    """Returns JSON without the keys that `other` lacks. The two may be from different versions of the app."""
    if type(plain) is dict and type(other) is dict:
        return {key: _common(part, other[key]) for key, part in plain.items() if key in other}
    if type(plain) is list and type(other) is list and len(plain) == len(other):
        return list(map(_common, plain, other))
    return plain


def _refuse_masks(schema: Schema, value: Any, plain: Any, path: str) -> None:
    if (
        isinstance(getattr(value, "root", value), SECRETS)
        and plain
        and to_plain(unwrap(value)) == plain == to_plain(value)
    ):
        raise ValueError(f"{path}: a reply carries no secret: read it from the state or from a collection")
    for place, part in parts(schema, getattr(value, "root", value), plain):
        _refuse_masks(schema, part, plain[place], f"{path}.{place}")
