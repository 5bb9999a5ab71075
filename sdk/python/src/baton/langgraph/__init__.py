"""Runs the graphs of LangGraph in sessions, and keeps their threads there; see docs/guides/langgraph.md."""

from ._agent import Agent, Ended, Status
from ._keys import idempotency_key, idempotency_key_blocking
from ._questions import Question
from ._saver import BatonSaver
from ._store import keep_checkpoints

__all__ = [
    "Agent",
    "BatonSaver",
    "Ended",
    "Question",
    "Status",
    "idempotency_key",
    "idempotency_key_blocking",
    "keep_checkpoints",
]
