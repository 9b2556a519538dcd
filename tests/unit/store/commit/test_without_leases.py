"""Where leases are refused, an open file still stays, and the tree has a warning."""

from __future__ import annotations

import errno
import itertools
import os
from pathlib import Path
from typing import Any

import pytest

from l2sync.base.in_use import IN_USE
from l2sync.modtree import TreePath
from l2sync.store.fs import in_use, lease_probe, writers
from l2sync.store.fs.process_files import ProcessFiles
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.writers import LeaseWarning, WriterTest, is_open_for_writing
from l2sync.store.staging import swap
from tests.rig.leases import REFUSALS, mapping, refuse_leases, show_processes, writing
from tests.rig.replica import Replica, differences
from tests.unit.store.exchanges import Pair

FILE = TreePath(b"file")


@pytest.fixture
def edited(pair: Pair) -> Pair:
    a, b = pair
    (a.root / "file").write_text("old")
    b.mirror(a)
    (a.root / "file").write_text("new content")
    if warning(b) is not None:
        pytest.skip("leases don't work in the temporary directory")
    return a, b


def warning(replica: Replica) -> LeaseWarning | None:
    return replica.store.open_files.writers.warning


@pytest.mark.sampled
@pytest.mark.parametrize("hold", [writing, mapping])
@pytest.mark.parametrize("code", REFUSALS, ids=errno.errorcode.get)
def test_a_refusal_that_begins_later_replaces_no_open_file(
    edited: Pair, monkeypatch: pytest.MonkeyPatch, code: int, hold: Any
) -> None:
    a, b = edited
    made = a.scan()
    refuse_leases(monkeypatch, code)
    with hold(b.root / "file"):
        assert b.receive(a, made).failed == {FILE: IN_USE}
        assert b.store.closed([FILE]) == []
    assert warning(b) is not None
    assert b.store.closed([FILE]) == [FILE]
    assert b.receive(a, made).failed == {}
    assert differences(a, b) == []


def test_a_file_that_is_opened_just_before_the_exchange_is_put_back(
    edited: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = edited
    made, opened = a.scan(), list[int]()
    refuse_leases(monkeypatch, errno.EINVAL)

    def check_then_open(child: bytes, directory: int, status: os.stat_result) -> None:
        in_use.check_unused(child, directory, status)
        opened.append(os.open(b.root / "file", os.O_WRONLY))

    monkeypatch.setattr(swap, "check_unused", check_then_open)
    assert b.receive(a, made).failed == {FILE: IN_USE}
    assert os.path.samestat(os.fstat(opened[0]), (b.root / "file").stat())
    os.close(opened[0])


def test_an_idle_tree_notices_that_leases_are_turned_off_and_on(edited: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    _, b = edited
    monkeypatch.setattr(writers, "REPROBE_NS", 0)
    with monkeypatch.context() as patch:
        refuse_leases(patch, errno.EINVAL)
        patch.setattr(lease_probe, "read_or_empty", {"/proc/sys/fs/leases-enable": "0\n"}.get)
        show_processes(patch, [os.getpid()])
        assert b.store.health() is None
        found = warning(b)
        assert found is not None and found.blind and "sysctl fs.leases-enable=1" in found.remedy
        assert found.reason.startswith("file leases are turned off, and in /proc not all processes may be inspected, ")
    assert b.store.health() is None
    assert warning(b) is None


def test_a_refusal_that_probes_dont_reproduce_is_reported_for_a_while(
    edited: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = edited
    monkeypatch.setattr(writers, "REPROBE_NS", 0)
    with monkeypatch.context() as patch:
        refuse_leases(patch, errno.EACCES)
        b.mirror(a)
    b.store.health()
    assert warning(b) is not None
    monkeypatch.setattr(writers, "REFUSAL_NS", 0)
    b.store.health()
    assert warning(b) is None


@pytest.mark.parametrize("code", [errno.EMFILE, errno.EIO, errno.EACCES], ids=errno.errorcode.get)
def test_a_file_that_cannot_be_opened_for_the_test_is_not_taken_for_closed(
    edited: Pair, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    a, b = edited
    made, real, old = a.scan(), os.open, (b.root / "file").stat()

    def failing(path: Any, flags: int, *more: Any, **options: Any) -> int:
        fd = real(path, flags, *more, **options)
        if not flags & os.O_PATH and os.path.samestat(os.fstat(fd), old):
            os.close(fd)
            raise OSError(code, os.strerror(code))
        return fd

    with writing(b.root / "file"):
        monkeypatch.setattr(os, "open", failing)
        assert b.receive(a, made).failed == {FILE: IN_USE if code == errno.EACCES else os.strerror(code)}
    assert (b.root / "file").read_text() == "old"


def test_proc_is_scanned_anew_for_each_operation_but_not_for_each_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / ".l2sync").mkdir(0o700)
    (tmp_path / "file").touch()
    now, scans = [0], itertools.count()

    def slow_scan() -> ProcessFiles:
        now[0] += 100_000_000
        next(scans)
        return ProcessFiles(own=True)

    refuse_leases(monkeypatch, errno.EINVAL)
    monkeypatch.setattr(writers, "ProcessFiles", slow_scan)
    test, beneath = WriterTest(lambda: now[0]), Beneath(tmp_path)
    with (tmp_path / "file").open("rb") as reader:
        with test.operation(beneath):
            for _ in range(1000):
                now[0] += 1_000_000
                assert not is_open_for_writing(reader.fileno())
        assert next(scans) == 2 + 2, "the first two, and one for each 400 ms"
        with (tmp_path / "file").open("ab"), test.operation(beneath):
            assert is_open_for_writing(reader.fileno())
