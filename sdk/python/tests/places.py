"""Writes a value to each place that takes one, and reads it back, in the test kit."""

from dataclasses import dataclass
from typing import Any, Optional

from pydantic import create_model

import baton
from baton.testing import TestCluster

PLACES = ["state", "item", "input", "task", "result", "alarm", "message", "reply"]


@dataclass
class Refused:
    message: str


class Version:
    """One version of an app. Its state and its items have one annotation, and it runs any function as a call or a query."""

    def __init__(self, state, item=int, state_version=0):
        self.type = baton.SessionType("s", ttl=3600, state=state, state_version=state_version)
        self.items = baton.Map("items", item)
        self.type.call(name="call")(self._handler())
        self.type.query(name="query")(self._handler())
        self.cluster = TestCluster(self.type)
        self.session = self.cluster.open(self.type, "s:test")

    def _handler(self):
        async def run(context):
            result = self._function(context)
            self._result = await result if hasattr(result, "__await__") else result

        return run

    async def call(self, function, kind="call"):
        """Returns the function's own result, which has not been JSON."""
        self._function = function
        await self.session.call(kind)
        return self._result

    async def query(self, function):
        return await self.call(function, "query")

    @property
    def stored(self):
        return self.session._record.state

    @stored.setter
    def stored(self, state):
        self.cluster._driver.plant(self.session._record, state, self.type._definition.state_version)

    def take_over(self, other):
        """Continues with what another version has stored."""
        self.cluster = other.cluster
        self.cluster._driver.replace_app([self.type])
        self.session = self.cluster.session(self.type, "s:test")
        return self


def state_with(annotation):
    return create_model("State", value=(Optional[annotation], None))


async def pass_through(place, annotation, value):
    """Returns what comes back, or Refused. A write that is accepted and cannot be read fails the test."""
    try:
        app = Version(state_with(annotation if place == "state" else Any), annotation if place == "item" else int)
    except TypeError as refusal:
        return Refused(str(refusal))
    got = []

    def receiver():
        async def take(context, input: annotation):
            got.append(input)

        return take

    async def give(context) -> annotation:
        return value

    async def take_outcome(tx, outcome):
        got.append(Refused(outcome.error.message) if outcome.error else outcome.result)

    async def ask(t):
        try:
            reply = await (t.call(take, value) if place == "input" else t.call(give))
            got.extend([reply] if place == "reply" else [])
        except (ValueError, baton.AppError) as refusal:
            got.append(Refused(str(refusal)))

    take = getattr(app.type, place if place in ("task", "alarm") else "call")(receiver())
    app.type.task(ask)
    if place == "result":
        app.type.done(app.type.task(attempts=1)(give))(take_outcome)
    elif place == "reply":
        app.type.query(give)
    write = {
        "state": lambda tx: setattr(tx.state, "value", value),
        "item": lambda tx: app.items.set(tx, "key", value),
        "task": lambda tx: tx.start_task(take, value),
        "result": lambda tx: tx.start_task(give),
        "alarm": lambda tx: tx.set_alarm(take, value, after=1),
        "message": lambda tx: tx.send("s:test", take, value),
    }.get(place, lambda tx: tx.start_task(ask))
    try:
        await app.call(write)
    except baton.InvalidRequestError as refusal:
        assert refusal.code == "bad_payload", refusal
        return Refused(refusal.message)
    if place in ("state", "item"):
        return await app.query(lambda view: view.state.value if place == "state" else app.items.get(view, "key"))
    await (app.session.advance(1) if place == "alarm" else app.session.run_tasks())
    [back] = got
    return back
