"""Settling a conflict on disk: one version stands and none is lost unasked, or all have names of their own."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import Any

import pytest

from l2sync.modtree import Entry, TreePath, name
from l2sync.store import CannotResolve
from l2sync.store.staging.swap import Swapper
from tests.rig.replica import Replica

FILE = TreePath(b"d/notes.txt")
ONE = TreePath(b"d/notes.conflict-web2-20260101-000000.txt")
OTHER = TreePath(b"d/notes.conflict-web3-20260101-000000.txt")
DAY_NS = 24 * 3600 * 10**9
Make = Callable[..., Replica]


def in_conflict(replica: Make, **options: object) -> Replica:
    made = replica("a", **options)
    (made.root / "d").mkdir()
    for path in (FILE, ONE, OTHER):
        (made.root / path.decode()).write_bytes(path)
    made.scan()
    return made


def contents(replica: Replica) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in (replica.root / "d").iterdir()}


def keep(replica: Replica, winner: TreePath) -> tuple[int, list[TreePath]]:
    entries: dict[TreePath, Entry] = replica.entries
    done = replica.store.history.keep_one(FILE, entries[winner], entries.get(FILE), [entries[ONE], entries[OTHER]])
    return done.kept, done.changed


@pytest.mark.parametrize("winner", [FILE, ONE])
@pytest.mark.parametrize("days", [0, 1])
def test_the_version_that_is_wanted_stands_alone(replica: Make, winner: TreePath, days: int) -> None:
    a = in_conflict(replica, keep_versions_ns=days * DAY_NS)
    kept, changed = keep(a, winner)
    assert contents(a) == {"notes.txt": bytes(winner)}
    versions = a.store.history.versions(FILE)
    assert kept == len(versions) == 2 * days
    assert all((a.root / one.place.decode()).read_bytes() in {FILE, ONE, OTHER} - {winner} for one in versions)
    assert {entry.path for entry in a.scan(*changed)} >= {ONE, OTHER}


def test_a_version_comes_back_where_nothing_stands_any_more(replica: Make) -> None:
    a = in_conflict(replica)
    (a.root / FILE.decode()).unlink()
    a.scan()
    del a.entries[FILE]
    keep(a, OTHER)
    assert contents(a) == {"notes.txt": bytes(OTHER)}


@pytest.mark.parametrize("changed", [FILE, ONE, OTHER])
def test_what_has_changed_since_it_was_told_of_is_left_alone(replica: Make, changed: TreePath) -> None:
    a = in_conflict(replica)
    (a.root / changed.decode()).write_text("written this very moment")
    before = contents(a)
    with pytest.raises(CannotResolve, match="has changed meanwhile"):
        keep(a, ONE)
    assert contents(a) == before


@pytest.mark.parametrize("winner", [FILE, ONE])
def test_where_one_changes_at_the_last_moment_none_is_lost(
    replica: Make, winner: TreePath, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Given a user who saves the last copy when the others are out of the way
    a = in_conflict(replica)
    third = TreePath(b"d/notes.conflict-web4-20260101-000000.txt")
    (a.root / third.decode()).write_bytes(third)
    a.scan()
    before = contents(a) | {"notes.conflict-web4-20260101-000000.txt": b"saved now"}

    set_aside = Swapper.set_aside

    def late(swapper: Swapper, child: bytes, *more: Any) -> None:
        if child == name(third):
            (a.root / third.decode()).write_bytes(b"saved now")
        set_aside(swapper, child, *more)

    monkeypatch.setattr(Swapper, "set_aside", late)
    # When one version is to stand alone
    copies = [a.entries[path] for path in (ONE, OTHER, third)]
    with pytest.raises(CannotResolve, match="being changed"):
        a.store.history.keep_one(FILE, a.entries[winner], a.entries[FILE], copies)
    # Then all is as it was
    assert contents(a) == before


def test_a_version_that_cannot_be_kept_stays_a_copy(replica: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    a = in_conflict(replica)
    dispose = Swapper.dispose

    def full(swapper: Swapper, child: bytes, *more: Any) -> None:
        if child != name(ONE):  # the replaced file has the winner's name
            raise OSError(errno.ENOSPC, "full")
        dispose(swapper, child, *more)

    monkeypatch.setattr(Swapper, "dispose", full)
    done = a.store.history.keep_one(FILE, a.entries[ONE], a.entries[FILE], [a.entries[ONE], a.entries[OTHER]])
    assert contents(a) == {"notes.txt": bytes(ONE), OTHER.decode().removeprefix("d/"): bytes(OTHER)}
    assert done.left == 1 and OTHER not in done.changed


def test_all_versions_stay_under_names_of_their_own(replica: Make) -> None:
    a = in_conflict(replica)
    (a.root / "d/notes.web2-20260101-000000.txt").write_text("taken")
    a.store.history.keep_all([a.entries[ONE], a.entries[OTHER]])
    assert contents(a) == {
        "notes.txt": bytes(FILE),
        "notes.web2-20260101-000000.txt": b"taken",
        "notes.web2-20260101-000000-2.txt": bytes(ONE),
        "notes.web3-20260101-000000.txt": bytes(OTHER),
    }
    a.scan()
    assert not any(b".conflict-" in path for path, entry in a.entries.items() if not entry.deleted)


@pytest.mark.root
def test_in_a_sticky_directory_nobody_gets_anothers_file_replaced(replica: Make) -> None:
    a = in_conflict(replica)
    os.chown(a.root / ONE.decode(), 1000, 1000)
    (a.root / "d").chmod(0o1777)
    a.scan()
    before = contents(a)
    with pytest.raises(CannotResolve, match="another user"):
        keep(a, ONE)
    assert contents(a) == before


@pytest.mark.root
def test_what_goes_for_another_users_version_is_kept_for_some_minutes(replica: Make) -> None:
    a = in_conflict(replica, keep_deleted_ns=600 * 10**9)
    os.chown(a.root / ONE.decode(), 1000, 1000)
    a.scan()
    assert keep(a, ONE)[0] == 2
    assert bytes(FILE) in {(a.root / one.place.decode()).read_bytes() for one in a.store.history.versions(FILE)}
