"""Rules for the code that neither ruff nor import-linter sees."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
PRIVATE = re.compile(r"""setattr\([^"'\n]+["']_[a-zA-Z]""")
TESTS = re.compile(r"^\s*(from|import) tests\b(?!\.rig\b)")


def lines_like(pattern: re.Pattern[str], folder: str) -> list[str]:
    return [
        f"{file.relative_to(ROOT)}:{number}"
        for file in sorted((ROOT / folder).rglob("*.py"))
        for number, line in enumerate(file.read_text().splitlines(), 1)
        if pattern.search(line)
    ]


def test_no_test_replaces_a_private_name() -> None:
    """ruff sees a private attribute (SLF001), but not one that is named in a string."""
    assert lines_like(PRIVATE, "tests") == []


def test_no_tool_needs_the_tests() -> None:
    """What both need is in tests/rig. Only the generators print what the tests assert."""
    others = [line for line in lines_like(TESTS, "tools") if not line.startswith("tools/generators/")]
    assert others == lines_like(re.compile(r"^\s*(from|import) tests\b"), "l2sync") == []


def test_no_message_takes_an_exception_for_false() -> None:
    """An exception is true also if its message is empty. `reason_of` gives a text in any case."""
    assert lines_like(re.compile(r"\{(error|exc) or "), "l2sync") == []
