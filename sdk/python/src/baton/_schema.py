"""What the annotation of a value declares: the JSON keys of its fields, and which of them callers must not get.

It is read from `TypeAdapter.core_schema`, whose format is that of the public module `pydantic_core.core_schema`.
"""

import dataclasses
import functools
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from pydantic import BaseModel, ConfigDict, PydanticUndefinedAnnotation, PydanticUserError, TypeAdapter
from pydantic.dataclasses import is_pydantic_dataclass

Node = Mapping[str, Any]

#: The keys under which a node has other nodes.
_INNER = (
    "schema items_schema keys_schema values_schema extras_schema arguments_schema lax_schema json_schema steps"
    " definitions choices fields"
).split()


def always(value: Any) -> bool:
    """Is the condition of a field with exclude=True."""
    return True


class Field(NamedTuple):
    #: The key under which the field is written.
    key: str
    #: Returns whether Pydantic leaves out a value of the field. It is None for a field that is always written.
    excludes: Callable[[Any], bool] | None
    #: The setting ser_json_bytes of the field's class.
    bytes_mode: str = "utf8"


class Schema:
    def __init__(self, root: Node) -> None:
        #: The fields of each model, dataclass and TypedDict, by their names.
        self._fields: dict[type, dict[str, Field]] = {}
        #: The names of the computed fields of each class, unless their results are scalars.
        self.computed: dict[type, list[str]] = {}
        #: The names and keys of the excluded fields.
        self._hidden: set[str] = set()
        #: Pydantic's dump may lack something: the type has an excluded field, or a serializer such as that of a secret.
        self.may_hide = False
        #: The type has a model, a dataclass or a TypedDict that does not keep the fields which it does not declare.
        self.drops_fields = False
        #: Parsing runs code of the application, so the same JSON may give different values.
        self.runs_code = False
        #: Why callers might get an excluded field, or the empty string.
        self.exposure = ""
        #: Why a stored value could not be read later, or the empty string.
        self.expiry = ""
        #: The classes in which code or a setting may make one field depend on another. None stands for all.
        self.entangled: set[type | None] = set()
        for node, owner, name in _walk(root, {}, ""):
            self._note_dependence(node, owner, name)
            place = f"{owner['cls'].__name__}.{name}" if owner.get("cls") else "the value"
            if node.get("type") in ("model-field", "dataclass-field", "typed-dict-field"):
                self._add_field(node, owner, name, place)
            for field in node.get("computed_fields", ()):
                if field["return_schema"]["type"] not in ("str", "int", "float", "bool"):
                    self.computed.setdefault(owner["cls"], []).append(field["property_name"])
            self._note_node(node, place)

    def fields(self, cls: type) -> dict[str, Field]:
        """Returns the fields of a model or a dataclass, also of one that the annotation does not name."""
        return self._fields.get(cls) or schema_of(cls)._fields.get(cls, {})

    def format_path(self, path: Iterable[Any]) -> str:
        """Ends the path at an excluded field, because the keys of an excluded dict are hidden too."""
        steps = []
        for step in map(str, path):
            steps.append(step)
            if step in self._hidden and len(steps) > 1:
                break
        return ".".join(steps)

    def _add_field(self, node: Node, owner: Node, name: str, place: str) -> None:
        cls = owner.get("cls") or dict
        excludes = always if node.get("serialization_exclude") else node.get("serialization_exclude_if")
        bytes_mode = owner.get("config", {}).get("ser_json_bytes", "utf8")
        field = Field(node.get("serialization_alias") or name, excludes, bytes_mode)
        self._fields.setdefault(cls, {})[name] = field
        if not excludes:
            return
        self.may_hide = True
        self._hidden |= {name, field.key}
        # Pydantic writes an instance without an annotation by its class, and only these classes know their exclusions.
        if not (issubclass(cls, BaseModel) or is_pydantic_dataclass(cls)):
            self.exposure = _describe_exposure(place)

    def _note_dependence(self, node: Node, owner: Node, name: str) -> None:
        kind = node.get("type", "")
        serializer = node.get("serialization", {})
        if kind in ("model", "dataclass"):
            keeps_extras = node.get("config", {}).get("extra_fields_behavior") == "allow"
            if keeps_extras or serializer or any(map(node.get, ("post_init", "custom_init", "root_model"))):
                self.entangled.add(node["cls"])
        elif kind.startswith("function-") and (name in ("", "root") or node["function"]["type"] == "with-info"):
            self.entangled.add(owner.get("cls"))  # a validator of a whole class, or one that gets the other fields
        elif (
            serializer.get("is_field_serializer")
            or any(map(node.get, ("computed_fields", "default_factory_takes_data", "serialization_exclude_if")))
            or node.get("validation_alias") != node.get("serialization_alias")
        ):
            self.entangled.add(owner.get("cls"))

    def _note_node(self, node: Node, place: str) -> None:
        kind = node.get("type", "")
        if "serialization" in node or kind == "function-plain":
            self.may_hide = True
        if kind in ("model", "dataclass", "typed-dict"):
            self.drops_fields |= node.get("config", {}).get("extra_fields_behavior") != "allow"
        has_factory = node.get("default_factory", list) not in (list, dict, set)
        if has_factory or kind.startswith("function-") or node.get("post_init") or node.get("custom_init"):
            self.runs_code = True
        if node.get("now_op") == "future":
            self.expiry = (
                f"{place} must lie in the future, so it could not be read once its time has passed:"
                " use datetime or date, and check the time in the handler"
            )
        if kind == "generator":
            self.expiry = f"{place} is an Iterable, which could be read only once: use a list"


@functools.lru_cache(maxsize=1024)
def list_adapter(cls: Any) -> TypeAdapter[Any]:
    """Returns an adapter for lists of a model or a dataclass. One for the class itself would not take a config."""
    return TypeAdapter(list[cls], config=ConfigDict(arbitrary_types_allowed=True))


@functools.lru_cache(maxsize=1024)
def schema_of(cls: Any) -> Schema:
    """Returns the schema of a model or a dataclass."""
    try:
        return Schema(list_adapter(cls).core_schema)
    except (PydanticUserError, PydanticUndefinedAnnotation):
        pass
    # Pydantic writes a dataclass even if it cannot resolve the annotations. Their text is all that is known then.
    schema = Schema({})
    for field in dataclasses.fields(cls) if dataclasses.is_dataclass(cls) else ():
        if "exclude" in f"{field.type} {field.default} {field.metadata}":
            schema.exposure = _describe_exposure(f"{cls.__name__}.{field.name}")
    return schema


def _describe_exposure(place: str) -> str:
    return f"{place} is excluded, but Pydantic would show it in a push: make its class a Pydantic model"


def _walk(node: Node, owner: Node, name: str) -> Iterator[tuple[Node, Node, str]]:
    """Yields a node and all nodes within it, each with the node of its class and the name of its field."""
    yield node, owner, name
    if node.get("type") in ("model", "dataclass", "typed-dict"):
        owner = node
        name = "root"  # a RootModel has no node for its field
    for key in _INNER:
        inner = node.get(key, ())
        if isinstance(inner, dict) and key == "fields":
            inner = [{"name": field_name, **field} for field_name, field in inner.items()]
        elif isinstance(inner, dict):
            inner = inner.values() if key == "choices" else [inner]
        for child in inner:
            child = child[0] if isinstance(child, tuple) else child  # a choice with its label
            if isinstance(child, dict):
                yield from _walk(child, owner, child.get("name", name) if key == "fields" else name)
