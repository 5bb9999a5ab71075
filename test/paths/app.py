"""The handlers of handlers_test.go, in an app. Their names are those of app.mjs."""

import asyncio
import sys
from dataclasses import dataclass, field

import baton


@dataclass
class State:
    n: int = 0
    users: dict[str, str] = field(default_factory=dict)


@dataclass
class Input:
    sleepMs: int = 0
    replyBytes: int = 0
    user: str = ""
    permission: str = ""
    pushes: int = 1


python = baton.SessionType("python", ttl=3600, state=State, relay=["app.cursor"])


@python.authorize
async def admit(login):
    return "doc" in login.session and ("close" if login.user == login.opener else login.state.users.get(login.user))


@python.authorize_open
async def may_open(applicant):
    return applicant.session.endswith(applicant.user)


@python.call(name="app.share")
async def share(tx, input: Input):
    tx.state.users[input.user] = input.permission
    tx.expel(input.user)
    return await add(tx, Input())


@python.call(name="app.whisper")
async def whisper(tx, input: Input):
    tx.state.n += 1
    for _ in range(input.pushes):
        tx.push_to(input.user or tx.member.tab, "counted", tx.state.n)
    return {"n": tx.state.n, "tab": tx.member.tab}


@python.call(name="app.add")
async def add(tx, input: Input):
    await asyncio.sleep(input.sleepMs / 1000)
    tx.state.n += 1
    tx.push("counted", tx.state.n)
    return {"n": tx.state.n, "padding": "x" * input.replyBytes}


@python.query(name="app.count")
async def count(view):
    return {"n": view.state.n}


async def main():
    async with baton.serve(python, grace=0):
        await asyncio.to_thread(sys.stdin.read)


asyncio.run(main())
