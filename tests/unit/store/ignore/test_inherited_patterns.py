"""An ignore file that 70f57991 obeyed goes on holding back what it named, though it no longer counts."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import closing

import pytest

from l2sync.modtree import TreePath
from l2sync.store import TreeOptions
from tests.rig.replica import Replica

from .test_ignore import a_secret_and_others, put, seen

Make = Callable[..., Replica]
ANYBODYS = 0o666
MANY = "".join(f"name{number}\n" for number in range(1000)) + "secret\n"


def reopen_without_version(replica: Replica, first_release: bool) -> None:
    """Give the index the tables of 70f57991, or those of e8db0998."""
    replica.store.close()
    with closing(sqlite3.connect(replica.state / "trees/tree.db")) as db:
        db.executescript("DROP TABLE blind; DROP TABLE outbox;" * first_release + "PRAGMA user_version=0;")
    replica.open()


@pytest.mark.parametrize("first_release", [True, False])
def test_only_an_index_of_the_first_release_inherits_patterns(replica: Make, first_release: bool) -> None:
    a = replica("a")
    a_secret_and_others(a)
    put(a, "# l2sync: expendable\nsecret\r*.swp\n", mode=ANYBODYS)
    reopen_without_version(a, first_release)
    assert seen(a) == ({b"plain"} if first_release else {b"plain", b"secret", b"x.swp"})
    assert not a.store.ignore_rules.expendable(TreePath(b"secret"), False)


def test_they_hold_until_a_valid_file_replaces_them(replica: Make) -> None:
    a = replica("a")
    a_secret_and_others(a)
    put(a, "secret\n", mode=ANYBODYS)
    reopen_without_version(a, first_release=True)
    assert seen(a) == {b"plain", b"x.swp"}
    put(a, "new\n", mode=ANYBODYS)
    (a.root / "new").write_text("")
    a.reopen()
    assert seen(a) == {b"plain", b"x.swp", b"new"}
    put(a, "")
    assert b"secret" in seen(a) and not a.store.warnings


@pytest.mark.parametrize("mode", [0o644, ANYBODYS])
def test_patterns_beyond_the_limits_hold_back_everything(replica: Make, mode: int) -> None:
    a = replica("a")
    a_secret_and_others(a)
    put(a, MANY, mode=mode)
    reopen_without_version(a, first_release=True)
    assert seen(a) == set()
    assert "no change is sent until it is valid" in a.store.warnings[0]
    put(a, "secret\n")
    assert seen(a) == {b"plain", b"x.swp"}


@pytest.mark.parametrize("name", ["plain ", "[a]*?\\", "#a", "!a", "a\nb"])
def test_a_withheld_path_is_no_pattern(replica: Make, name: str) -> None:
    a = replica("a", ignore=("# l2sync: expendable", "*.o"), withheld=(name.encode(),))
    for one in (name, "plain", "a"):
        (a.root / one).write_text("")
    assert seen(a) == {b"plain", b"a"}
    assert not a.store.ignore_rules.expendable(TreePath(name.encode()), False)
    a.store.reconfigure(TreeOptions())
    assert name.encode() in seen(a)


def test_stored_patterns_that_are_damaged_are_not_taken_as_none(replica: Make) -> None:
    a = replica("a")
    a_secret_and_others(a)
    put(a, "secret\n", mode=ANYBODYS)
    for key in ("ignore_file", "ignore_files"):
        a.store.index.set_meta(key, "{?")
    a.reopen()
    assert seen(a) == set()
    assert "no change is sent" in a.store.warnings[0] and "were damaged" in a.store.warnings[1]
    put(a, "secret\n")
    assert seen(a) == {b"plain", b"x.swp"}
    a.reopen()
    assert not a.store.warnings
