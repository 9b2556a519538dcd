"""What others replace is kept, listed, brought back, and bounded."""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import cast
from unittest import mock

import msgspec
import pytest

from l2sync.agent.control.kept_versions import kept_versions
from l2sync.agent.runtime.tree_executor import TreeExecutor
from l2sync.base.time_units import DAY
from l2sync.modtree import SHORTEST_CHUNK, Entry, TreePath, VersionVector
from l2sync.store.fs import chunker
from l2sync.store.fs.openat import RENAME_EXCHANGE, rename_beneath
from l2sync.store.history import versions
from l2sync.store.history.kept import Kept
from l2sync.store.history.restore import RestoreResult
from l2sync.store.history.restore_directories import CannotRestore
from l2sync.store.staging import swap
from l2sync.store.tree_store import retention_warnings
from tests.rig.path_restore import restore_path
from tests.rig.replica import Replica, differences

Pair = tuple[Replica, Replica]
Make = Callable[..., Replica]


@pytest.fixture
def keeping(replica: Make) -> Pair:
    """A, and B, which keeps what A replaces."""
    a, b = replica("a"), replica("b", keep_versions_ns=DAY, keep_versions_bytes=1 << 20)
    b.scan()
    (a.root / "d").mkdir()
    (a.root / "d" / "f").write_text("first")
    b.mirror(a)
    return a, b


def kept(b: Replica, under: bytes | None = None) -> list[tuple[bytes, str]]:
    """Paths and contents of the kept versions, oldest first."""
    found = b.store.history.versions(None if under is None else TreePath(under))
    return [(one.path, content(b, one)) for one in found]


def content(b: Replica, one: Kept) -> str:
    place = b.root / os.fsdecode(one.place)
    return f"-> {os.readlink(place)}" if place.is_symlink() else place.read_text()


def change(a: Replica, path: str, text: str) -> None:
    (a.root / path).write_text(text)


def test_what_a_change_replaces_is_kept_as_it_was(keeping: Pair) -> None:
    a, b = keeping
    before = os.lstat(b.root / "d" / "f")
    change(a, "d/f", "second")
    b.mirror(a)
    assert kept(b) == [(b"d/f", "first")]
    (one,) = b.store.history.versions()
    after = os.lstat(b.root / os.fsdecode(one.place))
    assert (after.st_ino, after.st_mtime_ns, after.st_mode) == (before.st_ino, before.st_mtime_ns, before.st_mode)
    assert one.id.endswith(b"-a") and abs(one.kept_ns - time.time_ns()) < 60 * 10**9
    assert differences(a, b) == []


def test_versions_are_listed_by_path_and_by_time(keeping: Pair) -> None:
    a, b = keeping
    for path, text in (("d/f", "second"), ("d/f", "third"), ("beside", "1"), ("beside", "2")):
        change(a, path, text)
        b.mirror(a)
    tree_executors = cast("Mapping[str, TreeExecutor]", {"t": SimpleNamespace(store=b.store)})

    def listed(place: bytes | None, since: float) -> list[str]:
        where = None if place is None else ("t", TreePath(place))
        return [one.path for one in kept_versions(tree_executors, {"t": b.root}, where, since)]

    first, second, last = (one.kept_ns / 1e9 for one in b.store.history.versions())
    between = (first + second) / 2
    assert listed(None, 0) == ["d/f", "d/f", "beside"]
    assert listed(None, between) == ["d/f", "beside"] and listed(b"d", between) == ["d/f"]
    assert listed(None, last + 1) == []


def test_what_a_deletion_takes_away_is_kept(keeping: Pair) -> None:
    a, b = keeping
    os.symlink("f", a.root / "d" / "link")
    b.mirror(a)
    for name in ("f", "link"):
        os.unlink(a.root / "d" / name)
    (a.root / "d").rmdir()
    b.mirror(a)
    assert sorted(kept(b)) == [(b"d/f", "first"), (b"d/link", "-> f")]
    assert differences(a, b) == [] and b.scan() == []


def test_a_file_that_becomes_a_directory_is_kept(keeping: Pair) -> None:
    a, b = keeping
    os.unlink(a.root / "d" / "f")
    (a.root / "d" / "f").mkdir()
    change(a, "d/f/below", "new")
    b.mirror(a)
    change(a, "d/f/below", "newer")
    b.mirror(a)
    assert kept(b) == [(b"d/f", "first"), (b"d/f/below", "new")]


def test_nothing_is_kept_of_ones_own_changes_of_attributes_and_of_renames(keeping: Pair) -> None:
    a, b = keeping
    (b.root / "own").write_text("own")
    (b.root / "own").unlink()
    (a.root / "d" / "f").chmod(0o600)
    b.mirror(a)
    (a.root / "d" / "f").rename(a.root / "d" / "g")
    b.mirror(a)
    assert kept(b) == [] and (b.root / "d" / "g").read_text() == "first"


def test_nothing_is_kept_unless_asked_for(pair: Pair) -> None:
    a, b = pair
    (a.root / "f").write_text("first")
    b.mirror(a)
    change(a, "f", "second")
    b.mirror(a)
    assert not (b.root / ".l2sync" / "versions").exists()


MINUTE_NS = 60 * 10**9
LARGE = "x" * 2 * SHORTEST_CHUNK


@pytest.fixture
def braked(replica: Make) -> Pair:
    """A, and B, which keeps for ten minutes what A deletes, and nothing else."""
    a, b = replica("a"), replica("b", keep_deleted_ns=10 * MINUTE_NS, keep_versions_bytes=1 << 20)
    b.scan()
    (a.root / "d" / "empty").mkdir(parents=True)
    (a.root / "d" / "f").write_text("first")
    os.symlink("f", a.root / "d" / "link")
    (a.root / "d").chmod(0o750)
    os.utime(a.root / "d", ns=(5, 5))
    b.mirror(a)
    return a, b


def test_what_is_deleted_is_kept_for_some_minutes_and_what_is_replaced_is_not(
    braked: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = braked
    change(a, "d/f", "second")
    b.mirror(a)
    assert kept(b) == []
    shutil.rmtree(a.root / "d")
    b.mirror(a)
    assert sorted(kept(b)) == [(b"d/f", "second"), (b"d/link", "-> f")]
    later = time.time_ns() + 11 * MINUTE_NS
    monkeypatch.setattr(time, "time_ns", lambda: later)
    b.store.history.keep_deleted(True)
    assert b.store.health() is None and len(kept(b)) == 2, "somebody may yet want it"
    b.store.history.keep_deleted(False)
    assert b.store.health() is None and os.listdir(b.root / ".l2sync" / "versions") == []


def test_a_deletion_is_given_back_with_its_directories_as_they_were(braked: Pair) -> None:
    a, b = braked
    before = {path: os.lstat(a.root / path) for path in ("d", "d/empty", "d/f", "d/link")}
    shutil.rmtree(a.root / "d")
    b.mirror(a)
    paths = [TreePath(path.encode()) for path in (*before, "d/never")]
    changed, missing = b.store.history.give_back(paths)
    assert sorted(changed) == sorted(paths[:-1]) and missing == [b"d/never"]
    for path, was in before.items():
        now = os.lstat(b.root / path)
        assert (now.st_mode, now.st_size if path == "d/f" else 0) == (was.st_mode, was.st_size if path == "d/f" else 0)
        assert now.st_mtime_ns == was.st_mtime_ns
    a.mirror(b)
    assert differences(a, b) == [] and b.store.history.give_back(paths[:-1]) == ([], [])


@pytest.mark.parametrize("times", [(1, 2), (1, 1)])
def test_only_the_host_that_keeps_the_deleted_version_gives_it_back(replica: Make, times) -> None:
    a, b = (replica(name, keep_versions_ns=DAY, keep_versions_bytes=1 << 20) for name in "ab")
    for mtime, text in zip(times, ("older", "new"), strict=True):
        (b.root / "f").write_text(text)
        os.utime(b.root / "f", (mtime, mtime))
        a.mirror(b)
    (a.root / "f").unlink()
    b.mirror(a)
    assert len(kept(a)) == 1 and a.store.history.give_back([b"f"]) == ([], [b"f"])
    assert b.store.history.give_back([b"f"]) == ([b"f"], []) and (b.root / "f").read_text() == "new"


def test_a_host_that_has_missed_the_last_edit_gives_nothing_back(braked: Pair) -> None:
    a, b = braked
    os.utime(a.root / "d/f", (1, 1))
    a.scan()
    (a.root / "d/f").unlink()
    b.receive(a, [msgspec.structs.replace(one, size=2) if one.deleted else one for one in a.scan()])  # long ago
    assert len(kept(b)) == 1 and b.store.history.give_back([b"d/f"]) == ([], [b"d/f"])


def save(path: Path, text: str, link: bool = False) -> None:
    """Replace a file or link, always with the same modification time."""
    path.unlink(missing_ok=True)
    if link:
        path.symlink_to(text)
    else:
        path.write_text(text)
    os.utime(path, (1, 1), follow_symlinks=False)


@pytest.mark.parametrize(
    ("old", "new", "link"),
    [
        ("old", "new", False),
        ("", "new", False),
        ("old", "", False),
        ("old", "new", True),
        (LARGE + "o", LARGE + "n", False),
    ],
    ids=["small", "filled", "emptied", "link", "large"],
)
def test_an_edit_that_kept_the_time_is_not_undone_by_a_host_that_missed_it(
    replica: Make, old: str, new: str, link: bool
) -> None:
    a, b, away = (replica(name, keep_deleted_ns=10 * MINUTE_NS, keep_versions_bytes=1 << 20) for name in "abc")
    save(a.root / "f", old, link)
    first = a.scan()
    b.receive(a, first)
    away.receive(a, first)
    save(a.root / "f", new, link)
    b.mirror(a)
    (a.root / "f").unlink()
    deletion = a.scan()
    b.receive(a, deletion)
    away.receive(a, deletion)
    assert len(kept(away)) == 1 and away.store.history.give_back([b"f"]) == ([], [b"f"])
    assert b.store.history.give_back([b"f"]) == ([b"f"], [])
    assert (os.readlink(b.root / "f") if link else (b.root / "f").read_text()) == new


def test_a_directory_is_not_given_back_for_the_file_that_replaced_it(braked: Pair) -> None:
    a, b = braked
    (a.root / "d/empty").rmdir()
    b.mirror(a)
    save(a.root / "d/empty", "missed")
    a.scan()
    (a.root / "d/empty").unlink()
    b.mirror(a)
    assert b.store.history.give_back([b"d/empty"]) == ([], [b"d/empty"])


@pytest.mark.parametrize("named", [True, False], ids=["at rest", "read while written"])
def test_a_deleted_file_is_given_back_however_it_was_cut(braked: Pair, named: bool) -> None:
    a, b = braked
    text = "".join(map(str, range(100_000)))
    save(a.root / "f", text)
    b.mirror(a)
    save(a.root / "f", "inserted" + text)
    with contextlib.nullcontext() if named else mock.patch.object(chunker, "named", return_value=()):
        b.mirror(a)
    entry = b.store.index.entry(TreePath(b"f"))
    assert entry is not None and entry.chunk_list()[0].length != SHORTEST_CHUNK
    assert (entry.data != entry.content) == named
    (a.root / "f").unlink()
    b.mirror(a)
    assert b.store.history.give_back([b"f"]) == ([b"f"], []) and (b.root / "f").read_text() == "inserted" + text


@pytest.mark.parametrize("missed", [False, True])
def test_what_an_earlier_release_has_deleted_is_known_by_its_time(braked: Pair, missed: bool) -> None:
    a, b = braked
    if missed:
        save(a.root / "d/f", "second")
        a.scan()
    (a.root / "d/f").unlink()
    b.receive(a, [msgspec.structs.replace(one, xattrs=one.attributes) for one in a.scan()])
    assert b.store.history.give_back([b"d/f"]) == (([], [b"d/f"]) if missed else ([b"d/f"], []))


def test_a_file_that_a_restore_undoes_is_kept_for_some_minutes(braked: Pair) -> None:
    a, b = braked
    (b.root / "d/f").write_text("only here")
    found = [msgspec.structs.replace(one, version=VersionVector(), dot=(0, 0)) for one in b.scan()]
    b.store.persist(found, b.store.counter)
    (a.root / "d/f").write_text("the cluster's")
    b.mirror(a)
    assert kept(b) == [(b"d/f", "only here")]


def test_keeping_for_some_minutes_is_in_no_deletions_way(braked: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = braked

    def refuse(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(versions, "rename_beneath", refuse)
    shutil.rmtree(a.root / "d")
    assert not b.mirror(a).failed and not (b.root / "d").exists()


def test_a_full_disk_keeps_nothing_for_some_minutes(braked: Pair) -> None:
    a, b = braked
    shutil.rmtree(a.root / "d")
    b.mirror(a)
    b.store.guard.note(OSError(28, "No space left on device"))
    assert b.store.health() is None and kept(b) == []


def test_a_file_system_without_exchange_keeps_too(keeping: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = keeping

    def refuse(old: bytes, there: int, new: bytes, here: int, flags: int) -> None:
        if flags == RENAME_EXCHANGE:
            raise OSError(22, "Invalid argument")
        rename_beneath(old, there, new, here, flags)

    monkeypatch.setattr(swap, "rename_beneath", refuse)
    change(a, "d/f", "second")
    b.mirror(a)
    assert (b.root / "d" / "f").read_text() == "second"
    os.unlink(a.root / "d" / "f")
    b.mirror(a)
    assert [text for _, text in kept(b)] == ["first", "second"]


def test_what_cannot_be_kept_is_not_replaced(keeping: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = keeping

    def refuse(*_: object) -> None:
        raise OSError(5, "Input/output error")

    monkeypatch.setattr(versions, "rename_beneath", refuse)
    change(a, "d/f", "second")
    assert b.mirror(a).failed == {b"d/f": "Input/output error"}
    assert (b.root / "d" / "f").read_text() == "first" and b.scan() == []


def test_a_busy_file_pushes_out_its_own_versions_and_the_status_says_so(keeping: Pair) -> None:
    a, b = keeping
    os.unlink(a.root / "d/f")
    for number in range(8):
        change(a, "log", str(number) * 300_000)
        b.mirror(a)
    texts = [text[:5] for _, text in kept(b)]
    assert len(texts) == 4 and (texts[0], texts[1], texts[-1]) == ("first", "00000", "66666")
    (warning,) = retention_warnings(b.store)
    assert "not 1 day (each path's last version" in warning and "such as log, have all their versions only" in warning


def test_the_oldest_last_versions_go_first_and_the_status_says_how_far_back_they_reach(keeping: Pair, monkeypatch):
    a, b = keeping
    for number in range(5):
        change(a, str(number), str(number) * 300_000)
        b.mirror(a)
        os.unlink(a.root / str(number))
        b.mirror(a)
    assert [path for path, _ in kept(b)] == [b"2", b"3", b"4"] and b.store.health() is None
    b.reopen()
    now = time.time_ns()
    monkeypatch.setattr(time, "time_ns", lambda: now + DAY // 8)
    assert retention_warnings(b.store)[0].startswith("kept versions reach back 3 h, not 1 day: make room")
    monkeypatch.setattr(time, "time_ns", lambda: now + DAY)
    assert retention_warnings(b.store) == ()


def test_what_has_expired_goes_with_its_directories(keeping: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b = keeping
    change(a, "d/f", "second")
    b.mirror(a)
    later = time.time_ns() + DAY + 10**9
    monkeypatch.setattr(time, "time_ns", lambda: later)
    b.scan()
    assert kept(b) == [] and os.listdir(b.root / ".l2sync" / "versions") == []


def test_a_file_larger_than_all_versions_may_be_pushes_no_other_out(keeping: Pair) -> None:
    a, b = keeping
    change(a, "d/f", "x" * (2 << 20))
    b.mirror(a)
    change(a, "d/f", "third")
    b.mirror(a)
    assert kept(b) == [(b"d/f", "first")]


def test_the_newest_version_comes_back_with_all_its_attributes(keeping: Pair) -> None:
    a, b = keeping
    os.chown(a.root / "d" / "f", 1234, 4321)
    (a.root / "d" / "f").chmod(0o4751)
    os.setxattr(a.root / "d" / "f", "user.note", b"kept")
    b.mirror(a)
    before = os.stat(b.root / "d" / "f")
    change(a, "d/f", "second")
    os.removexattr(a.root / "d" / "f", "user.note")
    b.mirror(a)
    assert restore_path(b, b"d/f") == RestoreResult([TreePath(b"d/f")])
    after = os.stat(b.root / "d" / "f")
    assert (b.root / "d" / "f").read_text() == "first"
    for field in ("st_mode", "st_uid", "st_gid", "st_mtime_ns", "st_size"):
        assert getattr(after, field) == getattr(before, field)
    assert os.getxattr(b.root / "d" / "f", "user.note") == b"kept"
    assert [text for _, text in kept(b)] == ["first", "second"], "the version stays, and what it replaced is kept"
    assert b"d/f" in {entry.path for entry in b.scan(b"d/f")}
    assert not os.listdir(b.root / ".l2sync" / "staging")


def test_an_older_version_comes_back_by_its_name(keeping: Pair) -> None:
    a, b = keeping
    for text in ("second", "third"):
        change(a, "d/f", text)
        b.mirror(a)
    first = b.store.history.versions()[0]
    restore_path(b, b"d/f", first.id)
    assert (b.root / "d" / "f").read_text() == "first"


def test_all_that_is_gone_below_a_directory_comes_back_with_the_directories(keeping: Pair) -> None:
    a, b = keeping
    (a.root / "d" / "e").mkdir(mode=0o750)
    os.chown(a.root / "d" / "e", 5, 6)
    change(a, "d/e/g", "deep")
    os.symlink("g", a.root / "d" / "e" / "link")
    change(a, "stays", "old")
    b.mirror(a)
    change(a, "d/e/g", "deeper")
    change(a, "stays", "new")
    b.mirror(a)
    for name in ("d/e/g", "d/e/link", "d/f"):
        os.unlink(a.root / name)
    (a.root / "d" / "e").rmdir()
    (a.root / "d").rmdir()
    b.mirror(a)
    done = restore_path(b, b"")
    changed, failed = done.changed, done.failed
    assert sorted(changed) == [b"d", b"d/e", b"d/e/g", b"d/e/link", b"d/f"] and not failed
    assert (b.root / "d/e/g").read_text() == "deeper" and os.readlink(b.root / "d/e/link") == "g"
    assert (b.root / "stays").read_text() == "new"
    status = os.stat(b.root / "d" / "e")
    assert (stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid) == (0o750, 5, 6)
    assert {entry.path for entry in b.scan()} >= {b"d", b"d/e", b"d/e/g", b"d/e/link", b"d/f"}


@pytest.mark.parametrize("known", [True, False])
def test_a_directory_that_comes_back_lets_nobody_in_who_was_kept_out(keeping: Pair, known: bool) -> None:
    a, b = keeping
    (a.root / "d").chmod(0o700)
    subprocess.run(["setfacl", "-m", "u:1001:rwx,g::-", a.root / "d"], check=True)
    b.mirror(a)
    os.unlink(a.root / "d" / "f")
    (a.root / "d").rmdir()
    b.mirror(a)
    if not known:
        b.store.index.forget([TreePath(b"d")])
        shutil.rmtree(b.root / ".l2sync/ancestors")
    assert not restore_path(b, b"d").failed
    assert stat.S_IMODE(os.stat(b.root / "d").st_mode) == (0o770 if known else 0o700)
    assert ("system.posix_acl_access" in os.listxattr(b.root / "d")) == known


@pytest.mark.parametrize(
    ("path", "version", "why"),
    [
        (b"never", None, "no version of it is kept"),
        (b"d/f", b"20200101-000000.000000000-x", "no version 20200101"),
        (b"d/f", b"../../../etc/passwd", "no version"),
        (b"d", b"f", "no version"),
    ],
)
def test_what_was_not_kept_cannot_come_back(keeping: Pair, path: bytes, version: bytes | None, why: str) -> None:
    _, b = keeping
    with pytest.raises(CannotRestore, match=why):
        restore_path(b, path, version)


def test_what_stands_in_the_way_stays(keeping: Pair) -> None:
    a, b = keeping
    os.unlink(a.root / "d" / "f")
    (a.root / "d").rmdir()
    b.mirror(a)
    (b.root / "d").write_text("a file of the user's")
    assert restore_path(b, b"d/f") == RestoreResult(
        [],
        {b"d/f": "d is not a directory now: move it away first"},
    )
    os.unlink(b.root / "d")
    (b.root / "d" / "f").mkdir(parents=True)
    assert restore_path(b, b"d/f").failed == {b"d/f": "there is a directory now: move it away first"}


def test_a_crash_between_the_exchange_and_the_keeping_loses_nothing(keeping: Pair) -> None:
    a, b = keeping
    change(a, "d/f", "second")
    made = a.scan()
    key, entries = b.stage(a, made)
    crash_in_commit(b, key, entries, versions, "rename_beneath")
    assert (b.root / "d" / "f").read_text() == "second"
    assert kept(b) == [(b"d/f", "first")]


def crash_in_commit(b: Replica, key: tuple[int, int], entries: list[Entry], owner: object, function: str) -> None:
    """Commit until this function is called. Then open anew without an orderly end: the files stay as they are."""
    with mock.patch.object(owner, function, side_effect=KeyboardInterrupt), pytest.raises(KeyboardInterrupt):
        b.commit(key, entries)
    b.store.index.close()
    b.open()


def test_a_crash_after_the_keeping_keeps_it_once(keeping: Pair) -> None:
    a, b = keeping
    change(a, "d/f", "second")
    key, entries = b.stage(a, a.scan())
    crash_in_commit(b, key, entries, b.store.index, "put")
    assert (b.root / "d" / "f").read_text() == "second" and kept(b) == [(b"d/f", "first")]
    assert b.scan() == [], "and it is the others' version, not one of our own"


def test_versions_are_no_part_of_the_tree(keeping: Pair, tmp_path: Path) -> None:
    a, b = keeping
    change(a, "d/f", "second")
    b.mirror(a)
    (b.root / ".l2sync" / "versions" / "planted").write_text("x")
    assert b.scan() == [] and b.scan(b".l2sync/versions/d/f", b".l2sync") == []
    assert b.store.ignored(TreePath(b".l2sync/versions"))
    assert kept(b) == [(b"d/f", "first")]


def delete_unseen(a: Replica, b: Replica) -> None:
    """``b`` misses what has changed in ``d``, and gets only its deletion."""
    a.scan()
    shutil.rmtree(a.root / "d")
    b.mirror(a)


def test_a_file_is_not_given_back_with_rights_that_it_had_lost(braked: Pair) -> None:
    a, b = braked
    (a.root / "d/f").chmod(0o600)
    delete_unseen(a, b)
    assert b.store.history.give_back([b"d", b"d/f"])[1] == []
    assert stat.S_IMODE((b.root / "d/f").stat().st_mode) == 0o600


@pytest.mark.root
def test_a_file_is_given_back_to_its_last_owner(braked: Pair) -> None:
    a, b = braked
    os.chown(a.root / "d/f", 1001, 1002)
    delete_unseen(a, b)
    assert b.store.history.give_back([b"d", b"d/f"])[1] == []
    assert ((b.root / "d/f").stat().st_uid, (b.root / "d/f").stat().st_gid) == (1001, 1002)


@pytest.mark.root
def test_a_directory_is_not_given_back_to_a_former_owner(braked: Pair) -> None:
    a, b = braked
    (a.root / "d/e").mkdir(0o700)
    save(a.root / "d/e/f", "private")
    os.chown(a.root / "d/e", 1001, 1001)
    b.mirror(a)
    os.chown(a.root / "d/e", 1002, 1002)
    delete_unseen(a, b)
    assert b.store.history.give_back([b"d", b"d/e", b"d/e/f"])[1] == []
    assert (b.root / "d/e").stat().st_uid == 0


@pytest.mark.root
@pytest.mark.parametrize(
    ("before", "after", "owner"), [(0o777, 0o755, 1001), (0o755, 0o755, 1002), (0o777, 0o755, 1002)]
)
def test_an_open_directory_is_given_back_as_it_was_deleted(braked: Pair, before: int, after: int, owner: int) -> None:
    a, b = braked
    (a.root / "d/e").mkdir()
    save(a.root / "d/e/f", "public")
    for bits, user in (before, 1001), (after, owner):
        b.mirror(a)
        os.chown(a.root / "d/e", user, user)
        (a.root / "d/e").chmod(bits)
    delete_unseen(a, b)
    assert b.store.history.give_back([b"d", b"d/e", b"d/e/f"])[1] == []
    assert ((b.root / "d/e").stat().st_uid, stat.S_IMODE((b.root / "d/e").stat().st_mode)) == (owner, after)


@pytest.mark.parametrize(
    ("seen", "missed", "mode"),
    [
        ("u:1001:r,u:1002:r", "u:1001:r,u:1002:r", 0o640),
        ("u:1001:r,u:1002:r", "u:1001:r", 0o600),
        ("u:1001:r", "", 0o600),
        ("", "u:1001:-", 0o600),
    ],
)
def test_a_file_is_given_back_with_no_other_acl_than_its_last(braked: Pair, seen: str, missed: str, mode: int) -> None:
    a, b = braked
    subprocess.run(["setfacl", "--set", f"u::rw,g::r,o::-,{seen}", a.root / "d/f"], check=True)
    b.mirror(a)
    subprocess.run(["setfacl", "--set", f"u::rw,g::r,o::-,{missed}", a.root / "d/f"], check=True)
    delete_unseen(a, b)
    result, missing = b.store.history.restore_deleted([b"d", b"d/f"], {})
    assert not missing and stat.S_IMODE((b.root / "d/f").stat().st_mode) == mode
    assert ("its last ACL" in result.narrowed.get(b"d/f", "")) == (seen != missed)
    assert ("system.posix_acl_access" in os.listxattr(b.root / "d/f")) == (seen == missed)  # else a chmod revives it
