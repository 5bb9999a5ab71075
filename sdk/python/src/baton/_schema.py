"""What Pydantic's core schema says about a type."""

import dataclasses
import functools
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from pydantic import BaseModel, PydanticUndefinedAnnotation, PydanticUserError, TypeAdapter

Node = Mapping[str, Any]

_INNER = ("schema", "items_schema", "keys_schema", "values_schema", "extras_schema", "arguments_schema", "lax_schema", "json_schema",
          "steps", "definitions", "choices", "fields")
_NOT_PARSED = frozenset(["is-instance", "is-subclass", "callable", "generator"])
_EMPTY_FACTORIES = (list, dict, set, frozenset, tuple, str, int, float, bool, bytes)


@dataclass(frozen=True)
class Field:
    name: str
    #: The key under which it is written.
    key: str
    #: The keys from which it is read.
    accepted: frozenset[str]
    excluded: bool
    #: The node that has its default or its factory. It is empty for a required field.
    default: Node

    @property
    def has_factory(self) -> bool:
        """Whether code of the application makes its default."""
        return self.default.get("default_factory", list) not in _EMPTY_FACTORIES


class Layout:
    """The fields of a record, which is a model or a dataclass, or those of a TypedDict."""

    def __init__(self, fields: list[Field]) -> None:
        self.fields = {field.name: field for field in fields}
        self.keys = frozenset(key for field in fields for key in (field.key, *field.accepted))


class Schema:
    """The properties of a type that decide which checks its values need."""

    def __init__(self, root: Node) -> None:
        nodes = list(_walk(root))
        kinds = {node.get("type", "") for node in nodes}
        self._records = {node["cls"]: _layout(node) for node in nodes if node.get("type") in ("model", "dataclass")}
        self.typed_dicts = [_layout(node) for node in nodes if node.get("type") == "typed-dict"]
        self.layouts = [*self._records.values(), *self.typed_dicts]
        fields = [field for layout in self.layouts for field in layout.fields.values()]
        self.has_any = "any" in kinds or any(node.get("config", {}).get("extra_fields_behavior") == "allow" for node in nodes)
        self.has_sets = bool(kinds & {"set", "frozenset"})
        self.has_factories = any(field.has_factory for field in fields)
        self.has_validators = any(kind.startswith("function-") for kind in kinds) or any(node.get("post_init") or node.get("custom_init") for node in nodes)
        self.has_secrets = any(map(_is_secret, nodes))
        #: It has secrets or excluded fields, which callers do not get.
        self.hides = self.has_secrets or any(field.excluded for field in fields)
        #: The keys below which an error message must not go.
        self.hidden_keys = {key for field in fields if field.excluded for key in (field.key, *field.accepted)}
        #: The fields that are written under a key from which they are not read.
        self.misnamed = [f"{cls.__name__}.{field.name}" for cls, layout in self._records.items() for field in layout.fields.values()
                         if field.key not in field.accepted and not field.excluded]
        self.has_serializers = any(map(_has_own_serializer, nodes))
        #: Its author has chosen a JSON form for callers, which need not parse as the same value.
        self.presents = bool(self.has_serializers or self.misnamed or kinds & _NOT_PARSED)
        #: The operator == looks at all fields of its records.
        self.compares_all = all(map(_compares_all, self._records))

    def layout(self, value: object) -> Layout | None:
        """Returns the layout of a record, also of one that the type does not name, or else None."""
        cls: type = type(value)
        return self._records.get(cls) or (_own_layout(cls) if is_record(value) else None)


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


def _own_layout(cls: Any) -> Layout:
    schema = schema_of(cls)
    if schema and cls in schema._records:
        return schema._records[cls]
    names = cls.model_fields if issubclass(cls, BaseModel) else [field.name for field in dataclasses.fields(cls)]
    return Layout([Field(name, name, frozenset([name]), False, {}) for name in names])


def _walk(node: Node) -> Iterator[Node]:
    yield node
    for key in _INNER:
        inner = node.get(key, ())
        if isinstance(inner, dict):
            inner = inner.values() if key in ("choices", "fields") else [inner]
        for child in inner:
            child = child[0] if isinstance(child, tuple) else child  # a choice with its label
            if isinstance(child, dict):
                yield from _walk(child)


def _layout(node: Node) -> Layout:
    config = node.get("config", {})
    if node.get("root_model"):
        return Layout([])
    while node["type"] not in ("model-fields", "dataclass-args", "typed-dict"):
        if "schema" not in node:
            return Layout([])
        node = node["schema"]
    fields = node["fields"]
    named = fields.items() if isinstance(fields, dict) else [(field["name"], field) for field in fields if not field.get("init_only")]
    return Layout([_field(name, field, config) for name, field in named])


def _field(name: str, node: Node, config: Node) -> Field:
    alias = node.get("validation_alias") if config.get("validate_by_alias", True) else None
    paths = [[alias or name]] if not isinstance(alias, list) else alias if isinstance(alias[0], list) else [alias]
    accepted = {path[0] for path in paths} | ({name} if config.get("validate_by_name") else set())
    excluded = bool(node.get("serialization_exclude") or node.get("serialization_exclude_if"))
    default = node["schema"] if node["schema"]["type"] == "default" else {}
    return Field(name, node.get("serialization_alias") or name, frozenset(accepted), excluded, default)


def _serializer_module(node: Node) -> str | None:
    function = node.get("serialization", {}).get("function")
    return None if function is None else getattr(function, "__module__", None) or ""


def _is_secret(node: Node) -> bool:
    return _serializer_module(node) == "pydantic.types" and "secret" in node["serialization"]["function"].__name__


def _has_own_serializer(node: Node) -> bool:
    module = _serializer_module(node)
    return module is not None and not module.startswith("pydantic.")


def _compares_all(cls: Any) -> bool:
    if issubclass(cls, BaseModel):
        return bool(cls.__eq__ is BaseModel.__eq__)
    is_generated = cls.__dataclass_params__.eq and hasattr(cls.__eq__, "__code__") and cls.__eq__.__code__.co_filename.startswith("<string")
    return is_generated and all(field.compare for field in dataclasses.fields(cls))
