"""Ignore files say what they say to git, but for the differences that docs/ignoring.md names."""

from __future__ import annotations

from pathlib import Path

import pytest

from .gitoracle import Trees, differences

_SETS = 400
"""Sets of files that are generated; `python -m tests.unit.store.ignore.gitoracle` compares more."""


@pytest.mark.system
def test_what_is_ignored_is_what_git_ignores(tmp_path: Path) -> None:
    assert list(differences(tmp_path / "trees", _SETS)) == []


def test_a_difference_is_found_and_told_with_few_lines(tmp_path: Path) -> None:
    """Given a line that is too long for us among others, when both are compared, then it alone is left."""
    trees = Trees(tmp_path / "trees", 1)
    name = next(path for path in trees.trees[0] if b"/" not in path and path.isalnum())
    files = {b"": b"x\n" + name + b"*" * 300 + b"\n!y"}
    (found,) = trees.compare({0: files})
    assert name in found.git and not found.ours
    assert trees.reduced(0, files).files == {b"": name + b"*" * 300}
