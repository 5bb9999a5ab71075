"""Runs handlers on sessions in memory. The code of an app runs them, and the code of a node commits them.

    session = TestSession(cart, identity="ada")
    await session.call(add, Item(sku="tea"))
    await session.run_tasks()
    assert session.state.paid

The kit starts `baton test-engine`. It finds the program `baton` by BATON_BIN, or else in PATH.
"""

from ._engine import EngineError
from ._records import TestPush
from ._session import TestCluster, TestFollowed, TestSession, TestStream, TestTab

__all__ = ["EngineError", "TestCluster", "TestFollowed", "TestPush", "TestSession", "TestStream", "TestTab"]
