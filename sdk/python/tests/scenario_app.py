"""The session types of sdk/testdata/scenarios.json. sdk/typescript/test/scenario-app.js is the same app."""

import asyncio
import inspect
import math
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any

import baton

#: The idempotency key of each run, by session and label. It is outside of the sessions, so it also has the runs that fail.
runs = defaultdict(lambda: defaultdict(list))


@dataclass
class State:
    log: list[str] = field(default_factory=list)
    permissions: dict[str, str | None] = field(default_factory=dict)
    hooks: dict[str, Any] = field(default_factory=dict)


def fail(run, code=None, message="no", repeat=1, first=math.inf, permanent=False):
    if run > first:
        return
    if code:
        raise baton.AppError(code, message * repeat, permanent=permanent)
    raise (baton.PermanentError if permanent else RuntimeError)(message * repeat)


def describe(error):
    return (
        f"{error.code}: {len(error.message.encode())} bytes"
        if len(error.message) > 50
        else f"{error.code}: {error.message}"
    )


async def log_output(tx, _):
    tx.state.log.append(f"{len((await tx.output('work')).items)} outputs")


def set_alarms(tx, alarms):
    for alarm in alarms:
        every = alarm["everyMs"] / 1000 if "everyMs" in alarm else None
        tx.set_alarm(ring, alarm["do"], key=alarm.get("key", ""), after=alarm["afterMs"] / 1000, every=every)


TRANSACTION_ACTIONS = {
    "log": lambda tx, text: tx.state.log.append(text),
    "logCaller": lambda tx, _: tx.state.log.append(
        f"identity {tx.identity}, member {tx.member.id if tx.member else 'none'}"
    ),
    "logOutput": log_output,
    "push": lambda tx, value: tx.push("news", value),
    "setAlarms": set_alarms,
    "cancelAlarm": lambda tx, key: tx.cancel_alarm("ring", key=key),
    "startTask": lambda tx, task: tx.start_task(
        hasty if task.get("name") == "hasty" else work, task["do"], key=task.get("key", "")
    ),
    "cancelTask": lambda tx, key: tx.cancel_task("work", key=key),
    "send": lambda tx, message: tx.send(tx.session, "run", message["do"]),
    "grant": lambda tx, permissions: tx.state.permissions.update(permissions),
    "expel": lambda tx, user: tx.expel(user),
    "onFailure": lambda tx, program: tx.state.hooks.update(failure=program),
    "onExpiry": lambda tx, program: tx.state.hooks.update(expiry=program),
    "onJoin": lambda tx, program: tx.state.hooks.update(join=program),
    "logMembers": lambda tx, _: tx.state.log.append("members: " + " ".join(member.id for member in tx.members)),
    "close": lambda tx, _: tx.destroy(),
}

TASK_ACTIONS = {
    "emit": lambda t, value: t.emit([value, t.resume]),
    "checkpoint": lambda t, value: t.checkpoint(value),
    "call": lambda t, program: t.call("runInternal", program),
    "hang": lambda t, _: asyncio.Future(),
}


async def execute(actions, context, key, program):
    """Runs the actions of a program, and returns its `result`."""
    run = 0
    for name, argument in (program or {}).items():
        if name == "count":
            runs[context.session][argument].append(key)
            run = len(runs[context.session][argument])
        elif name == "fail":
            fail(run, **argument)
        elif name in ("returnFirst", "returnAfter"):
            if run <= argument if name == "returnFirst" else run > argument:
                return None
        elif name == "next":
            await execute(actions, context, key, argument)
        elif name == "result":
            return argument
        elif inspect.isawaitable(outcome := actions[name](context, argument)):
            await outcome


async def run(tx, program):
    await execute(TRANSACTION_ACTIONS, tx, tx.fence.idempotency_key, program)


async def run_internal(tx, program):
    await run(tx, program)


async def read(view, _):
    return view.state.log


async def ring(tx, program):
    await run(tx, program)


async def work(t, program):
    return await execute(TASK_ACTIONS, t, t.idempotency_key, program)


async def hasty(t, program):
    return await work(t, program)


async def done(tx, outcome):
    """A task's result is the program of its `done`."""
    if outcome.error:
        tx.state.log.append(f"task has ended: {describe(outcome.error)}")
    else:
        await run(tx, outcome.result)


def define(name, ttl=3600):
    type = baton.SessionType(name, ttl=ttl, state=State)
    type.call(run)
    type.call(name="runInternal", internal=True)(run_internal)
    type.query(read)
    type.alarm(ring)
    type.done(type.task(backoff=0.01)(work))(done)
    type.done(type.task(attempts=2, timeout=1, backoff=0.01)(hasty))(done)
    return type


bare = define("bare")
hooked = define("hooked")
brief = define("brief", ttl=2)


@brief.on_create
async def create(tx):
    tx.state.log.append(f"created by {tx.identity}")


@hooked.on_failure
async def record_failure(tx, failure):
    tx.state.log.append(f"{failure.kind} {failure.name}/{failure.key} has failed: {describe(failure.error)}")
    await run(tx, tx.state.hooks.get("failure"))


@brief.on_expiry
@hooked.on_expiry
async def expire(tx):
    await run(tx, tx.state.hooks.get("expiry"))


@hooked.on_join
async def join(tx, member):
    tx.state.log.append(f"{member.id} joins")
    await run(tx, tx.state.hooks.get("join"))


@hooked.on_leave
async def leave(tx, member):
    tx.state.log.append(f"{member.id} leaves")


@hooked.authorize_open
async def authorize_open(applicant):
    return applicant.user == "olga"


@hooked.authorize
async def authorize(login):
    permission = "close" if login.user == login.opener else login.state.permissions.get(login.user)
    if permission == "fail":
        raise RuntimeError("no")
    if permission == "banned":
        raise baton.AppError("banned")
    return permission
