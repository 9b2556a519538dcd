"""Each test and each path that a page names exists."""

from __future__ import annotations

import ast
import re
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PAGES = sorted([*ROOT.glob("docs/**/*.md"), *ROOT.glob("*.md")])


@cache
def names_in(place: str) -> tuple[str, ...]:
    """The names of all tests in a file or below a directory."""
    path = ROOT / place
    files = [path] if path.is_file() else path.rglob("test_*.py")
    nodes = [node for file in files for node in ast.walk(ast.parse(file.read_text()))]
    functions = [node.name for node in nodes if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    return tuple(name for name in functions if name.startswith("test_"))


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_what_a_page_names_below_tests_exists(page: Path) -> None:
    for place, name in re.findall(r"`(tests/[\w/.-]+?)(?:::(\w+))?`", page.read_text()):
        assert (ROOT / place).exists(), place
        assert not name or name in names_in(place), f"{place}::{name}"
