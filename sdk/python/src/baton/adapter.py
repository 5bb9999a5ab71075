"""Functions with which the adapter of a library checks that the library's serializer returns a value unchanged."""

from ._comparison import are_same_beside_fields, is_equal
from ._parts import descendants, is_model, is_record, named_parts, unwrap

__all__ = ["are_same_beside_fields", "descendants", "is_equal", "is_model", "is_record", "named_parts", "unwrap"]
