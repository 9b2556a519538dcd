"""Files that are written while they are read: told of as they were, and looked at again."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store.scan import rewrite_limit
from tests.rig.replica import Replica, chunk_table

LOG = TreePath(b"log")
LINE = b"a line\n"
SIZE = 3 << 20


@pytest.fixture
def a(replica: Callable[..., Replica]) -> Replica:
    made = replica("a")
    (made.root / "log").write_bytes(os.urandom(SIZE))
    return made


@contextmanager
def meanwhile(monkeypatch: pytest.MonkeyPatch, write: Callable[[], object]) -> Iterator[None]:
    """Whenever something is read, somebody writes."""
    real = os.pread

    def read(fd: int, size: int, offset: int) -> bytes:
        data = real(fd, size, offset)
        write()
        return data

    with monkeypatch.context() as patch:
        patch.setattr(os, "pread", read)
        yield


def append(file: Path) -> None:
    with file.open("ab") as log:
        log.write(LINE)


def within(file: Path) -> None:
    with file.open("r+b") as log:
        log.write(LINE)


def test_a_file_that_grows_while_it_is_read_is_told_of_as_it_was(
    a: Replica, replica: Callable[..., Replica], monkeypatch: pytest.MonkeyPatch
) -> None:
    log, b = a.root / "log", replica("b")
    before, mtime = log.read_bytes(), log.stat().st_mtime_ns
    with meanwhile(monkeypatch, lambda: append(log)):
        entries = a.scan()
    assert log.stat().st_size > SIZE, "it grew"
    assert a.store.unsettled == set()
    b.receive(a, entries)
    assert (b.root / "log").read_bytes() == before
    assert (b.root / "log").stat().st_mtime_ns == mtime

    b.receive(a, a.scan(LOG))
    assert (b.root / "log").read_bytes() == log.read_bytes(), "what came later is told of by the next look"


def test_what_a_file_grows_by_is_all_that_is_sent(a: Replica, replica: Callable[..., Replica]) -> None:
    b = replica("b")
    b.mirror(a)
    for _ in range(5):
        append(a.root / "log")
        key, entries = b.prepare(a.scan(LOG))
        table, _ = chunk_table(entries)
        assert 0 < sum(table[number].length for number in b.missing) <= 128 << 10
        b.deliver(a, key, entries)
        b.commit(key, entries)
    assert (b.root / "log").read_bytes() == (a.root / "log").read_bytes()


def test_a_file_that_changes_within_is_waited_for_but_not_for_ever(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    log = a.root / "log"
    with meanwhile(monkeypatch, lambda: within(log)):
        assert LOG not in [entry.path for entry in a.scan()]
        assert a.store.unsettled == {LOG}
        monkeypatch.setattr(rewrite_limit, "PATIENCE", 0)
        (entry,) = a.scan(LOG)
        assert (entry.path, entry.size) == (LOG, SIZE)
        assert a.store.unsettled == set()
    monkeypatch.setattr(rewrite_limit, "REST", 0)
    (entry,) = a.scan(LOG)
    assert a.scan(LOG) == [], "at rest it is read as it is"


def test_a_file_that_becomes_shorter_is_never_taken_as_it_is_read(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rewrite_limit, "PATIENCE", 0)
    log = a.root / "log"
    with meanwhile(monkeypatch, lambda: os.truncate(log, log.stat().st_size - 1)):
        for _ in range(3):
            assert LOG not in [entry.path for entry in a.scan()]
    assert LOG in [entry.path for entry in a.scan()]


def test_names_of_one_file_that_grows_stay_alike(a: Replica, monkeypatch: pytest.MonkeyPatch) -> None:
    log = a.root / "log"
    os.link(log, a.root / "other")
    with meanwhile(monkeypatch, lambda: append(log)):
        found = {entry.path: entry for entry in a.scan()}
    assert found[LOG].look() == found[TreePath(b"other")].look()
    assert found[LOG].link_group


def test_a_large_file_that_is_being_written_is_told_of_less_often_but_at_once_to_who_waits(
    a: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    a.scan()
    monkeypatch.setattr(rewrite_limit, "LARGE", 1 << 10)
    monkeypatch.setattr(rewrite_limit, "MIN_PAUSE", 3600 * 10**9)
    monkeypatch.setattr(rewrite_limit, "REST", 3600 * 10**9)
    append(a.root / "log")
    assert a.scan(LOG) == []
    assert a.store.unsettled == {LOG}
    found, _ = a.store.look_at([LOG], at_once=True)
    (entry,) = a.take(found)
    assert entry.size == SIZE + len(LINE)
    assert a.store.unsettled == set()

    append(a.root / "log")
    monkeypatch.setattr(rewrite_limit, "REST", 0)
    assert len(a.scan(LOG)) == 1, "it is not being written any more"


@pytest.fixture
def slow_to_settle(a: Replica) -> Replica:
    """Every file was written less than the settle time ago."""
    a.store.reconfigure(replace(a.store.options, settle_ns=3600 * 10**9))
    return a


def test_a_large_file_waits_while_its_ctime_shows_that_it_is_being_copied(slow_to_settle: Replica) -> None:
    """One call of copy_file_range may write for seconds, and the kernel reports it only at its end."""
    a = slow_to_settle
    assert LOG not in {one.path for one in a.store.look_at([LOG])[0]}
    assert a.store.unsettled == {LOG}
    a.store.reconfigure(replace(a.store.options, settle_ns=0))
    assert LOG in {one.path for one in a.store.look_at([LOG])[0]}


def test_a_file_that_is_being_copied_is_reported_to_a_flush(slow_to_settle: Replica) -> None:
    assert LOG in {one.path for one in slow_to_settle.store.look_at([LOG], at_once=True)[0]}


def test_a_file_that_never_settles_is_reported_at_last(
    slow_to_settle: Replica, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rewrite_limit, "PATIENCE", 0)
    slow_to_settle.store.look_at([LOG])
    assert LOG in {one.path for one in slow_to_settle.store.look_at([LOG])[0]}


def test_a_log_that_has_grown_does_not_wait_but_one_that_is_written_anew_does(slow_to_settle: Replica) -> None:
    a = slow_to_settle
    a.take(a.store.look_at([LOG], at_once=True)[0])
    append(a.root / "log")
    assert [one.size for one in a.take(a.store.look_at([LOG])[0])] == [SIZE + len(LINE)]
    (a.root / "log").write_bytes(os.urandom(SIZE // 2))
    assert a.store.look_at([LOG])[0] == []


def test_a_large_file_that_was_only_moved_does_not_wait(slow_to_settle: Replica) -> None:
    """Else its old name is reported as deleted first, and other hosts need its content again."""
    a = slow_to_settle
    os.utime(a.root / "log", (1, 1))
    a.take(a.store.look_at([LOG], at_once=True)[0])
    (a.root / "old").mkdir()
    (a.root / "log").rename(a.root / "old/log")
    found, _ = a.store.look_at([LOG, TreePath(b"old")])
    assert {one.path: one.deleted for one in found if one.path} == {LOG: True, b"old": False, b"old/log": False}


def test_a_directory_is_not_opened_before_a_file_in_it_that_waits(slow_to_settle: Replica) -> None:
    """Else other hosts show the file's old content to users who could never read it here."""
    a, path = slow_to_settle, TreePath(b"closed")
    (a.root / "closed").mkdir(0o700)
    (a.root / "log").rename(a.root / "closed/log")
    a.take(a.store.look_at([path], at_once=True)[0])
    (a.root / "closed/log").write_bytes(os.urandom(SIZE // 2))
    (a.root / "closed").chmod(0o755)
    assert a.store.look_at([path])[0] == []
    a.store.reconfigure(replace(a.store.options, settle_ns=0))
    assert [one.path for one in a.store.look_at(a.store.unsettled)[0]] == [path, b"closed/log"]
