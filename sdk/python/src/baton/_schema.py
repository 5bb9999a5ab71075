"""What Pydantic's core schema says about a type."""

import dataclasses
import functools
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from pydantic import BaseModel, PydanticUndefinedAnnotation, PydanticUserError, TypeAdapter

from ._private import trace_private

Node = Mapping[str, Any]

_INNER = (
    "schema",
    "items_schema",
    "keys_schema",
    "values_schema",
    "extras_schema",
    "arguments_schema",
    "lax_schema",
    "json_schema",
    "steps",
    "definitions",
    "choices",
    "fields",
)
_NOT_PARSED = frozenset(["is-instance", "is-subclass", "callable", "generator"])
_LOOSELY_COMPARED = (
    "time",
    "deque",
    "default-dict",
    "defaultdict",
    "lax-or-strict",
)  # the last wraps the containers in some releases
_SCALAR_KINDS = frozenset("none bool int float decimal str date time datetime timedelta uuid literal".split())
_EMPTY_FACTORIES = (list, dict, set, frozenset, tuple, str, int, float, bool, bytes)


@dataclass(frozen=True)
class Field:
    name: str
    #: The key under which it is written.
    key: str
    #: The keys and indexes under which it is looked for, in their order.
    paths: tuple[tuple[Any, ...], ...]
    excluded: bool
    #: The node of its type.
    node: Node
    #: Its validation alias has a name under which it is not written.
    has_former_name: bool = False

    @property
    def accepted(self) -> frozenset[str]:
        """The keys from which it is read."""
        return frozenset(path[0] for path in self.paths)

    @property
    def default(self) -> Node:
        """The node that has its default or its factory. It is empty for a required field."""
        return self.node if self.node.get("type") == "default" else {}

    @property
    def has_factory(self) -> bool:
        """Whether code of the application makes its default."""
        return self.default.get("default_factory", list) not in _EMPTY_FACTORIES

    def find(self, stored: Any) -> list[Any]:
        """Returns the part of its object's JSON from which it is read, or nothing."""
        for path in self.paths:
            part = stored
            try:
                for step in path:
                    part = part[step]
            except (LookupError, TypeError):
                continue
            return [part]
        return []


class Layout:
    """The fields of a record, which is a model or a dataclass, or those of a TypedDict."""

    def __init__(self, cls: type, fields: list[Field], *, is_open: bool = False, bytes_mode: str = "utf8") -> None:
        self.cls = cls
        self.bytes_mode = bytes_mode
        #: It keeps extra fields.
        self.is_open = is_open
        self.fields = {field.name: field for field in fields}
        self.keys = frozenset(key for field in fields for key in (field.key, *field.accepted))
        #: The keys that are read, but not written.
        self.former_keys = self.keys - {field.key for field in fields}

    def shared_keys(self) -> list[tuple[Field, Field]]:
        """Returns the pairs of fields of which the first reads the key that the second writes."""
        writers = {field.key: field for field in self.fields.values()}
        return [
            (field, writers[key])
            for field in self.fields.values()
            for key in sorted(field.accepted)
            if writers.get(key, field) is not field
        ]


class Schema:
    """The properties of a type that decide which checks its values need."""

    def __init__(self, root: Node) -> None:
        nodes = list(_walk(root))
        self.root = root
        self.definitions = {node["ref"]: node for node in nodes if "ref" in node}
        kinds = {node.get("type", "") for node in nodes}
        self._records = {node["cls"]: layout_of(node) for node in nodes if node.get("type") in ("model", "dataclass")}
        for cls in self._records:
            trace_private(cls)
        self.typed_dicts = [layout_of(node) for node in nodes if node.get("type") == "typed-dict"]
        self.layouts = [*self._records.values(), *self.typed_dicts]
        fields = [field for layout in self.layouts for field in layout.fields.values()]
        self.has_any = "any" in kinds or any(
            node.get("config", {}).get("extra_fields_behavior") == "allow" for node in nodes
        )
        #: The dataclasses that Pydantic copies when it validates them.
        self.revalidated: set[type] = {
            node["cls"] for node in nodes if node.get("type") == "dataclass" and _revalidates(node)
        }
        self.has_records = bool(self._records)
        self.has_json = "json" in kinds
        self.has_sets = bool(kinds & {"set", "frozenset"})
        self.has_factories = any(field.has_factory for field in fields)
        self.has_validators = any(kind.startswith("function-") for kind in kinds) or any(
            node.get("post_init") or node.get("custom_init") for node in nodes
        )
        self.has_secrets = any(map(_is_secret, nodes))
        #: It has secrets or excluded fields, which callers do not get.
        self.hides = self.has_secrets or any(field.excluded for field in fields)
        #: The keys below which an error message must not go.
        self.hidden_keys = {key for field in fields if field.excluded for key in (field.key, *field.accepted)}
        #: The fields that are written under a key from which they are not read.
        self.misnamed = [
            f"{cls.__name__}.{field.name}"
            for cls, layout in self._records.items()
            for field in layout.fields.values()
            if field.key not in field.accepted and not field.excluded
        ]
        #: The fields that declare another name beside the one that is written. The attribute's name, by populate_by_name, does not count.
        self.renamed = [
            f"{layout.cls.__name__}.{field.name}"
            for layout in self.layouts
            for field in layout.fields.values()
            if field.has_former_name
        ]
        #: The fields that are read from the key of another field, each with that field.
        self.shadowed = [
            (f"{layout.cls.__name__}.{field.name}", other.name)
            for layout in self.layouts
            for field, other in layout.shared_keys()
        ]
        #: What it reads from the JSON of another version may differ between two runs, or from what was stored.
        self.may_misread = (
            self.has_factories or self.has_validators or any(layout.former_keys for layout in self.layouts)
        )
        self.has_serializers = any(map(has_own_serializer, nodes))
        #: A serializer may move models, so that their places in the JSON are not those in the value. A plain validator may hide one.
        self.may_rearrange = "function-plain" in kinds or any(
            has_own_serializer(node) and node["type"] not in _SCALAR_KINDS for node in nodes
        )
        #: Code of the application makes parts of its JSON, and may return any object.
        self.runs_code = self.has_serializers or any(
            field["return_schema"]["type"] not in _SCALAR_KINDS
            for node in nodes
            for field in node.get("computed_fields", ())
        )
        #: A part is written by its own class, whatever its annotation.
        self.writes_as_any = any(map(_writes_as_any, nodes))
        #: It skips the elements that it cannot parse.
        self.omits = any(node.get("on_error") == "omit" for node in nodes)
        #: It rejects a time once that has passed.
        self.expires = any(map(_expires, nodes))
        #: Its author has chosen a JSON form for callers, which need not parse as the same value.
        self.presents = bool(
            self.has_serializers
            or self.misnamed
            or kinds & _NOT_PARSED
            or any(node.get("init") is False for node in nodes)
        )
        #: The operator == looks at all that counts. It ignores the bound of a deque, the factory of a defaultdict and some zones.
        self.compares_all = all(map(_compares_all, self._records)) and kinds.isdisjoint(_LOOSELY_COMPARED)

    def has_subclasses(self) -> bool:
        """Returns whether a record below the root may be of a class that the type does not name."""
        return (len(self._records) > 1 or self.root["type"] == "definitions") and any(
            type.__subclasses__(cls) for cls in self._records
        )

    def expiring_field(self) -> str:
        """Names the field for which the type `expires`."""
        names = (
            f"{layout.cls.__name__}.{field.name}"
            for layout in self.layouts[::-1]
            for field in layout.fields.values()
            if any(map(_expires, _walk(field.node)))
        )
        return next(names, "the value")

    def layout(self, value: object) -> Layout | None:
        """Returns the layout of a record, also of one that the type does not name, or else None."""
        cls: type = type(value)
        return self._records.get(cls) or (own_layout(cls) if is_record(value) else None)


def is_record(value: object) -> bool:
    cls = type(value)
    return hasattr(cls, "__dataclass_fields__") or BaseModel in cls.__mro__


@functools.lru_cache(maxsize=1024)
def schema_of(cls: type) -> Schema | None:
    """Returns the schema of a record's class, or None if Pydantic cannot make one."""
    try:
        return Schema(TypeAdapter(cls).core_schema)
    except (PydanticUserError, PydanticUndefinedAnnotation):
        return None


def own_layout(cls: Any) -> Layout:
    schema = schema_of(cls)
    if schema and cls in schema._records:
        return schema._records[cls]
    if issubclass(cls, BaseModel):
        marks = {name: [info] for name, info in cls.model_fields.items()}
    else:
        marks = {
            field.name: [field.default, *getattr(field.type, "__metadata__", ())] for field in dataclasses.fields(cls)
        }
    return Layout(
        cls,
        [
            Field(name, name, ((name,),), any(getattr(mark, "exclude", None) is True for mark in marks[name]), {})
            for name in marks
        ],
    )


def without(stored: dict[str, Any], paths: Iterable[tuple[Any, ...]]) -> dict[str, Any]:
    """Returns a JSON object without what some paths of keys lead to, and without the objects that this empties."""
    rest = dict(stored)
    for key, *steps in paths:
        if not steps:
            rest.pop(key, None)
        elif type(rest.get(key)) is dict and rest[key]:
            rest[key] = without(rest[key], [tuple(steps)])
            if not rest[key]:
                del rest[key]
    return rest


def _walk(node: Node) -> Iterator[Node]:
    yield node
    for child in children(node, _INNER):
        yield from _walk(child)


def children(node: Node, keys: Iterable[str]) -> Iterator[Node]:
    for key in keys:
        inner = node.get(key, ())
        if isinstance(inner, dict):
            inner = inner.values() if key in ("choices", "fields") else [inner]
        for child in inner:
            child = child[0] if isinstance(child, tuple) else child  # a choice with its label
            if isinstance(child, dict):
                yield child


def layout_of(node: Node) -> Layout:
    config = node.get("config", {})
    cls = node.get("cls", dict)
    if node.get("root_model"):
        return Layout(cls, [])
    while node["type"] not in ("model-fields", "dataclass-args", "typed-dict"):
        if "schema" not in node:
            return Layout(cls, [])
        node = node["schema"]
    fields = node["fields"]
    named = (
        fields.items()
        if isinstance(fields, dict)
        else [(field["name"], field) for field in fields if not field.get("init_only")]
    )
    is_open = "allow" in (node.get("extra_behavior"), config.get("extra_fields_behavior"))
    return Layout(
        cls,
        [_field(name, field, config) for name, field in named],
        is_open=is_open,
        bytes_mode=config.get("ser_json_bytes", "utf8"),
    )


def _field(name: str, node: Node, config: Node) -> Field:
    alias = node.get("validation_alias") if config.get("validate_by_alias", True) else None
    paths = [[alias or name]] if not isinstance(alias, list) else alias if isinstance(alias[0], list) else [alias]
    by_name = [[name]] if config.get("validate_by_name") else []
    excluded = bool(node.get("serialization_exclude") or node.get("serialization_exclude_if"))
    key = node.get("serialization_alias") or name
    has_former_name = [key] in paths + by_name and any(path != [key] for path in paths)
    return Field(name, key, tuple(map(tuple, paths + by_name)), excluded, node["schema"], has_former_name)


def _expires(node: Node) -> bool:
    return bool(node.get("now_op") == "future")


def _writes_as_any(node: Node) -> bool:
    function = node.get("serialization", {}).get("function")
    return node.get("serialization", {}).get("type") == "any" or "SerializeAsAny" in getattr(
        function, "__qualname__", ""
    )


def _revalidates(node: Node) -> bool:
    return "always" in (node.get("revalidate_instances"), node.get("config", {}).get("revalidate_instances"))


def _serializer_module(node: Node) -> str | None:
    function = node.get("serialization", {}).get("function")
    return None if function is None else getattr(function, "__module__", None) or ""


def _is_secret(node: Node) -> bool:
    return _serializer_module(node) == "pydantic.types" and "secret" in node["serialization"]["function"].__name__


def has_own_serializer(node: Node) -> bool:
    module = _serializer_module(node)
    return module is not None and not module.startswith("pydantic.")


def _compares_all(cls: Any) -> bool:
    if issubclass(cls, BaseModel):
        return bool(cls.__eq__ is BaseModel.__eq__)
    is_generated = (
        cls.__dataclass_params__.eq
        and hasattr(cls.__eq__, "__code__")
        and cls.__eq__.__code__.co_filename.startswith("<string")
    )
    return is_generated and all(field.compare for field in dataclasses.fields(cls))
