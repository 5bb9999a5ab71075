"""Runs the Python programs of the guides, and holds docs/reference/handlers.md to the package."""

import inspect
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import BATON, running

import baton

ROOT = Path(__file__).parents[3]

#: The module with the reader's own code, which the guide to workflows imports.
SERVICES = """
from pydantic import BaseModel


class Receipt(BaseModel):
    declined: bool = False


class Bank:
    async def charge(self, cents: int, key: str) -> Receipt:
        return Receipt()

    async def refund(self, receipt: Receipt, key: str) -> None: ...


class Depot:
    async def ship(self, order: str, key: str) -> str:
        return "label"


bank = Bank()
depot = Depot()
"""


@pytest.fixture
def programs(tmp_path):
    """A folder with the blocks that begin with the name of a file. Blocks with the same name are joined."""
    pages = [ROOT / "docs" / "reference" / "python.md", *sorted((ROOT / "docs" / "guides").glob("*.md"))]
    pages.sort(key=lambda page: page.name != "calls.md")  # it begins cart.py, which other guides continue
    text = "".join(page.read_text(encoding="utf-8") for page in pages)
    for name, code in re.findall(r"```python\n# (\w+\.py)\b.*?\n(.*?)```", text, re.DOTALL):
        with open(tmp_path / name, "a", encoding="utf-8") as file:
            file.write(code + "\n\n")
    (tmp_path / "services.py").write_text(SERVICES)
    return tmp_path


@pytest.mark.slow
def test_programs_have_strict_types_and_pass_their_tests(programs):
    subprocess.run(
        [sys.executable, "-m", "mypy", "--strict", "--cache-dir", ROOT / "bin" / "mypy-cache", "."],
        cwd=programs,
        check=True,
    )
    subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=programs, check=True)


@pytest.mark.nodes
def test_quick_start_is_reloaded(programs):
    with running(
        [BATON, "dev", "--port", "0", "--json", "--", sys.executable, "app.py"],
        cwd=programs,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as dev:
        with baton.BackEnd(json.loads(dev.stdout.readline())["urls"], "dev", timeout=60) as client:
            counter, app = client.session("counter:1"), programs / "app.py"
            assert counter.call("add", 5, open=True) == 5
            app.write_text(app.read_text().replace("+= n", "+= 10 * n"))
            assert any(line == "baton: leaving\n" for line in dev.stderr)
            assert any(line.startswith("baton: connected to") for line in dev.stderr)
            assert counter.call("add", 1) == 15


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
        for line in (ROOT / "docs" / "reference" / "handlers.md").read_text(encoding="utf-8").splitlines()
        if line.startswith("| ")
    ]
    named = {name for row in rows for name in re.findall("`(.+?)`", row[rows[0].index(" Python ")])}
    assert named - required - options - public(baton.Task, "t.") - public(baton, "baton.") == set(), (
        "these do not exist"
    )
    assert required - named == set(), "add these to test/application/features_test.go"
