"""Added patterns count at once, and removed ones only when the new text has stood for a while."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest

from l2sync.modtree import TreePath
from l2sync.store.ignore import nested_files, removal_delay
from tests.rig.replica import Replica

DELAY = 10


class Tree:
    """A tree with one ignore file, and a clock that only `scan` advances."""

    def __init__(self, replica: Replica, file: Path) -> None:
        self.replica, self.file, self.now = replica, file, 0
        self.rules = replica.store.ignore_rules
        self.rules.removals.delay_ns = DELAY

    def save(self, text: str | None) -> None:
        self.file.unlink() if text is None else self.file.write_text(text)
        self.replica.scan(bytes(self.file.relative_to(self.replica.root)))

    def scan(self, after: int, path: bytes = b"other") -> None:
        self.now += after
        self.replica.scan(path)

    def ignored(self) -> str:
        return "".join(name for name in "abc" if self.rules(TreePath(b"d/" + name.encode()), False))


@pytest.fixture(params=[".", "d"])
def tree(request: pytest.FixtureRequest, replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch) -> Tree:
    host = replica("host")
    made = Tree(host, host.root / request.param / ".l2syncignore")
    monkeypatch.setattr(removal_delay, "time", SimpleNamespace(monotonic_ns=lambda: made.now))
    (host.root / "d").mkdir()
    (host.root / "d/a").write_text("secret")
    made.file.write_text("a\nb\n")
    host.scan()
    return made


@pytest.mark.parametrize(("text", "meanwhile", "later"), [(None, "ab", ""), ("", "ab", ""), ("b\nc", "abc", "bc")])
def test_a_removed_pattern_ends_after_the_delay(tree: Tree, text: str | None, meanwhile: str, later: str) -> None:
    tree.save(text)
    tree.scan(DELAY - 1)
    assert tree.ignored() == meanwhile and b"d/a" not in tree.replica.entries and tree.rules.in_force().is_provisional
    tree.scan(1)
    assert tree.ignored() == later and b"d/a" in tree.replica.entries and not tree.rules.in_force().is_provisional


def test_each_new_text_has_to_stand_for_the_whole_delay(tree: Tree) -> None:
    for text in (None, "", "b\n", "a\nb\nc\n"):
        tree.save(text)
        tree.scan(DELAY - 1)
    assert tree.ignored() == "abc" and b"d/a" not in tree.replica.entries and not tree.rules.removals


def test_a_text_that_is_cut_short_changes_nothing(tree: Tree) -> None:
    tree.save("a\nb\nc\n![abc]\n[a]\n")
    for text in ("a\nb\nc\n", "a\nb\nc\n![abc]\n"):
        tree.save(text)
        assert tree.ignored() == "a"


def test_a_pattern_that_is_added_meanwhile_is_not_expendable_by_an_old_mark(tree: Tree) -> None:
    tree.save("a\n# l2sync: expendable\nb\n")
    tree.save("c\n")
    assert tree.ignored() == "abc" and not tree.rules.expendable(TreePath(b"d/c"), False)


@pytest.mark.parametrize(("count", "length"), [(510, 10), (450, 80)])
def test_a_long_file_stays_within_the_limits_while_its_first_line_changes(tree, count, length):
    others = "".join(f"{number:0{length}}\n" for number in range(count))
    tree.save(f"a\nb\n{others}")
    tree.save(f"first\n{others}a\nc\n")
    assert tree.ignored() == "abc" and not tree.rules.warnings


def test_a_file_that_becomes_invalid_is_not_waited_for(tree: Tree) -> None:
    tree.save(None)
    tree.file.mkdir()
    tree.scan(DELAY)
    assert tree.ignored() == "ab" and not tree.rules.removals


def test_deletions_prolong_the_wait_for_a_missing_nested_file(tree: Tree) -> None:
    (part := tree.replica.root / "d/part").write_text("part")
    tree.scan(0, b"d/part")
    tree.save(None)
    part.unlink()
    tree.scan(DELAY - 1, b"d/part")
    tree.scan(DELAY - 1)
    assert tree.ignored() == ("ab" if tree.file.parent.name == "d" else "")
    tree.scan(1)
    assert not tree.ignored()


def test_a_nested_file_that_grows_counts_toward_the_limit_of_all(replica, monkeypatch):
    monkeypatch.setattr(nested_files, "MAX_TEXT", 100)
    host = replica("host")
    for text in ("a\n", "a" * 60):
        for place in ("d", "e"):
            (host.root / place).mkdir(exist_ok=True)
            (host.root / place / ".l2syncignore").write_text(text)
        host.scan()
    (warning,) = host.store.ignore_rules.warnings
    assert "all ignore files of this tree together" in warning
