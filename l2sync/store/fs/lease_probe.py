"""Tries on a scratch file whether a file system's leases show writers, and says what to do if not (decision 136)."""

from __future__ import annotations

import errno
import mmap
import os
import secrets
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from .descriptor import opened
from .leases import GRANTED, try_lease, try_lease_as_owner
from .process_files import ProcessFiles, mapped

WITHOUT_LEASES = "files that other users have open for writing can be replaced, removed, or sent half-written"
LEASE_REMEDY = (
    "install this release's l2sync.service, or add CAP_LEASE to its CapabilityBoundingSet; "
    "then: systemctl daemon-reload && systemctl restart l2sync"
)
SETUID_REMEDY = (
    "run systemctl edit l2sync, add the lines [Service], CapabilityBoundingSet=CAP_SETUID and "
    "SystemCallFilter=setfsuid, and restart it; the container must map the ids of all owners"
)
_PROC_REMEDY = (
    "move the tree to a local file system such as ext4, XFS or Btrfs, or run the agent in the host's PID namespace "
    "with CAP_SYS_PTRACE (systemctl edit l2sync: [Service], CapabilityBoundingSet=CAP_SYS_PTRACE)"
)
_OTHER_USERS = (65534, 1)
_NO_TMPFILE = (errno.EOPNOTSUPP, errno.EISDIR)


@dataclass(frozen=True, slots=True)
class LeaseFault:
    """Why leases can't show all writers, so that /proc is scanned instead, and the remedy."""

    cause: str
    remedy: str

    def reason(self, unseen: str | None) -> str:
        """The cause and its effect. ``unseen``: what /proc doesn't show; None if it shows all."""
        if unseen is None:
            return f"{self.cause}, so /proc is searched for open files, which is slower and can miss one just opened"
        return f"{self.cause}, and in /proc {unseen}, so {WITHOUT_LEASES}"


@dataclass(frozen=True, slots=True)
class Probe:
    """What a probe has found out about a file system."""

    exact: bool
    """Whether a granted lease proves that a file has no writer."""
    fault: LeaseFault | None = None
    as_owner: bool = False
    """Whether another user's file can be leased only under that user's id, which needs CAP_SETUID."""
    unseen: str | None = None
    """Set if /proc doesn't show this file system's writers either."""


def probe_leases(directory: int) -> Probe:
    """Probe the file system of an open directory, and leave nothing in it. Raises OSError."""
    with _scratch_file(directory) as (reader, writer, writing), ExitStack() as mapping:
        by_descriptor = try_lease(reader)
        in_proc = by_descriptor == errno.EAGAIN or ProcessFiles(own=True).has_writer(reader)
        can_map = mapping.enter_context(mapped(writer, mmap.PROT_READ | mmap.PROT_WRITE)) is not None
        writing.close()
        by_mapping = try_lease(reader) if can_map else errno.EAGAIN
        in_proc &= by_mapping == errno.EAGAIN or ProcessFiles(own=True).has_writer(reader)
        mapping.close()
        unseen = None if in_proc else "the files of this file system are not recognized"
        if (unused := try_lease(reader)) != GRANTED:
            return Probe(False, refusal_fault(unused), unseen=unseen)
        if by_descriptor != errno.EAGAIN or by_mapping != errno.EAGAIN:
            missed = "memory-mapped files" if by_descriptor == errno.EAGAIN else "open files"
            return Probe(False, LeaseFault(f"its file system can't detect {missed}", _PROC_REMEDY), unseen=unseen)
        _give_away(reader)
        as_owner = (foreign := try_lease(reader)) == errno.EACCES
        foreign = try_lease_as_owner(reader) if as_owner else foreign
        return Probe(True, as_owner=as_owner) if foreign == GRANTED else Probe(True, refusal_fault(foreign))


def failed_probe(error: OSError) -> Probe:
    """The result of a probe that raised an error: nothing is taken for granted."""
    cause = f"file leases could not be tested on a temporary file ({error.strerror})"
    return Probe(False, LeaseFault(cause, "let the agent create files in the tree"))


def refusal_fault(code: int) -> LeaseFault:
    """Explain the errno with which a lease was refused."""
    if code == errno.EACCES:
        contained = read_or_empty("/proc/self/uid_map").split() not in ([], ["0", "0", "4294967295"])
        if contained:
            return LeaseFault("leases on other users' files are refused in this user namespace", SETUID_REMEDY)
        return LeaseFault("leases on other users' files are refused", LEASE_REMEDY)
    if code == errno.EINVAL and read_or_empty("/proc/sys/fs/leases-enable").strip() == "0":
        return LeaseFault("file leases are turned off", "on the host, run: sysctl fs.leases-enable=1")
    if code in (errno.ENOMEM, errno.ENOLCK):
        return LeaseFault(f"a lease was refused ({os.strerror(code)})", "free memory, or raise the service's MemoryMax")
    return LeaseFault(f"its file system refuses leases ({os.strerror(code)})", _PROC_REMEDY)


@contextmanager
def _scratch_file(directory: int) -> Iterator[tuple[int, int, ExitStack]]:
    """An empty file: a read-only descriptor, a writable one, and what closes the latter early."""
    with ExitStack() as stack:
        try:
            writer = os.open(".", os.O_TMPFILE | os.O_RDWR | os.O_CLOEXEC, 0o600, dir_fd=directory)
        except OSError as error:
            if error.errno not in _NO_TMPFILE:
                raise
            name = f".l2sync-probe.{secrets.token_hex(8)}"
            writer = os.open(name, os.O_CREAT | os.O_EXCL | os.O_RDWR | os.O_CLOEXEC, 0o600, dir_fd=directory)
            stack.callback(lambda: os.unlink(name, dir_fd=directory))  # last: NFS and FUSE only rename an open file
        writing = stack.enter_context(ExitStack())
        writing.callback(os.close, writer)
        yield stack.enter_context(opened(os.open(f"/proc/self/fd/{writer}", os.O_RDONLY))), writer, writing


def _give_away(fd: int) -> None:
    """Make the file another user's, since its owner may always lease it.

    If that is impossible, the agent can't create such files either. One that it meets is noticed when it is tested.
    """
    for user in _OTHER_USERS:
        with suppress(OSError):
            if user != os.geteuid():
                os.fchown(fd, user, -1)
                return


def read_or_empty(path: str) -> str:
    """The text of a file in /proc; empty if it can't be read."""
    try:
        return Path(path).read_text()
    except OSError:
        return ""
