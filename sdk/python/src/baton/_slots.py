"""What the annotation says about one part of a value."""

from collections.abc import Iterable
from typing import Any

from ._schema import Layout, Node, Schema, children, has_own_serializer, layout_of

_ALTERNATIVES = ("schema", "lax_schema", "json_schema", "steps", "choices")
_ELEMENTS = ("items_schema", "values_schema", "arguments_schema", "fields")
_PARSERS = ("function-before", "function-wrap", "function-plain")


class Slot:
    """The place of a part in its type. For a union, and for the elements of a tuple, it has the properties of all members."""

    def __init__(self, schema: Schema, nodes: Iterable[Node], parent: "Slot | None" = None) -> None:
        self.schema = schema
        self._nodes: list[Node] = []
        for node in nodes:
            self._add(node)
        kinds = {node.get("type", "") for node in self._nodes}
        self._typed_dicts = [layout_of(node) for node in self._nodes if node.get("type") == "typed-dict"]
        self._inner: dict[tuple[type, Any], Slot] = {}
        #: A validator sees the stored JSON of the part, and may use keys that are no fields.
        self.parses = not kinds.isdisjoint(_PARSERS) or any(node.get("custom_init") for node in self._nodes)
        #: A validator of something that contains the part may have put it here.
        self.may_move: bool = parent is not None and parent.may_reshape
        #: A validator may have moved, added or dropped parts of the part.
        self.may_reshape: bool = (
            self.may_move
            or self.parses
            or "function-after" in kinds
            or any(node.get("post_init") for node in self._nodes)
        )
        #: The JSON of the part need not have the part's structure.
        self.is_serialized: bool = (
            (parent is not None and parent.is_serialized)
            or "json" in kinds
            or any(map(has_own_serializer, self._nodes))
        )

    def inner(self, value: Any, place: Any) -> "Slot":
        """Returns the slot of what the JSON of a value has at a key or an index."""
        record = self.schema.layout(value)
        layouts = [record] if record else self._typed_dicts
        key = type(value), place if any(place in layout.keys for layout in layouts) else None
        if key not in self._inner:
            nodes = [field.node for layout in layouts for field in layout.fields.values() if field.key == place]
            if not record:
                containers = [
                    node
                    for node in self._nodes
                    if node.get("type") not in ("model-fields", "dataclass-args", "typed-dict")
                ]
                nodes += [child for node in containers for child in children(node, _ELEMENTS)]
            self._inner[key] = Slot(self.schema, nodes, self)
        return self._inner[key]

    def typed_dicts(self, value: Any) -> list[Layout]:
        """Returns the TypedDicts of which a value in this slot may be one."""
        return [
            layout
            for layout in self._typed_dicts
            if isinstance(value, dict) and (layout.is_open or value.keys() <= layout.fields.keys())
        ]

    def _add(self, node: Node) -> None:
        if any(node is other for other in self._nodes):
            return
        self._nodes.append(node)
        if node.get("schema_ref") in self.schema.definitions:
            self._add(self.schema.definitions[node["schema_ref"]])
        for child in children(
            node, (*_ALTERNATIVES, "arguments_schema") if node.get("type") == "call" else _ALTERNATIVES
        ):
            self._add(child)
