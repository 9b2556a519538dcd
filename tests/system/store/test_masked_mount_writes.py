"""Writes that keep an old file's size and time, through a mount that has ended by the next check."""

from __future__ import annotations

import os
import shutil
import time

import pytest

from l2sync.base.time_units import DAY
from l2sync.store.fs import write_watch
from l2sync.store.history import former_content
from l2sync.store.index.former_rows import FormerRows
from l2sync.store.staging.deferred_free import LARGE
from tests.system.store.test_invisible_mounts import (
    Killed,
    detached,
    left_over,
    mounted_before_the_undo,
    over_the_root,
    rescued_text,
    restart,
    without,
)
from tests.system.store.test_late_mounts import NAMES, pair  # noqa: F401
from tests.system.store.test_mounted_files import notices, write_keeping_size_and_time
from tests.system.store.test_rename_domains import disks, site  # noqa: F401
from tests.unit.store.history.test_resolve_conflict import FILE, in_conflict, keep

pytestmark = pytest.mark.root


@pytest.fixture
def reads(monkeypatch):
    found, real = [], former_content.read_again
    monkeypatch.setattr(former_content, "read_again", lambda *one, **more: found.append(one) or real(*one, **more))
    return found


def limit_watches(monkeypatch, count):
    budget, excess = write_watch.WatchGroup.budget.fget, write_watch.OLD_FILES.budget - count
    reduced = property(lambda group: max(budget(group) - excess * (group is write_watch.OLD_FILES), 0))
    monkeypatch.setattr(write_watch.WatchGroup, "budget", reduced)


@pytest.mark.parametrize("then", ["check", "pause", "restart", "restart and check", "no watch"])
@pytest.mark.parametrize("names", [("file",), NAMES], ids=["alone", "among others"])
@pytest.mark.parametrize("change", ["edit", "deletion"])
def test_the_write_is_kept(pair, monkeypatch, change, names, then):  # noqa: F811
    a, b = pair
    if then == "no watch":
        limit_watches(monkeypatch, 0)
    with detached(b.root / "file") as inside:
        for name in names:
            (a.root / name).write_text("second") if change == "edit" else (a.root / name).unlink()
        b.mirror(a)
        if then == "restart and check":
            restart(b)
            assert notices(b) == []
        write_keeping_size_and_time(inside, "other file")
    if then == "pause":
        b.store.pause(0)
        b.store.pause(None)
    elif then.startswith("restart"):
        restart(b)
    assert rescued_text(b) == "other file" and notices(b)[0][0].startswith("file is replaced")


@pytest.mark.parametrize("pair", [DAY], indirect=True)
def test_a_version_that_gets_an_older_file_while_the_agent_is_stopped(pair):  # noqa: F811
    a, b = pair
    with detached(b.root / "file") as inside:
        (a.root / "file").write_text("second")
        b.mirror(a)
        time.sleep(0.02)  # file times have a coarse clock
        inside.write_text("of the container")
        os.utime(inside, (5, 5))
    restart(b)
    assert rescued_text(b) == "of the container"


@pytest.mark.parametrize("pair", [DAY], indirect=True)
@pytest.mark.parametrize("restarts", [False, True])
def test_the_write_to_a_file_that_a_restore_has_replaced(pair, restarts):  # noqa: F811
    a, b = pair
    (a.root / "file").write_text("second")
    b.mirror(a)
    assert notices(b) == []
    (b.root / "file").write_text("not scanned")
    with detached(b.root / "file") as inside:
        b.store.history.restore(b"file", None)
        write_keeping_size_and_time(inside, "NOT SCANNED")
    if restarts:
        restart(b)
    assert rescued_text(b) == "NOT SCANNED"


def test_the_write_to_a_new_file_whose_exchange_was_undone(pair):  # noqa: F811
    a, b = pair
    with mounted_before_the_undo(a, b, detached) as inside:
        write_keeping_size_and_time(inside, "SECOND")
    restart(b)
    assert rescued_text(b) == "SECOND"


def test_the_write_after_a_commit_that_was_killed(pair):  # noqa: F811
    def killed(*_, **__):
        raise Killed

    a, b = pair
    (a.root / "file").write_text("second")
    with detached(b.root / "file") as inside:
        with pytest.MonkeyPatch.context() as patch, pytest.raises(Killed):
            patch.setattr(FormerRows, "add", killed)
            b.mirror(a)
        write_keeping_size_and_time(inside, "other file")
    (b.root / "file").write_text("a user's")
    restart(b)
    assert rescued_text(b) == "other file"


def test_the_write_to_a_file_that_was_stuck(pair):  # noqa: F811
    a, b = pair
    with detached(b.root / "file") as inside, without("watches"):
        (a.root / "file").write_text("second")
        b.mirror(a)
        assert notices(b) == notices(b) == []
        write_keeping_size_and_time(inside, "other file")
    restart(b)
    assert rescued_text(b) == "other file"


def with_an_expendable_file(replica):
    a, b = replica("a"), replica("b", ignore=("# l2sync: expendable", "*.o"))
    (a.root / "d").mkdir()
    (a.root / "d/x").write_text("12345")
    os.utime(a.root / "d/x", (5, 5))
    b.mirror(a)
    (b.root / "d/y.o").write_text("abcde")
    os.utime(b.root / "d/y.o", (5, 5))
    b.scan()
    shutil.rmtree(a.root / "d")
    return a, b


def test_the_write_to_an_expendable_file(replica):
    a, b = with_an_expendable_file(replica)
    with detached(b.root / "d/y.o") as inside:
        assert not b.mirror(a).failed and notices(b) == []
        restart(b)
        write_keeping_size_and_time(inside, "ABCDE")
    assert rescued_text(b) == "ABCDE"


def test_an_expendable_file_is_not_taken_for_another_with_its_size_and_time(replica):
    a, b = with_an_expendable_file(replica)
    assert not b.mirror(a).failed
    restart(b)
    assert notices(b) == [] and not left_over(b)


@pytest.mark.parametrize("command", ["tar cf ../tar . && tar xf ../tar", "chown -R 0 .", "find . -exec touch {} +"])
@pytest.mark.parametrize("change", ["commit", "restore"])
def test_a_command_over_the_root_while_the_agent_is_stopped_is_no_write(pair, change, command):  # noqa: F811
    a, b = pair
    (a.root / "file").write_text("second")
    b.mirror(a)
    if change == "restore" and b.store.history.versions():
        (b.root / "file").write_text("not scanned")
        b.store.history.restore(b"file", None)
    over_the_root(b, command)
    restart(b)
    assert notices(b) == [] and not left_over(b)


def test_a_conflicts_loser_is_known_after_a_restart(replica, reads):
    a = in_conflict(replica, keep_versions_ns=DAY)
    notices(a)
    reads.clear()
    keep(a, FILE)
    over_the_root(a, "chown -R 0 .")
    restart(a)
    assert notices(a) == [] and len(reads) == len(a.store.history.versions()) > 0


def test_files_of_one_size_and_time_are_not_confused_after_a_restart(pair):  # noqa: F811
    a, b = pair
    for content in ("first", "second"):
        for number in range(10):
            (file := a.root / str(number)).write_text(f"{content} {number}")
            os.utime(file, (5, 5))
        b.mirror(a)
    restart(b)
    assert notices(b) == [] and not left_over(b)


@pytest.mark.slow
@pytest.mark.parametrize("keep_ns", [0, DAY])
def test_cached_attributes_are_no_write(site, keep_ns):  # noqa: F811
    s = site("bindfs", keep_versions_ns=keep_ns)
    for content in ("first", "second"):
        (s.here / "file").write_text(content)
        s.sync()
    restart(s.b)
    time.sleep(0.02)  # file times have a coarse clock
    assert notices(s.b) == [] and not [*left_over(s.b), *s.b.store.warnings]
    assert len(s.b.store.history.versions()) == bool(keep_ns)


@pytest.mark.parametrize("pair", [DAY], indirect=True)
def test_a_chmod_during_the_reading_is_no_write(pair):  # noqa: F811
    a, b = pair
    (a.root / "file").write_text("second")
    b.mirror(a)
    restart(b)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(former_content, "read_again", lambda *_, **__: None)
        assert notices(b) == []
    assert notices(b) == [] and len(b.store.history.versions()) == 1


@pytest.mark.parametrize("pair", [DAY], indirect=True)
def test_a_restore_after_a_commit_that_met_a_local_edit(pair):  # noqa: F811
    a, b = pair
    (a.root / "file").write_text("second")
    b.mirror(a)
    (a.root / "file").write_text("third")
    (b.root / "file").write_text("a local edit")
    assert b.mirror(a).changed
    b.store.history.restore(b"file", None)
    restart(b)
    assert notices(b) == [] and len(b.store.history.versions()) == 2


def test_the_write_to_a_file_whose_row_had_no_signature(pair):  # noqa: F811
    a, b = pair
    b.store.index.set_signatures([(b"file", b"")])
    (a.root / "file").write_text("second")
    with detached(b.root / "file") as inside:
        assert not b.mirror(a).failed
        write_keeping_size_and_time(inside, "other file")
    restart(b)
    assert rescued_text(b) == "other file"


@pytest.mark.parametrize("pair", [DAY], indirect=True)
def test_an_open_version_is_not_taken_for_a_later_one_with_its_size_and_time(pair):  # noqa: F811
    def write(content):
        (a.root / "file").write_text(content)
        os.utime(a.root / "file", (5, 5))
        b.mirror(a)

    a, b = pair
    write("one")
    notices(b)
    with open(b.root / "file"):
        write("two")
        notices(b)
        restart(b)
        write("six")
    assert notices(b) == [] and len(b.store.history.versions()) == 3


def test_no_rows_pile_up_where_no_probe_works(pair):  # noqa: F811
    a, b = pair
    with without("hard links"):
        for content in ("second", "third"):
            (a.root / "file").write_text(content)
            b.mirror(a)
            assert notices(b) == [] and not FormerRows(b.store.index).rows


def test_no_old_file_is_read_that_could_be_watched(pair, monkeypatch, reads):  # noqa: F811
    a, b = pair
    limit_watches(monkeypatch, 700)
    for content in range(5):
        for number in range(300):
            (a.root / str(number)).write_text("x" * content)
        b.mirror(a)
    assert notices(b) == [] and not left_over(b) and not reads and write_watch.OLD_FILES.budget == 700


def test_a_large_file_is_watched_beyond_the_budget(pair, monkeypatch, reads):  # noqa: F811
    a, b = pair
    os.truncate(a.root / "file", LARGE // 2)
    b.mirror(a)
    notices(b)
    limit_watches(monkeypatch, 0)
    (a.root / "file").unlink()
    b.mirror(a)
    assert notices(b) == [] and not left_over(b) and not reads
