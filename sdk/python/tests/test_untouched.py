"""The package changes neither the application's classes nor other packages, and uses no private name of Pydantic."""

import ast
import re
import subprocess
import sys
from pathlib import Path

import baton

SOURCES = sorted(Path(baton.__file__).parent.rglob("*.py"))


def test_classes_and_other_packages_stay_unchanged():
    """Needs a process that has not imported the package yet."""
    program = subprocess.run([sys.executable, Path(__file__).with_name("untouched.py")], capture_output=True, text=True)
    assert (program.returncode, program.stdout) == (0, ""), program.stderr


def test_no_private_name_of_pydantic_and_no_tracing():
    for path in SOURCES:
        text = path.read_text(encoding="utf-8")
        assert not re.findall(r"__pydantic_\w*|__private_attributes__|setprofile|settrace|_getframe", text), path
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, (ast.Import, ast.ImportFrom)):
                names = [f"{getattr(node, 'module', None) or ''}.{alias.name}".lstrip(".") for alias in node.names]
                assert not [name for name in names if name.startswith("pydantic") and "._" in name], path
