"""The test whether a process has a file open for writing."""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from l2sync.store.fs import writers
from l2sync.store.fs.writers import is_open_for_writing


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


@pytest.mark.parametrize("code", [errno.EACCES, errno.EINVAL, errno.EAGAIN], ids=errno.errorcode.get)
def test_without_leases_only_a_write_lock_counts(
    file: Path, fd: int, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    real = fcntl.fcntl

    def refusing(fd: int, command: int, argument: int | bytes) -> object:
        if command == fcntl.F_SETLEASE:
            raise OSError(code, os.strerror(code))
        return real(fd, command, argument)

    monkeypatch.setattr(fcntl, "fcntl", refusing)
    monkeypatch.setattr(writers, "is_remote", lambda _: code == errno.EAGAIN)
    with file.open("r+b") as other:
        fcntl.lockf(other, fcntl.LOCK_SH)
        assert not is_open_for_writing(fd)
        fcntl.lockf(other, fcntl.LOCK_EX, 1, 120)
        assert is_open_for_writing(fd)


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
