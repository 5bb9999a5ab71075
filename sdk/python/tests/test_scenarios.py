"""The test kit follows the same scenarios as real nodes; see sdk/testdata/README.md."""

import contextlib
import json
import uuid
from pathlib import Path

import pytest
import scenario_app

import baton
from baton.testing import TestSession

SCENARIOS = json.loads((Path(__file__).parents[2] / "testdata" / "scenarios.json").read_text(encoding="utf-8"))


class OnKit:
    """Has a method for each kind of step."""

    def __init__(self, type):
        self.id = f"{type.name}:{uuid.uuid4()}"
        self.session = TestSession(type, id=self.id, identity="olga")
        self.tabs = {}
        self.kept = 0

    async def call(self, step):
        caller = self.tabs[step["as"]] if "as" in step else self.session
        await caller.call(step.get("method", "run"), step["call"])

    async def query(self, step):
        await self.tabs[step["as"]].call(step["query"])

    async def login(self, step):
        with pytest.raises(baton.BatonError) if step.get("hookFails") else contextlib.nullcontext():
            self.tabs[step["login"]] = await self.session.login(step["login"])

    async def leave(self, step):
        if tab := self.tabs.get(step["leave"]):
            await tab.leave()

    async def advance(self, step):
        """The kit raises where a node keeps a failure, and retries the failure when it is asked again."""
        self.kept = 0
        for work in self.session.run_tasks, lambda: self.session.advance(step.get("advance", 0) / 1000):
            try:
                await work()
            except baton.BatonError:
                self.kept += 1

    retry = advance

    async def expire(self, step):
        await self.session.expire()

    async def expect(self, step):
        expected = step["expect"]
        runs = scenario_app.runs[self.id]
        observed = {
            "log": self.session.state.log,
            "kept": self.kept,
            "exists": not self.session.closed,
            "pushes": {
                user: [push.value for push in self.tabs.get(user, self.session).pushes]
                for user in expected.get("pushes", ())
            },
            "runs": {label: len(keys) for label, keys in runs.items()},
            "keys": {label: len(set(keys)) for label, keys in runs.items()},
        }
        assert {name: observed[name] for name in expected} == expected


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario["name"])
async def test_scenario(scenario):
    if reason := scenario.get("notInPython"):
        pytest.skip(reason)
    target = OnKit(getattr(scenario_app, scenario.get("type", "hooked")))
    for step in scenario["steps"]:
        error = None
        try:
            await getattr(target, next(name for name in step if name != "as"))(step)
        except baton.BatonError as raised:
            error = f"{raised.code} {getattr(raised, 'app_code', '')}".strip()
        assert error == step.get("error"), step
