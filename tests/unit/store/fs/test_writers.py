"""The test whether a process has a file open for writing."""

from __future__ import annotations

import errno
import fcntl
import io
import mmap
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from l2sync.store.fs import process_files
from l2sync.store.fs.writers import is_open_for_writing
from tests.rig.leases import REFUSALS, mapping, refuse_leases, show_processes, writing


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "file").write_bytes(b"content")
    return tmp_path / "file"


@pytest.fixture
def fd(file: Path) -> Iterator[int]:
    with file.open("rb") as reader:
        yield reader.fileno()


def test_a_writer_is_seen_until_it_closes_the_file_and_no_lease_stays(file: Path, fd: int) -> None:
    with file.open("ab"):
        assert is_open_for_writing(fd)
    assert not is_open_for_writing(fd)
    assert fcntl.fcntl(fd, fcntl.F_GETLEASE) == fcntl.F_UNLCK


def test_a_writable_mapping_is_a_writer(file: Path, fd: int) -> None:
    with file.open("r+b") as writer:
        mapping = mmap.mmap(writer.fileno(), 0)
    with mapping:
        assert is_open_for_writing(fd)


def test_a_reader_is_no_writer_whatever_it_locks(file: Path, fd: int) -> None:
    with file.open("rb") as reader:
        fcntl.flock(reader, fcntl.LOCK_EX)
        fcntl.lockf(reader, fcntl.LOCK_SH)
        assert not is_open_for_writing(fd)


@pytest.mark.sampled
@pytest.mark.parametrize("code", REFUSALS, ids=errno.errorcode.get)
def test_without_leases_descriptors_and_mappings_are_found_in_proc(
    file: Path, fd: int, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    refuse_leases(monkeypatch, code)
    with writing(file):
        assert is_open_for_writing(fd)
    for protection in (mmap.PROT_READ | mmap.PROT_WRITE, mmap.PROT_READ):  # mprotect can make the second writable
        with mapping(file, protection):
            assert is_open_for_writing(fd)
    with file.open("rb") as reader, mmap.mmap(reader.fileno(), 0, access=mmap.ACCESS_READ):
        fcntl.flock(reader, fcntl.LOCK_EX)
        fcntl.lockf(reader, fcntl.LOCK_SH)
        with writing(file.with_name("other")):
            assert not is_open_for_writing(fd)


def test_a_writer_that_proc_hides_is_seen_by_its_write_lock(
    file: Path, fd: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    refuse_leases(monkeypatch, errno.EINVAL)
    show_processes(monkeypatch, [])
    with file.open("r+b") as other:
        fcntl.lockf(other, fcntl.LOCK_SH)
        assert not is_open_for_writing(fd)
        fcntl.lockf(other, fcntl.LOCK_EX, 1, 120)
        assert is_open_for_writing(fd)


ORPHANED_THREAD = """
import ctypes, os, sys, threading, time

def hold():
    while "zombie" not in open(f"/proc/{os.getpid()}/status").read():
        time.sleep(0.01)
    print(flush=True)
    sys.stdin.read()
    os._exit(0)

file = open(sys.argv[1], "a")
threading.Thread(target=hold).start()
ctypes.CDLL(None).pthread_exit(None)
"""


def test_a_writer_is_found_whose_first_thread_has_ended(file: Path, fd: int, monkeypatch: pytest.MonkeyPatch) -> None:
    refuse_leases(monkeypatch, errno.EINVAL)
    command = [sys.executable, "-c", ORPHANED_THREAD, str(file)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None and process.stdout.readline()
        assert is_open_for_writing(fd)


def test_a_writer_is_found_where_fdinfo_has_no_inode_number(
    file: Path, fd: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    refuse_leases(monkeypatch, errno.EINVAL)
    monkeypatch.setattr(process_files, "FDINFO_INODE", re.compile(b"never"))
    with writing(file):
        assert is_open_for_writing(fd)
    assert not is_open_for_writing(fd)


BREAK_THE_LEASE = """
import fcntl, os, sys
from l2sync.store.fs.writers import is_open_for_writing

def breaking(fd, command, argument, real=fcntl.fcntl):
    if command == fcntl.F_SETLEASE and argument == fcntl.F_UNLCK:
        try:
            os.open(sys.argv[1], os.O_WRONLY | os.O_NONBLOCK)
        except BlockingIOError:
            print("broken")
    return real(fd, command, argument)

fcntl.fcntl = breaking
fd = os.open(sys.argv[1], os.O_RDONLY)
is_open_for_writing(fd)
is_open_for_writing(fd)
"""


def test_a_lease_break_does_not_end_the_process(file: Path) -> None:
    ran = subprocess.run([sys.executable, "-c", BREAK_THE_LEASE, file], capture_output=True, text=True, check=True)
    assert ran.stdout.split() == ["broken", "broken"]


@pytest.mark.parametrize("ended", [True, False])
def test_a_process_that_ends_during_a_scan_is_not_hidden(monkeypatch: pytest.MonkeyPatch, ended: bool) -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as process:

        def listing(path: str) -> list[str]:
            if path == "/proc":
                return ["1", str(process.pid)]
            if path == f"/proc/{process.pid}/fd":
                if ended:
                    process.communicate()
                raise PermissionError(errno.EACCES, "as for the links of a process that is gone")
            return []

        monkeypatch.setattr(os, "listdir", listing)
        monkeypatch.setattr(process_files, "open", lambda *_: io.BytesIO(b"\n"), raising=False)
        assert (process_files.unseen_processes() == "not all processes may be inspected") != ended
