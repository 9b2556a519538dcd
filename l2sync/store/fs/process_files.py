"""Finds the files that processes have open for writing in /proc (proc(5)), for where leases can't tell.

No file system is asked about these files, so one that hangs blocks nothing.
"""

from __future__ import annotations

import ctypes
import errno
import mmap
import os
import re
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from typing import TypeAlias

from .descriptor import opened
from .libc import libc
from .statx import statx

_INITIAL_PID_NAMESPACE = 0xEFFFFFFC
"""Its inode number: PROC_PID_INIT_INO."""
_FLAGS = re.compile(rb"^flags:\s*([0-7]+)$", re.MULTILINE)
FDINFO_INODE = re.compile(rb"^ino:\s*([0-9]+)$", re.MULTILINE)
_SHARED_MAPPING = re.compile(rb"^([0-9a-f]+)-\S+ .(.).s \S+ (\S+) ([0-9]+) +(.*)$", re.MULTILINE)
"""A line of `maps`: start, write permission, device, inode number, path."""
_MAY_WRITE = re.compile(rb"^[0-9a-f]+-\S+ ...s \S+ (\S+) ([0-9]+) .*\n(?:[A-Z].*\n)*?VmFlags:.* mw ", re.MULTILINE)
"""A shared mapping in `smaps` with the flag "may write": device, inode number."""
_FDINFO_BYTES = 256
_STATX_INO = 0x100
_STATX_INODE_AND_DEVICE = struct.Struct("32xQ96xII")
_GONE = (FileNotFoundError, ProcessLookupError)

_MappedFile: TypeAlias = tuple[bytes, int]
"""Device and inode number, as `maps` shows them."""

libc.mmap.restype = ctypes.c_void_p
libc.mmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_long)
libc.munmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t)


class ProcessFiles:
    """A snapshot of the descriptors and shared mappings through which processes can write to files."""

    def __init__(self, own: bool = False) -> None:
        """Scan all processes, or only this one (``own``). Raises OSError."""
        self._descriptors: dict[int, list[str]] = {}
        """The links in /proc, by inode number."""
        self._writable: set[_MappedFile] = set()
        self._read_only: dict[_MappedFile, set[str]] = {}
        """The threads that map a file shared and read-only."""
        self._may_become_writable = cache(_may_become_writable)  # `smaps` is slow, so it is read on demand
        self._mapped_inodes: set[int] = set()
        self._mapped_names: set[bytes] = set()
        pids = ["self"] if own else [name for name in os.listdir("/proc") if name.isdigit()]
        complete = own or "1" in pids  # hidepid hides the first process, too
        for pid in pids:
            try:
                self._scan_process(f"/proc/{pid}")
            except _GONE:
                continue
            except PermissionError:
                complete &= not os.path.exists(f"/proc/{pid}")  # the links of one that has just ended give EACCES
        self.unseen: str | None = None
        """Which processes the snapshot lacks; None if it has all."""
        if not in_initial_pid_namespace():
            self.unseen = "processes outside of this PID namespace are not visible"
        if not complete:
            self.unseen = "not all processes may be inspected"

    def has_writer(self, fd: int) -> bool:
        """Whether the snapshot has a writer of an open file. Raises OSError."""
        inode = _inode(f"/proc/self/fd/{fd}")
        if any(not _is_elsewhere(link, inode, fd) for link in self._descriptors.get(inode, ())):
            return True
        if not self._mapped_inodes:
            return False
        # `maps` need not show what stat does: on Btrfs it has another device, on overlayfs before Linux 6.8 also
        # another inode number. So a likely file is mapped here, to compare like with like.
        if inode not in self._mapped_inodes and _name(os.readlink(b"/proc/self/fd/%d" % fd)) not in self._mapped_names:
            return False
        if (shown := _shown_in_maps(fd)) is None:
            return any(inode == number for _, number in self._writable)
        tasks = self._read_only.get(shown, ())
        return shown in self._writable or any(shown in self._may_become_writable(task) for task in tasks)

    def _scan_process(self, process: str) -> None:
        if self._scan_task(process):
            return
        # A kernel thread, a zombie, or a process whose first thread has ended while others run.
        for thread in os.listdir(f"{process}/task")[1:]:
            with suppress(*_GONE):
                if self._scan_task(f"/proc/{thread}"):
                    return

    def _scan_task(self, task: str) -> bool:
        """Add a thread's files. Returns False if it has no address space."""
        # Descriptors first: a file that is mapped and then closed meanwhile is in one of the two.
        for number in os.listdir(f"{task}/fd"):
            link = f"{task}/fd/{number}"
            with suppress(*_GONE):
                if _is_file(link) and (flags := _FLAGS.search(_fdinfo(link))) and int(flags[1], 8) & os.O_ACCMODE:
                    self._descriptors.setdefault(_inode(link), []).append(link)
        with open(f"{task}/maps", "rb") as file:
            maps = file.read()
        for _, write, device, inode, path in _SHARED_MAPPING.findall(maps):
            if write == b"w":
                self._writable.add((device, int(inode)))
            else:
                self._read_only.setdefault((device, int(inode)), set()).add(task)
            self._mapped_inodes.add(int(inode))
            self._mapped_names.add(_name(path))
        return bool(maps)


def in_initial_pid_namespace() -> bool:
    """Whether this process is in the host's PID namespace. Raises OSError."""
    return os.stat("/proc/self/ns/pid").st_ino == _INITIAL_PID_NAMESPACE


def unseen_processes() -> str | None:
    """Which processes a snapshot would lack now; None if it would have all."""
    try:
        return ProcessFiles().unseen
    except OSError as error:
        return f"nothing can be read ({error.strerror})"


@contextmanager
def mapped(fd: int, protection: int) -> Iterator[int | None]:
    """Map a file's first page, shared. Yields the address; None if its file system has no such mappings.

    Unlike `mmap.mmap`, this keeps no descriptor, and takes an empty file. Raises OSError.
    """
    address = libc.mmap(None, mmap.PAGESIZE, protection, mmap.MAP_SHARED, fd, 0)
    if address == ctypes.c_void_p(-1).value:
        if (code := ctypes.get_errno()) not in (errno.ENODEV, errno.EINVAL, errno.EACCES, errno.EBADF):
            raise OSError(code, os.strerror(code))
        yield None
        return
    try:
        yield address
    finally:
        libc.munmap(address, mmap.PAGESIZE)


def _shown_in_maps(fd: int) -> _MappedFile | None:
    """The device and inode number that `maps` shows for a file; None if it can't be mapped."""
    with mapped(fd, mmap.PROT_READ) as address:
        if address is None:
            return None
        with open("/proc/self/maps", "rb") as file:
            lines = _SHARED_MAPPING.findall(file.read())
    return next(((device, int(inode)) for start, _, device, inode, _ in lines if int(start, 16) == address), None)


def _is_file(link: str) -> bool:
    """Whether a descriptor has a path, unlike a socket or a pipe."""
    try:
        return os.readlink(link).startswith("/")
    except OSError as error:
        if error.errno != errno.ENAMETOOLONG:
            raise
        return True


def _may_become_writable(task: str) -> set[_MappedFile]:
    """The files that a thread has mapped from a writable descriptor, so that `mprotect` can make them writable."""
    try:
        with open(f"{task}/smaps", "rb") as file:
            found = _MAY_WRITE.findall(file.read())
    except _GONE:
        return set()
    return {(device, int(inode)) for device, inode in found}


def _name(path: bytes) -> bytes:
    return path.rpartition(b"/")[2].replace(b"\n", b"\\012")  # as `maps` escapes it


def _fdinfo(link: str) -> bytes:
    with opened(os.open(link.replace("/fd/", "/fdinfo/"), os.O_RDONLY | os.O_CLOEXEC)) as fd:
        return os.read(fd, _FDINFO_BYTES)


def _inode(link: str) -> int:
    if found := FDINFO_INODE.search(_fdinfo(link)):
        return int(found[1])
    with opened(os.open(link, os.O_PATH | os.O_CLOEXEC)) as fd:  # before Linux 5.14
        return int(_STATX_INODE_AND_DEVICE.unpack_from(statx(fd, _STATX_INO))[0])


def _is_elsewhere(link: str, inode: int, fd: int) -> bool:
    """Whether a descriptor is known to be of another file system's file with the same inode number."""
    try:
        with opened(os.open(link, os.O_PATH | os.O_CLOEXEC)) as theirs:
            return _inode(f"/proc/self/fd/{theirs}") == inode and _device(theirs) != _device(fd)
    except OSError:
        return False  # closed since the scan, but a duplicate may be left


def _device(fd: int) -> tuple[int, ...]:
    return _STATX_INODE_AND_DEVICE.unpack_from(statx(fd, 0))[1:]
