"""The adapter uses only public names of Baton, and of LangGraph and LangChain in the versions that are tested."""

import ast
import importlib.metadata
import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

import baton.langgraph
from baton.langgraph._versions import TESTED

SOURCES = {path.name: path.read_text() for path in Path(baton.langgraph.__file__).parent.glob("*.py")}


def is_private(name):
    return name.startswith("_") and name != "_" and not name.endswith("__")


def find_violations(source, own):
    """Yields the private names that a module uses, and what it replaces. `own` has the adapter's attributes."""
    tree = ast.parse(source)
    imports = [node for node in ast.walk(tree) if isinstance(node, (ast.Import, ast.ImportFrom))]
    foreign = [node for node in imports if getattr(node, "level", 0) != 1]
    imported = {alias.asname or alias.name.partition(".")[0] for node in foreign for alias in node.names}
    for node in foreign:
        paths = [f"{getattr(node, 'module', '')}.{alias.name}" for alias in node.names]
        yield from (path for path in paths if any(map(is_private, path.split("."))))
    for node in ast.walk(tree):
        if isinstance(node, ast.Attribute):
            owner = ast.unparse(node.value)
            is_foreign = is_private(node.attr) and not (owner == "self" and node.attr in own)
            is_replaced = not isinstance(node.ctx, ast.Load) and owner.partition(".")[0] in imported
            if is_foreign or is_replaced:
                yield ast.unparse(node)
        elif isinstance(node, ast.Name) and node.id in ("setattr", "delattr"):
            yield node.id
        elif isinstance(node, ast.Constant) and re.fullmatch(r"_+[a-z]\w*", str(node.value)) and is_private(node.value):
            yield node.value  # a key of the config, or an argument of getattr


def find_attributes(source):
    """Returns the private methods and attributes that the classes of a module define."""
    return set(re.findall(r"(?m)^    (?:async )?def (_\w+)", source) + re.findall(r"self\.(_\w+)(?::.*)? = ", source))


def test_no_private_name_is_used_or_replaced():
    own = set().union(*map(find_attributes, SOURCES.values()))
    assert [(name, found) for name, source in SOURCES.items() for found in find_violations(source, own)] == []


def test_no_private_method_is_overridden():
    own = {name for source in SOURCES.values() for name in find_attributes(source) if is_private(name)}
    classes = [baton.langgraph.BatonSaver, baton.langgraph._edits._Draft, baton.langgraph._watcher.Watcher]
    bases = {base for cls in classes for base in cls.__mro__ if base.__module__.startswith("lang")}
    assert {name for base in bases for name in vars(base)} & own == set()


@pytest.mark.parametrize(
    "source",
    [
        "from langgraph.pregel import _runner",
        "import langgraph._internal",
        "from baton._parts import unwrap",
        "from .._parts import unwrap",
        "from .. import _parts",
        "graph._defaults()",
        "self._inherited",
        "config['__pregel_scratchpad']",
        "getattr(saver, '_commits')",
        "from langgraph.pregel import Pregel; Pregel.astream = None",
        "setattr(graph, 'astream', None)",
    ],
)
def test_violation_is_found(source):
    assert list(find_violations(source, set()))


@pytest.mark.parametrize("package", TESTED)
def test_untested_version_is_refused(package, monkeypatch):
    version = importlib.metadata.version
    monkeypatch.setattr(importlib.metadata, "version", lambda name: "1.99.0" if name == package else version(name))
    with pytest.raises(ImportError, match=f"not tested with {package} 1.99.0"):
        importlib.reload(baton.langgraph)


def test_installation_admits_the_tested_versions():
    project = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text())["project"]
    ranges = {one.name: one.specifier for one in map(Requirement, project["optional-dependencies"]["langgraph"])}
    minors = [f"{major}.{minor}" for major in range(6) for minor in range(20)]
    assert {name: tuple(minor for minor in minors if f"{minor}.9" in ranges[name]) for name in TESTED} == TESTED
