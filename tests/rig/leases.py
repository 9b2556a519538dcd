"""Writers of files, and a kernel that refuses leases or hides processes."""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from l2sync.store.fs import writers
from l2sync.store.fs.process_files import mapped

REFUSALS = (errno.EACCES, errno.EINVAL, errno.ENOLCK, errno.ENOMEM, errno.EPERM, errno.ENOSYS, errno.EAGAIN)
"""EAGAIN stands for NFS without a delegation."""


def refuse_leases(monkeypatch: pytest.MonkeyPatch, code: int) -> None:
    """Make each F_SETLEASE of this process fail."""
    real: Any = fcntl.fcntl

    def refusing(fd: int, command: int, argument: int | bytes = 0) -> object:
        if command == fcntl.F_SETLEASE:
            raise OSError(code, os.strerror(code))
        return real(fd, command, argument)

    monkeypatch.setattr(fcntl, "fcntl", refusing)
    monkeypatch.setattr(writers, "is_remote", lambda _: code == errno.EAGAIN)


def show_processes(monkeypatch: pytest.MonkeyPatch, pids: list[int]) -> None:
    """Make /proc list only these processes, as hidepid does."""
    real = os.listdir
    monkeypatch.setattr(os, "listdir", lambda path=".": list(map(str, pids)) if path == "/proc" else real(path))


@contextmanager
def writing(file: Path) -> Iterator[None]:
    """Another process has the file open for writing."""
    with file.open("ab") as output:
        process = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=output)
    with process:
        yield


@contextmanager
def mapping(file: Path, protection: int = mmap.PROT_READ | mmap.PROT_WRITE) -> Iterator[None]:
    """This process has a shared mapping of the file, whose writable descriptor is closed."""
    with ExitStack() as stack:
        with file.open("r+b") as writer:
            assert stack.enter_context(mapped(writer.fileno(), protection)) is not None
        yield
