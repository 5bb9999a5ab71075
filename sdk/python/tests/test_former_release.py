"""Turns that pass between an app of release 0.3 and one of this release. The SDK of 0.3 comes from git."""

import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import pytest
from conftest import ROOT

import baton

STATES = ["running", "failed", "asking"]


@pytest.fixture
def former_sdk(tmp_path):
    releases = dict(line.split() for line in (ROOT / "RELEASE").read_text().splitlines() if not line.startswith("#"))
    archive = subprocess.run(
        ["git", "archive", releases["0.3.0"], "sdk/python/src"], cwd=ROOT, check=True, stdout=subprocess.PIPE
    )
    subprocess.run(["tar", "x"], cwd=tmp_path, input=archive.stdout, check=True)
    return tmp_path / "sdk" / "python" / "src"


def wait_for(condition):
    while not condition():
        time.sleep(0.02)


def wait_for_end(session):
    """Returns the error of the run."""
    wait_for(lambda: not session.query("status")["running"])
    return session.query("status")["error"]


@pytest.fixture
def payments(tmp_path):
    path = tmp_path / "payments"
    path.touch()
    return path


@pytest.fixture
def keys(payments):
    return lambda order: [line.split()[1] for line in payments.read_text().splitlines() if line.startswith(order + " ")]


@pytest.fixture
def app(cluster, payments):
    @contextmanager
    def app(sdk=None, trouble="", graph="state"):
        env = {"PAYMENTS": payments, "TROUBLE": trouble, "GRAPH": graph, **({"PYTHONPATH": sdk} if sdk else {})}
        with cluster.running([sys.executable, Path(__file__).with_name("former_agent.py")], env) as process:
            try:
                yield
            finally:
                process.kill()

    return app


def test_turn_of_the_former_release_never_gets_another_key(cluster, former_sdk, app, payments, keys):
    # The threads "back" have had a turn in this release before a rollback. This release begins the turn of "shared".
    orders = [f"{history}-{state}" for history in ("old", "back") for state in STATES]
    shared = "shared-approval-failed"
    with baton.BackEnd(cluster.urls, cluster.token, timeout=60) as client:
        sessions = {order: client.session(f"former:{order}") for order in [*orders, shared]}
        for session in sessions.values():
            client.create(id=session.id)

        with app():
            for order in [*orders[3:], shared]:
                sessions[order].call("say", order if order == shared else "hello")
                assert wait_for_end(sessions[order]) is None

        with app(former_sdk, trouble="1"):
            sessions[shared].call("go_on")
            assert wait_for_end(sessions[shared]) == "handler_error"
            for order in orders:
                sessions[order].call("say", order)
                wait_for(lambda: keys(order))
                if "running" not in order:
                    wait_for_end(sessions[order])

        paid = payments.read_text()
        with app():
            for order, session in sessions.items():
                if "running" not in order:
                    session.call("go_on")
                assert wait_for_end(session) == "old_turn", order
        assert payments.read_text() == paid

        with app(former_sdk):
            for order in orders:
                sessions[order].call("go_on")
                assert wait_for_end(sessions[order]) is None
                assert keys(order) == keys(order)[:1] * 2

        with app():
            for order, session in sessions.items():
                session.call("say", "next")
                assert wait_for_end(session) is None
                assert session.query("texts")[-2:] == ["next", "paid"] and order in session.query("texts")
                session.destroy()
    assert len(set(keys("next"))) == len(sessions)


def test_former_release_cannot_continue_a_turn_that_has_had_a_key(cluster, former_sdk, app, keys):
    orders = [*STATES, "approval-failed", "pruned-failed"]
    with baton.BackEnd(cluster.urls, cluster.token, timeout=60) as client:
        sessions = {order: client.session(f"former:held-{order}") for order in orders}
        with app(trouble="1"):
            for order, session in sessions.items():
                client.create(id=session.id)
                session.call("say", order)
                if "approval" in order:
                    wait_for_end(session)
                    session.call("go_on")
                wait_for(lambda: keys(order))
                if order != "running":
                    wait_for_end(session)

        with app(former_sdk):
            sessions["pruned-failed"].call("prune")
            for order, session in sessions.items():
                wait_for_end(session)
                session.call("go_on")
                assert (wait_for_end(session), len(keys(order))) == ("handler_error", 1), order

        with app():
            for order, session in sessions.items():
                session.call("go_on")
                assert wait_for_end(session) is None
                assert keys(order) == keys(order)[:1] * 2

        with app(former_sdk):
            for order, session in sessions.items():
                session.call("say", "next")
                assert wait_for_end(session) is None
                assert session.query("texts") == [order, "paid", "next", "paid"]
                session.destroy()


@pytest.mark.parametrize("graph", ["entrypoint", "pregel"])
def test_former_release_cannot_repeat_an_effect_of_any_graph(cluster, former_sdk, app, keys, graph):
    """The entrypoint's app dies at its effect, before the turn has a checkpoint."""
    with baton.BackEnd(cluster.urls, cluster.token, timeout=60) as client:
        session = client.session(f"former:{graph}")
        with app(trouble="1", graph=graph):
            client.create(id=session.id)
            session.call("say", "running")
            wait_for(lambda: keys("running"))

        with app(former_sdk, graph=graph):
            assert wait_for_end(session) == "handler_error"
            session.call("go_on")
            assert (wait_for_end(session), len(keys("running"))) == ("handler_error", 1)

        with app(graph=graph):
            session.call("go_on")
            assert wait_for_end(session) is None
            assert keys("running") == keys("running")[:1] * 2
            session.destroy()
