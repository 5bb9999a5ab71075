"""Checked by mypy, not run. mypy reports an ignore comment that hides no error."""

import baton


def blocking(session: baton.Session) -> int:
    session.call("add", opn=True)  # type: ignore[call-arg]
    session.incr("n", "1")  # type: ignore[arg-type]
    return session.incr("n", by=2)


async def awaitable(session: baton.AsyncSession) -> str:
    session.close()  # type: ignore[unused-coroutine]
    return await session.open(ttl=60)
