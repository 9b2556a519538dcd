"""A commit that is cut short: what it has put in place by then is the batch's, not a change that a user made here."""

from __future__ import annotations

import errno
import os
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from l2sync.modtree import TreePath
from l2sync.store import Paused
from l2sync.store.commit.directories import CommitDirectories
from l2sync.store.commit.touched_directories import TouchedDirectories
from l2sync.store.index.index import Index
from tests.rig.replica import Replica, differences

Pair = tuple[Replica, Replica]
Cut = Callable[[pytest.MonkeyPatch], None]


def no_room_for_the_index(monkeypatch: pytest.MonkeyPatch) -> None:
    def put(*_: object, **__: object) -> None:
        raise sqlite3.OperationalError("database or disk is full")

    monkeypatch.setattr(Index, "put", put)


def fail_with_eio(*_: object) -> None:
    raise OSError(errno.EIO, os.strerror(errno.EIO))


def error_of_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TouchedDirectories, "sync_each", fail_with_eio)


def fault_of_our_own(monkeypatch: pytest.MonkeyPatch) -> None:
    def restore(*_: object) -> None:
        raise RuntimeError("nobody had thought of this")

    monkeypatch.setattr(TouchedDirectories, "restore", restore)


CUTS = (no_room_for_the_index, error_of_the_disk, fault_of_our_own)


@contextmanager
def cut_short(cut: Cut) -> Iterator[None]:
    """Commits come as far as to put everything in place, and no further."""
    with pytest.MonkeyPatch.context() as monkeypatch, pytest.raises((Paused, RuntimeError)):
        cut(monkeypatch)
        yield


@pytest.fixture
def changed(pair: Pair) -> Pair:
    """Two equal trees, in the first of which a user has changed one thing of each kind since."""
    a, b = pair
    for name in ("edited", "chmodded", "gone", "d/moved"):
        (a.root / name).parent.mkdir(exist_ok=True)
        (a.root / name).write_text(name)
    b.mirror(a)
    (a.root / "edited").write_text("edited again")
    (a.root / "chmodded").chmod(0o600)
    (a.root / "gone").unlink()
    (a.root / "d" / "moved").rename(a.root / "there")
    (a.root / "new" / "deep").mkdir(parents=True)
    (a.root / "new" / "deep" / "file").write_text("new")
    (a.root / "new" / "link").symlink_to("deep")
    return a, b


@pytest.mark.sampled
@pytest.mark.parametrize("cut", CUTS)
@pytest.mark.parametrize("discarded", [False, True])
def test_what_a_cut_commit_put_in_place_is_told_as_the_others_change(changed: Pair, cut: Cut, discarded: bool) -> None:
    a, b = changed
    made = a.scan()
    key, entries = b.stage(a, made)
    with cut_short(cut):
        b.commit(key, entries)
    assert b.store.health() is None
    if discarded:  # as a node does that was told of the failure
        b.store.discard(key)

    found = b.store.scan(None)
    adopted = b.store.take_adopted()

    assert found == []
    assert {entry.path for entry in adopted} >= {b"edited", b"chmodded", b"gone", b"there", b"new/deep/file"}
    assert {entry.author for entry in adopted} == {"a"}
    assert not b.store.take_adopted(), "it is told once"
    assert {one.path: one.look() for one in b.store.load()} == {one.path: one.look() for one in a.store.load()}
    assert b.receive(a, entries).failed == {} and differences(a, b) == []
    b.reopen()
    assert b.scan() == []


def test_what_a_user_changes_after_the_cut_is_his(changed: Pair) -> None:
    a, b = changed
    key, entries = b.stage(a, a.scan())
    with cut_short(no_room_for_the_index):
        b.commit(key, entries)
    (b.root / "edited").write_text("by somebody here")

    made = b.scan()

    assert [(one.path, one.author) for one in made] == [(b"edited", "b")]


def test_a_later_round_of_the_batch_does_not_forget_what_the_first_put_in_place(changed: Pair) -> None:
    a, b = changed
    key, entries = b.stage(a, a.scan())
    first = [one for one in entries if one.path == b"edited"]
    with cut_short(no_room_for_the_index):
        b.store.commit(key, [b.target(one) for one in first], last=False)
    b.commit(key, [one for one in entries if one not in first])

    assert b.scan() == []
    assert b.entries[first[0].path].author == "a"


def test_what_was_cut_short_is_known_after_a_kill(changed: Pair) -> None:
    a, b = changed
    key, entries = b.stage(a, a.scan())
    with cut_short(no_room_for_the_index):
        b.commit(key, entries)
    b.store.discard(key)
    b.reopen()

    assert b.scan() == []
    assert b.entries[entries[0].path].author == "a"


def test_what_an_error_ended_after_it_was_in_place_is_no_users_doing(
    changed: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = changed
    key, entries = b.stage(a, a.scan())
    with monkeypatch.context() as broken:
        broken.setattr(CommitDirectories, "finish", fail_with_eio)
        result = b.commit(key, entries)
    assert result.failed.keys() == {b"new"} | ({b"", b"d"} & result.failed.keys())

    assert b.scan() == []
    assert b.entries[TreePath(b"new")].author == "a"
    assert b.receive(a, entries).failed == {} and differences(a, b) == []


def test_what_was_cut_short_is_known_though_the_tree_came_after_the_agent(changed: Pair) -> None:
    a, b = changed
    key, entries = b.stage(a, a.scan())
    with cut_short(no_room_for_the_index):
        b.commit(key, entries)
    b.store.close()
    unmounted = b.root.rename(b.root.with_name("unmounted"))
    b.open()
    assert b.store.health() is not None
    unmounted.rename(b.root)

    assert b.scan() == []
    assert b.entries[entries[0].path].author == "a"
