"""Runs the Python programs of the guides, and holds sdk/HANDLERS.md to the package."""

import inspect
import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import BATON, running

import baton

ROOT = Path(__file__).parents[3]


@pytest.fixture
def programs(tmp_path):
    """A folder with the examples, and with the blocks of the guide to LangGraph that begin with the name of a file."""
    shutil.copytree(ROOT / "examples" / "guides" / "python", tmp_path, dirs_exist_ok=True)
    text = (ROOT / "docs" / "guides" / "langgraph.md").read_text(encoding="utf-8")
    for name, code in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", text, re.DOTALL):
        (tmp_path / name).write_text(code, encoding="utf-8")
    return tmp_path


@pytest.mark.slow
def test_programs_have_strict_types_and_pass_their_tests(programs):
    subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", "--cache-dir", ROOT / "bin" / "mypy-cache", "."],
        cwd=programs,
        check=True,
    )
    subprocess.run([sys.executable, "-m", "pytest", "-q", "testing.py"], cwd=programs, check=True)


@pytest.mark.nodes
def test_cart_is_reloaded(programs):
    with running(
        [BATON, "dev", "--port", "0", "--json", "--", sys.executable, "handlers.py"],
        cwd=programs,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as dev:
        with baton.BackEnd(json.loads(dev.stdout.readline())["urls"], "dev", timeout=60) as client:
            cart, app = client.session("cart:1"), programs / "handlers.py"
            assert cart.call("add", {"sku": "tea", "cents": 5}, open=True) == 1
            app.write_text(app.read_text().replace("+= item", "+= 10 * item"))
            assert any(line == "baton: leaving\n" for line in dev.stderr)
            assert any(line.startswith("baton: connected to") for line in dev.stderr)
            assert cart.call("add", {"sku": "tea", "cents": 1}) == 2
            assert cart.query("total") == 15


def test_agent_with_an_approval(cluster, programs):
    with cluster.running([sys.executable, "agent.py"], cwd=programs):
        talk = subprocess.run(
            [sys.executable, "talk.py"],
            cwd=programs,
            env=cluster.env,
            input="Hello\ny\n",
            capture_output=True,
            text=True,
        )
        cluster.run("session", "close", "agent:ada")
    assert re.fullmatch(r"> Dear team: Hello\nSend this\? \[y/n\] Sent\.\n> ", talk.stdout), talk


def test_table_of_features_has_the_api_and_nothing_else():
    def public(cls, prefix):
        return {prefix + name for name in dir(cls) if not name.startswith("_")}

    required = public(baton.SessionType, "@") | public(baton.Tx, "tx.")
    functions = {
        "SessionType": baton.SessionType.__init__,
        "call": baton.SessionType.call,
        "query": baton.SessionType.query,
        "send": baton.Tx.send,
        "set_alarm": baton.Tx.set_alarm,
    }
    options = {
        f"{name}.{option}" for name, function in functions.items() for option in inspect.signature(function).parameters
    }
    rows = [
        line.split("|")
        for line in (ROOT / "sdk" / "HANDLERS.md").read_text(encoding="utf-8").splitlines()
        if line.startswith("| ")
    ]
    named = {name for row in rows for name in re.findall("`(.+?)`", row[rows[0].index(" Python ")])}
    assert named - required - options - public(baton.Task, "t.") - public(baton, "baton.") == set(), (
        "these do not exist"
    )
    assert required - named == set(), "add these to test/application/features_test.go"
