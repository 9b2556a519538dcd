"""Copies a file or a whole directory with all attributes, where no rename can move it."""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
import stat

from .descriptor import opened
from .file_handle import FileHandle, give_like, same_thing
from .libc import is_fuse
from .openat import DIRECTORY, Swapped, stat_beneath, sync_file_system
from .sparse import copy_all
from .stat import signature, without_ctime

MAX_DEPTH = 256
"""Levels of directories that are copied. Each takes open descriptors."""
_READ = os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC
_WRITE = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC


class Copy:
    """One copy in ``area``, a directory that only the agent can enter. It remembers which files it has read.

    ``durable``: whether it is synced. ``lossy``: whether extended attributes that can't be stored are left out.
    """

    def __init__(self, name: bytes, area: int, durable: bool = True, lossy: bool = False) -> None:
        self._name, self._area, self._durable, self._lossy = name, area, durable, lossy
        self._copied: dict[tuple[int, bytes], bytes] = {}
        """The path of each file's copy below the area, by `_identity`."""
        self._ctimes: dict[tuple[int, bytes], int] = {}
        """The ctime of each file when it was read, or when `remove_original` took one of its other names."""

    def make(self, child: bytes, directory: int) -> os.stat_result:
        """As `make_from`, for the child of an open directory."""
        with FileHandle(child, directory) as source:
            return self.make_from(source)

    def make_from(self, source: FileHandle) -> os.stat_result:
        """Make the copy, in place of an earlier one, and return its status. Hard links within a directory stay links.

        Raises OSError; Swapped if a file changes meanwhile. Then nothing of the copy is left.
        """
        self.discard()
        try:
            whole = stat.S_ISDIR(source.status.st_mode)
            self._copy(source, self._name, self._area, self._name, self._durable and (not whole or is_fuse(self._area)))
            if self._durable and whole:
                sync_file_system(self._area)
            return stat_beneath(self._area, self._name)
        except OSError:
            with contextlib.suppress(OSError):
                self.discard()
            raise

    def discard(self) -> None:
        """Remove the copy, if it still has its name. Raises OSError."""
        try:
            os.unlink(self._name, dir_fd=self._area)
        except IsADirectoryError:
            shutil.rmtree(self._name, dir_fd=self._area)
        except FileNotFoundError:
            return

    def remove_original(self, child: bytes, directory: int, depth: int = 0) -> None:
        """Remove what was copied. Raises OSError; Swapped at a file that is new or has changed since: that stays."""
        with FileHandle(child, directory) as source:
            if not stat.S_ISDIR(source.status.st_mode):
                if self._ctimes.get(identity := _identity(source.status)) != source.status.st_ctime_ns:
                    raise Swapped(os.fsdecode(child))
                os.unlink(child, dir_fd=directory)
                if source.status.st_nlink > 1:
                    self._ctimes[identity] = os.fstat(source.fd).st_ctime_ns
                return
            for below in _children(source, depth):
                self.remove_original(below, source.fd, depth + 1)
        os.rmdir(child, dir_fd=directory)

    def _copy(self, source: FileHandle, name: bytes, target: int, path: bytes, sync: bool) -> None:
        status = source.status
        if stat.S_ISDIR(status.st_mode):
            os.mkdir(name, 0o700, dir_fd=target)
            with opened(os.open(name, DIRECTORY, dir_fd=target)) as fd:
                for child in _children(source, path.count(b"/")):
                    with FileHandle(child, source.fd) as below:
                        self._copy(below, child, fd, path + b"/" + child, sync)
                give_like(source, fd, self._lossy)
                if sync:
                    os.fsync(fd)
            return
        if (first := self._copied.get(_identity(status))) is not None:
            with FileHandle(first, self._area) as made:
                made.link(name, target)
        elif stat.S_ISREG(status.st_mode):
            self._copy_file(source, name, target, sync)
        else:
            if stat.S_ISLNK(status.st_mode):
                os.symlink(source.target(), name, dir_fd=target)
            else:
                os.mknod(name, stat.S_IFMT(status.st_mode) | 0o600, status.st_rdev, dir_fd=target)
            with FileHandle(name, target) as made:
                give_like(source, made.path, self._lossy)
        self._copied.setdefault(_identity(status), path)
        self._ctimes.setdefault(_identity(status), status.st_ctime_ns)

    def _copy_file(self, source: FileHandle, name: bytes, target: int, sync: bool) -> None:
        with opened(os.open(source.path, _READ)) as old, opened(os.open(name, _WRITE, 0o600, dir_fd=target)) as new:
            try:
                copy_all(old, new, source.status.st_size)
            except EOFError:
                raise Swapped(os.fsdecode(name)) from None
            give_like(source, new, self._lossy)
            # Else what a user has written meanwhile would get the set-id bits that the kernel has cleared for it.
            if not same_thing(os.fstat(old), source.status):
                raise Swapped(os.fsdecode(name))
            if sync:
                os.fsync(new)


def _identity(status: os.stat_result) -> tuple[int, bytes]:
    return status.st_dev, without_ctime(signature(status))


def _children(directory: FileHandle, depth: int) -> list[bytes]:
    if depth >= MAX_DEPTH:
        raise OSError(errno.ENAMETOOLONG, f"it cannot be renamed, and has more than {MAX_DEPTH} levels to copy")
    return os.listdir(directory.path)
