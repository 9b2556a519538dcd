"""Transit directories: short-lived staging directories inside a directory that no rename from `.l2sync` reaches.

One mount may have several rename domains, such as Btrfs subvolumes, or project quotas of XFS and ext4. A rename or link
between them fails with EXDEV. A directory's own subdirectory is always in its domain, so a file is copied there, and
gets its name by the usual atomic rename.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import secrets
import shutil
import stat
import struct

from . import marks
from .copy import Copy
from .descriptor import opened
from .file_handle import FileHandle
from .in_use import has_writer
from .openat import DIRECTORY, RENAME_NOREPLACE, Swapped, open_beneath, rename_beneath, rewound, stat_beneath
from .xattrs import remove_default_acl

PREFIX = b".l2sync-transit."
HIDDEN = b"hidden-"
"""Begins the name of something staged to which no user has had access, so that it may be removed."""
_MODE = stat.S_ISVTX | 0o700
"""The sticky bit marks a transit directory: a user can give the name to a directory of root, but not the mode."""
_FS_IOC_FSGETXATTR = 0x801C581F
_FS_IOC_FSSETXATTR = 0x401C5820
_FSXATTR = struct.Struct("=I8sI12s")
_PROJINHERIT = 0x200


class OtherProject(OSError):
    """No rename can move a file, even within its directory. To remove it in place could destroy a concurrent save."""

    def __init__(self) -> None:
        remedy = "set that with chattr -p, or remove the file on this host"
        super().__init__(errno.EXDEV, f"it can't be moved, since it lacks its directory's project id; {remedy}")


class Transit:
    """A new transit directory, open as ``fd``. Only the agent can enter it."""

    def __init__(self, directory: int) -> None:
        """Raises OSError; Swapped if a user puts something else at its name."""
        name = PREFIX + secrets.token_hex(8).encode()
        os.mkdir(name, _MODE, dir_fd=directory)
        self.fd = -1
        self._count = 0
        try:
            self.fd = open_beneath(directory, name, DIRECTORY)
            if not is_transit(name, os.fstat(self.fd)) or os.listdir(self.fd):
                raise Swapped(os.fsdecode(name))
            remove_default_acl(self.fd)
        except OSError:
            if self.fd >= 0:
                os.close(self.fd)
            with contextlib.suppress(OSError):
                os.rmdir(name, dir_fd=directory)
            raise

    def __enter__(self) -> Transit:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def hidden_name(self) -> bytes:
        """An unused name for something that is being made."""
        self._count += 1
        return HIDDEN + b"copy%x" % self._count

    def receive(self, source: FileHandle, durable: bool = True) -> tuple[bytes, Copy]:
        """Copy a file or directory here. Returns its hidden name, and the copy. Raises OSError, Swapped."""
        copy = Copy(name := self.hidden_name(), self.fd, durable)
        copy.make_from(source)
        return name, copy

    def expose(self, hidden: bytes, exchange: bool) -> tuple[bytes, os.stat_result]:
        """Prepare something hidden for its rename or ``exchange``. Returns its name and status. Raises OSError."""
        status = stat_beneath(self.fd, hidden)
        if not exchange:
            return hidden, status
        rename_beneath(hidden, self.fd, name := _own_name(status), self.fd, RENAME_NOREPLACE)
        return name, status

    def close(self) -> None:
        """Remove the directory. If that fails, or a user's file is left in it, the next scan takes care of it."""
        with opened(self.fd), contextlib.suppress(OSError):
            if not remove_own(self.fd):
                remove_transit(self.fd)


def is_transit(name: bytes, status: os.stat_result) -> bool:
    """Whether a directory's child is a transit directory."""
    marked = status.st_mode & (stat.S_ISVTX | 0o077) == stat.S_ISVTX and status.st_uid == os.geteuid()
    return marked and stat.S_ISDIR(status.st_mode) and name.startswith(PREFIX)


def remove_own(transit: int) -> list[bytes]:
    """Remove what the agent has staged in an open transit directory. Returns the other names. Raises OSError."""
    others, holds_stray = [], marks.holds_stray(transit)
    for child in map(os.fsencode, os.listdir(rewound(transit))):
        status = stat_beneath(transit, child)
        hidden = child.startswith(HIDDEN)
        if not hidden and (holds_stray or not _is_own(child, transit, status)):
            others.append(child)
        elif not stat.S_ISDIR(status.st_mode):
            os.unlink(child, dir_fd=transit)
        elif hidden:
            shutil.rmtree(child, dir_fd=transit)
        else:
            try:
                os.rmdir(child, dir_fd=transit)
            except OSError:  # it was in the tree for a moment, and a user has put something into it
                others.append(child)
    return others


def _own_name(status: os.stat_result) -> bytes:
    """The name of a staged inode that is to be exchanged. What has this name and doesn't match it is a user's.

    That is another inode, which came out of the tree, or this one after a write: an exchange may be undone.
    """
    content = b"-%d-%d" % (status.st_size, status.st_mtime_ns) if _is_only_name(status) else b""
    return b"own-%d" % status.st_ino + content


def _is_only_name(status: os.stat_result) -> bool:
    return stat.S_ISREG(status.st_mode) and status.st_nlink == 1


def _is_own(child: bytes, transit: int, status: os.stat_result) -> bool:
    if _is_only_name(status) and has_writer(child, transit):
        return False
    return child == _own_name(stat_beneath(transit, child))  # after the test: a writer may have come and gone


def remove_transit(transit: int) -> None:
    """Remove an open, empty transit directory, also if a user has renamed it. Raises OSError."""
    name = os.path.basename(os.readlink(b"/proc/self/fd/%d" % transit))
    with opened(os.open(b"..", DIRECTORY, dir_fd=transit)) as above:
        if os.path.samestat(stat_beneath(above, name), os.fstat(transit)):
            marks.forget(transit)
            os.rmdir(name, dir_fd=above)


def is_other_domain(area: int, directory: int) -> bool:
    """Whether a rename from one open directory to another is known to fail. It may fail for other causes, too."""
    return os.fstat(area).st_dev != os.fstat(directory).st_dev or _project(directory) not in (None, _project(area) or 0)


def join_project(child: bytes, directory: int, expected: os.stat_result) -> None:
    """Try to give a regular file or a subdirectory its directory's project, without which it can't be renamed there.

    Not a file with further names: those may be outside the tree.
    """
    if (project := _project(directory)) is None:
        return
    with contextlib.suppress(OSError), FileHandle(child, directory) as file:
        if os.path.samestat(file.status, expected) and (
            _is_only_name(file.status) or stat.S_ISDIR(file.status.st_mode)
        ):
            with opened(os.open(file.path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)) as fd:
                flags, extents, own, rest = _FSXATTR.unpack(fcntl.ioctl(fd, _FS_IOC_FSGETXATTR, bytes(_FSXATTR.size)))
                if own != project:
                    fcntl.ioctl(fd, _FS_IOC_FSSETXATTR, _FSXATTR.pack(flags, extents, project, rest))


def _project(directory: int) -> int | None:
    """The project id that new files inherit from an open directory; None if they inherit none."""
    try:
        flags, _, project, _ = _FSXATTR.unpack(fcntl.ioctl(directory, _FS_IOC_FSGETXATTR, bytes(_FSXATTR.size)))
    except OSError:
        return None
    return int(project) if flags & _PROJINHERIT else None
