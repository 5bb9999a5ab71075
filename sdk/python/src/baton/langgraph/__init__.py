"""A LangGraph checkpointer that keeps threads in the collections of a session; see docs/guides/langgraph.md."""

from ._saver import BatonSaver
from ._store import keep_checkpoints

__all__ = ["BatonSaver", "keep_checkpoints"]
