"""Runs handlers on sessions in memory, with the code that runs them in an app.

session = TestSession(cart, identity="ada")
await session.call(add, Item(sku="tea"))
await session.run_tasks()
assert session.state.paid
"""

from ._session import TestPush, TestSession, TestTab

__all__ = ["TestPush", "TestSession", "TestTab"]
