"""What a scan makes of trouble: it says what it could not look at, and calls nothing deleted for it."""

from __future__ import annotations

import errno
import itertools
import os
import shutil
import subprocess
from collections.abc import Callable, Iterable
from pathlib import Path
from types import SimpleNamespace

import pytest

from l2sync.modtree import Kind, TreePath
from l2sync.store.fs.chunker import Unsettled, hash_file
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.fs.xattrs import Xattrs
from l2sync.store.index.index import Index, Row
from l2sync.store.scan import file_hasher, incremental_scan, listing
from l2sync.store.scan.scan_request import ScanRequest
from l2sync.store.tree_store import run_scan
from tests.rig.readers import patch_reader
from tests.rig.replica import Replica


def path(text: str) -> TreePath:
    return TreePath(text.encode())


@pytest.fixture
def a(replica: Callable[..., Replica]) -> Replica:
    made = replica("a")
    (made.root / "d").mkdir()
    (made.root / "d" / "f").write_text("f")
    (made.root / "g").write_text("g")
    made.scan()
    return made


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (OSError(errno.EIO, "Input/output error"), "Input/output error"),
        (OverflowError("int too big to convert"), "an error in l2sync: int too big to convert"),
    ],
)
@pytest.mark.parametrize("paths", [None, [path("g"), path("new")]])
def test_a_file_that_cannot_be_read_is_named_and_not_missed(
    a: Replica, monkeypatch: pytest.MonkeyPatch, paths: list[TreePath] | None, error: Exception, reason: str
) -> None:
    (a.root / "g").write_text("changed")
    (a.root / "new").mkdir()

    def broken(*_: object, **__: object) -> None:
        raise error

    with monkeypatch.context() as patch:
        patch_reader(patch, file_hasher, "hash_file", broken)
        assert [seen.path for seen in a.store.scan(paths)] in ([b"new"], [b"", b"new"])
    assert a.store.unreadable == {path("g"): reason}
    assert a.store.unsettled == set(), "it is not tried again at once"
    assert b"g" in [seen.path for seen in a.store.scan(paths)]
    assert a.store.unreadable == {}


def test_a_passing_trouble_is_looked_at_again_soon(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    (a.root / "g").write_text("changed")

    def broken(*_: object, **__: object) -> None:
        raise OSError(errno.EMFILE, "Too many open files")

    with monkeypatch.context() as patch:
        patch_reader(patch, file_hasher, "hash_file", broken)
        assert a.store.scan(None) == []
    assert a.store.unsettled == {path("g")} and a.store.unreadable == {}


def test_what_is_in_a_directory_that_cannot_be_listed_is_not_missed(
    a: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = listing.read_directory

    def broken(fd: int) -> object:
        if os.readlink(f"/proc/self/fd/{fd}").endswith("/d"):
            raise OSError(errno.EIO, "Input/output error")
        return real(fd)

    with monkeypatch.context() as patch:
        patch.setattr(listing, "read_directory", broken)
        assert a.store.scan(None) == []
        assert a.store.scan([path("d")]) == []
    assert a.store.unreadable == {path("d"): "Input/output error"}


def test_a_large_file_that_is_being_written_is_given_up_early(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "log"
    file.write_bytes(bytes(10 << 20))
    real, reads = os.pread, []

    def written(fd: int, size: int, offset: int) -> bytes:
        reads.append(offset)
        os.utime(file)
        return real(fd, size, offset)

    monkeypatch.setattr(os, "pread", written)
    directory = os.open(tmp_path, os.O_RDONLY)
    with pytest.raises(Unsettled):
        hash_file(b"log", directory, Xattrs.probe(directory))
    os.close(directory)
    assert len(reads) == 1


def test_a_file_system_that_refuses_noatime_is_read_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "f").write_text("f")
    real = os.open

    def refuse(name: bytes, flags: int, mode: int = 0o777, *, dir_fd: int | None = None) -> int:
        if flags & os.O_NOATIME:
            raise PermissionError(errno.EPERM, "Operation not permitted")
        return real(name, flags, mode, dir_fd=dir_fd)

    monkeypatch.setattr(os, "open", refuse)
    directory = real(tmp_path, os.O_RDONLY)
    assert hash_file(b"f", directory, Xattrs.probe(directory)).status.st_size == 1
    os.close(directory)


def test_a_vanished_directory_takes_all_that_is_known_below_with_it(a: Replica) -> None:
    (a.root / "d" / "e").mkdir()
    (a.root / "d" / "e" / "x").touch()
    a.scan()
    subprocess.run(["rm", "-r", a.root / "d"], check=True)
    seen = {seen.path: seen.kind for seen in a.store.scan([path("d/e/x")])}
    gone = {path(one): Kind.TOMBSTONE for one in ("d", "d/e", "d/e/x", "d/f")}
    assert seen == {**gone, path(""): Kind.DIR}


@pytest.mark.parametrize("step", [0, 1])
def test_a_moment_is_let_pass_only_where_times_do_not_tell(
    step: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Given a file system whose times stand still (or do not), its files are read after a wait (or at once)."""
    root, real, looks = Beneath(tmp_path), os.fstat, itertools.count(1)

    def stepping(fd: int) -> os.stat_result | SimpleNamespace:
        status = real(fd)
        return SimpleNamespace(st_ctime_ns=step * next(looks)) if status.st_nlink == 0 else status

    (tmp_path / ".l2sync").mkdir(mode=0o700)
    with monkeypatch.context() as patch:
        patch.setattr(os, "fstat", stepping)
        fine = root.home.fine_times
    assert fine == bool(step)
    root.close()


def test_where_times_tell_of_every_change_no_read_waits(
    replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch
) -> None:
    waits: list[float] = []
    monkeypatch.setattr("time.sleep", waits.append)
    for fine in (True, False):
        monkeypatch.setattr(System, "fine_times", property(lambda self, fine=fine: fine))
        one = replica(f"fine{fine}")
        (one.root / "f").write_text("just written")
        now = (one.root / "f").stat().st_ctime_ns + 1
        with monkeypatch.context() as patch:
            patch.setattr("time.time_ns", lambda now=now: now)  # however long a busy machine takes for the look
            one.scan()
        assert bool(waits) != fine


def test_a_directory_that_is_gone_is_told_once(replica: Callable[..., Replica]) -> None:
    """Given files that were made and deleted unseen in a directory that is gone as well."""
    one = replica("a")
    (one.root / "d").mkdir()
    one.scan()
    (one.root / "d").rmdir()
    seen = one.store.scan([path(f"d/temporary{number}") for number in range(50)])
    assert sorted(one.path for one in seen) == [b"", b"d"]


def test_what_was_in_a_directory_that_is_gone_is_looked_up_once(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    """Given thousands of files that came and went between two scans: each would else read all that is known there."""
    subprocess.run(["rm", "-r", a.root / "d"], check=True)
    asked, alive = list[TreePath](), Index.alive
    monkeypatch.setattr(Index, "alive", lambda self, under: asked.append(under) or alive(self, under))
    seen = a.store.scan([path("d"), *(path(f"d/temporary{number}") for number in range(50))])
    assert sorted(one.path for one in seen) == [b"", b"d", b"d/f"]
    assert asked == [b"d"]


def portions(one: Replica) -> list[list[bytes]]:
    """A first look at a tree, each portion persisted before the next; the paths that were found."""
    found, anew, more = list[list[bytes]](), True, True
    while more:
        seen, more = one.store.look_on(anew)
        one.take(seen)
        found.append([each.path for each in seen])
        anew = False
    return found


@pytest.fixture
def small_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(incremental_scan, "PORTION", 5)


@pytest.mark.usefixtures("small_portions")
def test_a_first_look_comes_in_portions_and_finds_what_a_scan_finds(replica: Callable[..., Replica]) -> None:
    one, other = replica("a"), replica("b")
    for place in (one.root, other.root):
        for number in range(20):
            (place / f"d{number}/e").mkdir(parents=True)
            (place / f"d{number}/e/f").write_text("text")
            os.link(place / f"d{number}/e/f", place / f"d{number}/second")
    found = portions(one)
    other.scan()
    assert len(found) > 3 and all(part == sorted(part) for part in found)
    flat = [path for part in found for path in part]
    assert len(flat) == len(set(flat)) and set(flat) == set(other.entries)
    assert [e.link_group for e in one.entries.values()].count(b"") == 41, "links are found across portions"
    assert one.scan() == [] and len(portions(one)) == 1, "known now, it is looked at in one go"


@pytest.mark.usefixtures("small_portions")
def test_a_first_look_that_is_cut_short_is_ended_by_a_scan(replica: Callable[..., Replica]) -> None:
    one = replica("a")
    for number in range(20):
        (one.root / f"d{number}").mkdir()
        (one.root / f"d{number}/f").write_text("text")
    seen, more = one.store.look_on(True)
    assert more
    one.take(seen)
    one.reopen()
    rest = one.scan()
    assert len(seen) + len(rest) == 41 and {e.path for e in rest}.isdisjoint(each.path for each in seen)


def portions_of(one: Replica, *names: str) -> list[list[bytes]]:
    """A look at some paths, each portion persisted before the next; the paths that were found."""
    seen, more = one.store.look_at([path(name) for name in names])
    one.take(seen)
    found: list[list[bytes]] = [[each.path for each in seen]]
    while more:
        seen, more = one.store.look_on(False)
        one.take(seen)
        found.append([each.path for each in seen])
    return found


def many(top: Path) -> None:
    for number in range(10):
        (top / f"d{number}/e").mkdir(parents=True)
        (top / f"d{number}/e/f").write_text(f"text {number}")


@pytest.mark.usefixtures("small_portions")
@pytest.mark.parametrize("touched", [["new"], ["", "new"], ["new", "new/d3", "new/d3/e", "new/d3/e/f", "old"]])
def test_a_look_at_what_is_new_comes_in_portions(replica: Callable[..., Replica], touched: list[str]) -> None:
    one = replica("a")
    (one.root / "old").mkdir()
    one.scan()
    many(one.root / "new")
    (one.root / "old/g").write_text("g")
    found = portions_of(one, *touched)
    flat = [path for part in found for path in part]
    assert len(found) > 3 and len(flat) == len(set(flat)) and len(set(flat) - {b"", b"old", b"old/g"}) == 31
    assert {entry.path for entry in one.scan()} <= {b"old", b"old/g"} - set(flat)


@pytest.mark.usefixtures("small_portions")
@pytest.mark.parametrize("touched", [["new", "old"], ["old", "new/d3", "new"], [""]])
def test_what_was_moved_is_told_in_one_with_the_place_that_it_left(
    replica: Callable[..., Replica], touched: list[str]
) -> None:
    one = replica("a")
    many(one.root / "old")
    one.scan()
    (one.root / "old").rename(one.root / "new")
    found = portions_of(one, *touched)
    assert len(found) == 1 and len(found[0]) >= 62


@pytest.mark.usefixtures("small_portions")
def test_a_look_in_portions_is_ended_by_a_scan_of_the_whole_tree(replica: Callable[..., Replica]) -> None:
    one = replica("a")
    one.scan()
    many(one.root / "new")
    seen, more = one.store.look_at([path("new")])
    one.take(seen)
    (one.root / "new/late").write_text("text")
    again, later = one.store.look_at([path("new/late")])
    one.take(again)
    assert more and not later and b"new/late" in {each.path for each in again}
    one.scan()
    seen, more = one.store.look_on(False)
    assert not more or one.take(seen) == []
    assert one.scan() == []


@pytest.mark.parametrize("gone", ["d/f", "d"])
@pytest.mark.parametrize("whole", [False, True])
def test_what_is_gone_before_the_index_has_heard_of_it_is_told(
    replica: Callable[..., Replica], gone: str, whole: bool
) -> None:
    """A lock file of git's: told of, removed, and looked at before what was told is written down, however late."""
    one = replica("a")
    one.scan()
    (one.root / "d").mkdir()
    (one.root / "d/f").write_text("for a moment")
    told = one.store.scan([path("d"), path("d/f")])
    (one.root / "d/f").unlink()
    if gone == "d":
        (one.root / "d").rmdir()
    again = one.store.scan(None if whole else [path(gone)])
    one.take(told)
    one.take(again)
    assert {at for at, entry in one.entries.items() if entry.deleted} == {b"d/f", *([b"d"] if gone == "d" else [])}
    assert one.scan() == [] and not one.store.unsettled


@pytest.mark.parametrize("deed", ["removed", "changed"])
@pytest.mark.parametrize("looked_at", [None, ["d", "d/sub", "d/sub/f"], ["d"]])
def test_what_is_back_before_the_index_has_heard_that_it_was_gone_is_told(
    replica: Callable[..., Replica], deed: str, looked_at: list[str] | None
) -> None:
    """`rm -rf` and `cp -a` of the same directory, with a look between and none of what it found written down."""
    one = replica("a")
    (one.root / "d/sub").mkdir(parents=True)
    (one.root / "d/sub/f").write_text("text")
    shutil.copytree(one.root / "d", one.root.parent / "packed")
    before = {entry.path: entry.look() for entry in one.scan()}
    if deed == "removed":
        shutil.rmtree(one.root / "d")
    else:
        (one.root / "d/sub/f").write_text("other")
        os.utime(one.root / "d/sub", (1, 1))
    told = one.store.scan([path("d"), path("d/sub"), path("d/sub/f")])
    shutil.rmtree(one.root / "d", ignore_errors=True)
    shutil.copytree(one.root.parent / "packed", one.root / "d")
    again = one.store.scan(None if looked_at is None else [path(name) for name in looked_at])
    one.take(told)
    one.take(again)
    assert {at: one.entries[at].look() for at in before if at} == {at: look for at, look in before.items() if at}
    assert one.scan() == [] and not one.store.unsettled


@pytest.mark.parametrize("make", [Path.mkdir, Path.touch])
@pytest.mark.parametrize("whole", [False, True])
def test_a_deletion_is_reported_while_the_index_has_only_the_older_of_two_reports(
    replica: Callable[..., Replica], make: Callable[[Path], None], whole: bool
) -> None:
    """A lock that is released, taken and released again, with the index one scan behind."""
    one = replica("a")
    lock = one.root / "lock"
    remove = lock.rmdir if make is Path.mkdir else lock.unlink
    make(lock)
    one.scan()
    remove()
    released = one.store.scan([path("lock")])
    make(lock)
    taken = one.store.scan([path("lock")])
    one.take(released)
    remove()
    released_again = one.store.scan(None if whole else [path("lock")])
    one.take(taken)
    one.take(released_again)
    assert one.entries[path("lock")].deleted
    assert one.scan() == [] and not one.store.unsettled


@pytest.mark.parametrize("before", [None, "old"])
@pytest.mark.parametrize("whole", [False, True])
def test_a_discarded_result_is_repeated_though_it_equals_the_index(a, before, whole):
    """A link is changed and changed back. The node has only the first change, and the index has neither."""
    link = a.root / "link"

    def point_to(target):
        link.unlink(missing_ok=True)
        if target:
            link.symlink_to(target)

    point_to(before)
    a.scan()
    point_to("new")
    changed = a.store.scan([path("link")])
    point_to(before)
    a.store.scan([path("link")])
    request = ScanRequest(None if whole else {path("link")}, in_parts=False, discarded={path("link")})
    again = run_scan(a.store, request).observations
    a.take(changed)
    a.take(again)
    entry = a.entries[path("link")]
    assert entry.target == b"old" if before else entry.deleted


def test_the_index_is_asked_once_for_all_paths_that_are_named(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    """Given files that the index doesn't know: for each of them, it would be asked for all."""
    asked, rows = list[int](), Index.rows

    def counted(index: Index, paths: Iterable[TreePath]) -> dict[TreePath, Row]:
        asked.append(1)
        return rows(index, paths)

    monkeypatch.setattr(Index, "rows", counted)
    new = [path(f"new{number}") for number in range(20)]
    for one in new:
        (a.root / os.fsdecode(one)).write_text("x")

    found = a.store.scan(new)

    assert {seen.path for seen in found} >= set(new) and len(asked) <= 2
