"""Kept versions that `tar x` has replaced by copies before they were settled. Their inode numbers mean nothing."""

from __future__ import annotations

import os
import time
from contextlib import ExitStack

import pytest

from l2sync.base.time_units import DAY, SECOND
from l2sync.store.index.former_rows import FormerRows
from tests.system.store.test_invisible_mounts import (
    Killed,
    detached,
    left_over,
    over_the_root,
    rescued_text,
    restart,
    without,
)
from tests.system.store.test_masked_mount_writes import limit_watches, reads  # noqa: F401
from tests.system.store.test_mounted_files import container, notices, write_keeping_size_and_time
from tests.system.store.test_rename_domains import disks, site  # noqa: F401

pytestmark = pytest.mark.root


@pytest.fixture
def pair(replica):
    a, b = replica("a"), replica("b", keep_versions_ns=DAY)
    write(a, b, "first")
    return a, b


def write(a, b, text):
    (a.root / "file").write_text(text)
    assert not b.mirror(a).failed


def versions(b):
    return [b.root / os.fsdecode(one.place) for one in b.store.history.versions()]


def unpack_with_new_inodes(b):
    with ExitStack() as stack:
        for one in versions(b):
            stack.enter_context(open(one))  # so that its number isn't reused
        over_the_root(b, "tar cf ../tar --format=posix .l2sync/versions && tar xf ../tar")


def renumber(b, inodes):
    """Change the former rows as if the copies had got the numbers of other old files, as is usual on ext4."""
    former = FormerRows(b.store.index)
    places = sorted(former.origins)
    rows = [
        (path, former.row_of(row.packed, inode.to_bytes(8, "big") + row.signature[8:]))
        for (path, row), inode in zip(former.rows, inodes, strict=True)
    ]
    former.clear()
    former.add(rows)
    former.add_origins({place: row.signature for place, (_, row) in zip(places, rows, strict=True)})
    with b.store.index.transaction():
        pass


def expire(b, monkeypatch):
    now = time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: now() + 2 * DAY)
    b.scan()


@pytest.mark.parametrize("then", ["check", "expiry", "reader"])
@pytest.mark.parametrize("text", ["other", "longer"])
def test_a_copy_with_the_number_of_another_old_file_is_no_write(pair, monkeypatch, text, then):
    a, b = pair
    write(a, b, text)
    write(a, b, "last")
    over_the_root(b, "tar cf ../tar . && tar xf ../tar")
    renumber(b, [one.stat().st_ino for one in reversed(versions(b))])
    restart(b)
    if then == "expiry":
        expire(b, monkeypatch)
    elif then == "reader":
        with open(versions(b)[0]):
            assert notices(b) == []
    assert notices(b) == notices(b) == [] and not left_over(b)
    assert [one.read_text() for one in versions(b)] == ([] if then == "expiry" else ["first", text])


@pytest.mark.parametrize("then", ["check", "restart", "expiry", "reader"])
@pytest.mark.parametrize("was_pinned", [False, True], ids=["", "pinned"])
def test_a_write_before_the_copy_is_kept(pair, monkeypatch, was_pinned, then):
    a, b = pair
    with detached(b.root / "file") as inside:
        write(a, b, "second")
        if was_pinned:
            assert notices(b) == []
        write_keeping_size_and_time(inside, "other")
    unpack_with_new_inodes(b)
    if then != "check":
        restart(b)
    if then == "expiry":
        expire(b, monkeypatch)
    elif then == "reader":
        with open(versions(b)[0]):
            notices(b)
    assert rescued_text(b) == "other"


@pytest.mark.parametrize("is_written", [False, True], ids=["same bytes", "other bytes"])
@pytest.mark.parametrize("step_s", [0, 60], ids=["", "clock set back"])
@pytest.mark.parametrize(("text", "is_copied"), [("other", False), ("longer", True)], ids=["alike", "copied"])
def test_after_a_commit_that_was_killed(pair, monkeypatch, text, is_copied, step_s, is_written):
    def killed(*_):
        raise Killed

    a, b = pair
    time.sleep(0.02)  # file times have a coarse clock
    write(a, b, text)
    if step_s:
        assert notices(b) == []
        monkeypatch.setattr(time, "time_ns", lambda now=time.time_ns: now() - step_s * SECOND)
    with detached(b.root / "file") as inside:
        with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
            patch.setattr(FormerRows, "add", killed)
            patch.setattr(FormerRows, "add_origins", killed)
            write(a, b, "last")
        write_keeping_size_and_time(inside, text.upper() if is_written else text)
    if is_copied:
        unpack_with_new_inodes(b)
    restart(b)
    assert rescued_text(b) == text.upper() if is_written else notices(b) == []


@pytest.mark.parametrize("is_copied", [False, True], ids=["", "copied"])
def test_a_version_that_gets_the_content_of_the_one_before(pair, is_copied):
    a, b = pair
    write(a, b, "other")
    with detached(b.root / "file") as inside:
        write(a, b, "last")
        inside.write_text("first")
        os.utime(inside, ns=(0, versions(b)[0].stat().st_mtime_ns))
    if is_copied:
        unpack_with_new_inodes(b)
    restart(b)
    assert rescued_text(b) == "first"


@pytest.mark.parametrize("then", ["check", "restart", "copy"])
@pytest.mark.parametrize("text", ["second", "SECOND"], ids=["same bytes", "other bytes"])
def test_a_clock_that_is_set_back_neither_hides_a_write_nor_feigns_one(pair, monkeypatch, text, then):
    (a, b), now = pair, time.time_ns
    write(a, b, "second")
    assert notices(b) == []
    monkeypatch.setattr(time, "time_ns", lambda: now() - 60 * SECOND)
    limit_watches(monkeypatch, 0)
    with detached(b.root / "file") as inside:
        write(a, b, "third")
        write_keeping_size_and_time(inside, text)
    if then != "check":
        restart(b)
    if then == "copy":
        versions(b)[1].unlink()
        unpack_with_new_inodes(b)
    assert notices(b) == [] if text == "second" else rescued_text(b) == text


def test_a_copy_that_cannot_be_probed_is_not_read_at_each_check_and_expires_as_any_version(pair, monkeypatch, reads):  # noqa: F811
    a, b = pair
    write(a, b, "second")
    unpack_with_new_inodes(b)
    restart(b)
    with without("watches"):
        assert notices(b) == notices(b) == notices(b) == [] and len(reads) <= 1
        expire(b, monkeypatch)
        assert notices(b) == versions(b) == [] and len(left_over(b)) == 1
    assert notices(b) == [] and not left_over(b)


def test_the_copy_of_a_mounted_files_version_expires(pair, monkeypatch, tmp_path):
    a, b = pair
    with container(b.root / "file", tmp_path / "point"):
        write(a, b, "second")
    over_the_root(b, "tar cf ../tar .l2sync/versions && tar xf ../tar")
    restart(b)
    expire(b, monkeypatch)
    assert notices(b) == notices(b) == [] and not left_over(b)


def test_a_write_whose_time_an_archive_has_rounded_down_is_kept_without_rows(pair):
    a, b = pair
    with detached(b.root / "file") as inside:
        write(a, b, "second")
        inside.write_text("of the container")
        os.utime(inside, ns=(0, b.store.history.versions()[0].kept_ns + 1))
    b.store.index.execute("DROP TABLE former_rows")
    over_the_root(b, "tar cf ../tar .l2sync/versions && tar xf ../tar")
    restart(b)
    assert rescued_text(b) == "of the container"


def test_a_write_after_an_earlier_release_was_killed_in_a_commit(pair):
    def killed(*_):
        raise Killed

    a, b = pair
    with detached(b.root / "file") as inside:
        with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
            patch.setattr(FormerRows, "add", killed)
            patch.setattr(FormerRows, "add_origins", killed)
            write(a, b, "second")
        write_keeping_size_and_time(inside, "other")
    b.store.index.execute("DELETE FROM meta WHERE key LIKE 'versions_%'")
    unpack_with_new_inodes(b)
    restart(b)
    assert rescued_text(b) == "other"


@pytest.mark.slow
def test_the_agents_own_copy_is_not_compared_with_a_later_file(site, monkeypatch):  # noqa: F811
    s, now = site("btrfs", keep_versions_ns=DAY), time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: now() - 20_000_000)  # as if the copy took that long
    for content in ("first", "second", "third"):
        assert notices(s.b) == []
        time.sleep(0.03)
        (s.here / "file").write_text(content)
        s.sync()
    restart(s.b)
    assert notices(s.b) == [] and len(s.b.store.history.versions()) == 2 and not left_over(s.b)
