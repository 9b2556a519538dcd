"""Checks and changes a file by one descriptor: it is opened by its name once, compared with what was checked, and
changed.

If a file were checked and then changed by its name, a user who may write to the directory could put another inode there
in between, and the agent would give away somebody else's file. So only this module sets owner, mode, extended
attributes and times, and never by a name: ``/proc/self/fd/N`` is the inode of descriptor N, for every kind of file
(decision 47). Only `native.write_files` does the same, for files that it has just created in the staging area.
"""

from __future__ import annotations

import errno
import os
import stat
from types import TracebackType
from typing import TypeVar

import msgspec

from l2sync.modtree import Entry, Kind, name
from l2sync.modtree.acl import ACCESS_ACL, keeping_denials
from l2sync.modtree.permissions import SET_ID
from l2sync.store.owners.owner_map import NO_OWNER
from l2sync.store.private_area import is_exposed

from .descriptor import opened
from .libc import suppress_errno
from .openat import DIRECTORY, CrossDevice, Swapped, open_beneath
from .stat import owner_of
from .xattrs import CAPABILITY, SAMBA_ACLS, SELINUX, Attributes, Xattrs, lacks_capability

_Fd = TypeVar("_Fd", bound=int)
_HOLD = os.O_PATH | os.O_NOFOLLOW
_TYPES = {Kind.FIFO: stat.S_IFIFO, Kind.CHAR: stat.S_IFCHR, Kind.BLOCK: stat.S_IFBLK}
_STICKY = stat.S_ISVTX


def same_thing(found: os.stat_result, judged: os.stat_result) -> bool:
    """Whether this is the inode that was checked before, unchanged.

    Of a directory, files that came or went don't count.
    """
    if (found.st_ino, found.st_mode, found.st_uid, found.st_gid, found.st_dev, found.st_rdev) != (
        judged.st_ino,
        judged.st_mode,
        judged.st_uid,
        judged.st_gid,
        judged.st_dev,
        judged.st_rdev,
    ):
        return False
    if stat.S_ISDIR(found.st_mode):
        return True
    # The ctime also shows a changed access list or a new hard link.
    return (found.st_size, found.st_mtime_ns, found.st_ctime_ns) == (
        judged.st_size,
        judged.st_mtime_ns,
        judged.st_ctime_ns,
    )


class FileHandle:
    """A directory's child of any kind, held open whatever happens to its name. Links aren't followed."""

    __slots__ = ("fd", "path", "status")

    def __init__(self, child: bytes, directory: int, judged: os.stat_result | None = None) -> None:
        """Raises Swapped if the child isn't the one that was ``judged`` before, OSError."""
        self.fd = open_beneath(directory, child, _HOLD)  # never asks a file system that a user has mounted there
        self.path = b"/proc/self/fd/%d" % self.fd
        """A path that leads to this inode."""
        try:
            self.status = os.fstat(self.fd)
            if judged is not None and not same_thing(self.status, judged):
                raise Swapped(os.fsdecode(child))
        except BaseException:
            os.close(self.fd)
            raise

    def __enter__(self) -> FileHandle:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        os.close(self.fd)

    def attributes(self, xattrs: Xattrs) -> Attributes:
        """The extended attributes, sorted. Raises OSError."""
        return xattrs.read(self.path)

    def target(self) -> bytes:
        """The target of a symbolic link. Raises OSError."""
        return os.readlink(b"", dir_fd=self.fd)

    def give(self, entry: Entry, xattrs: Xattrs) -> None:
        """Set the entry's attributes.

        If that fails, the old ones are restored. Raises OSError, ValueError, OverflowError; Swapped if its status has
        changed since it was opened.
        """
        there = xattrs.read(self.path)
        if not same_thing(os.fstat(self.fd), self.status):  # an attribute that a user has just set would be removed
            raise Swapped(os.fsdecode(name(entry.path)))
        _give(entry, self.path, self.status, there, xattrs)

    def give_rights(self, entry: Entry, there: Attributes, xattrs: Xattrs) -> None:
        """As `give`, but the time stays, so the file may be written meanwhile. ``there``: its `attributes`."""
        _give(entry, self.path, self.status, there, xattrs, has_time=False)

    def set_attribute(self, attribute: bytes, value: bytes) -> None:
        """Set one extended attribute. Raises OSError."""
        os.setxattr(self.path, attribute, value)

    def touch(self, mtime_ns: int) -> None:
        """Set the modification time, in ns. Raises OSError, OverflowError."""
        os.utime(self.path, ns=(self.status.st_atime_ns, mtime_ns))

    def link(self, child: bytes, directory: int) -> None:
        """Add a hard link to this inode. Raises CrossDevice, OSError."""
        try:
            os.link(self.path, child, dst_dir_fd=directory, follow_symlinks=True)
        except OSError as error:
            if error.errno == errno.EXDEV:
                raise CrossDevice(os.fsdecode(child)) from None
            raise


def make(entry: Entry, child: bytes, area: int, xattrs: Xattrs) -> os.stat_result:
    """Make a directory, symbolic link, FIFO or device in the staging area, with all its attributes.

    Raises OSError, ValueError, OverflowError.
    """
    if entry.kind is Kind.DIR:
        os.mkdir(child, 0o700, dir_fd=area)
        with opened(open_beneath(area, child, DIRECTORY)) as fd:  # calls on it take half as long as by /proc
            status = os.fstat(fd)
            _give(entry, fd, status, xattrs.read(fd), xattrs)
            return status
    if entry.kind is Kind.LINK:
        os.symlink(entry.target, child, dir_fd=area)
    else:
        os.mknod(child, _TYPES[entry.kind] | 0o600, entry.rdev, dir_fd=area)
    with FileHandle(child, area) as made:
        made.give(entry, xattrs)
        return made.status


def give_open(entry: Entry, fd: int, xattrs: Xattrs) -> None:
    """As `FileHandle.give`, for an open file or directory. Raises OSError, ValueError, OverflowError."""
    _give(entry, fd, os.fstat(fd), xattrs.read(fd), xattrs)


def give_like(source: FileHandle, file: int | bytes, lossy: bool) -> None:
    """Give a new file all attributes of ``source``. ``lossy``: but those that can't be stored. Raises OSError."""
    status = source.status
    os.chown(file, status.st_uid, status.st_gid)
    attributes = []
    with suppress_errno(errno.ENOTSUP):
        attributes = os.listxattr(source.path)
    for attribute in map(os.fsencode, attributes):
        try:
            os.setxattr(file, attribute, os.getxattr(source.path, attribute))
        except OSError as error:
            if error.errno == errno.EPERM and attribute in SAMBA_ACLS:  # a restore would bring the file back open
                raise OSError(errno.EPERM, lacks_capability(attribute)) from error
            if not lossy and attribute != SELINUX:  # the policy has labelled the new file
                raise
    if not stat.S_ISLNK(status.st_mode):
        os.chmod(file, stat.S_IMODE(status.st_mode))
    os.utime(file, ns=(status.st_atime_ns, status.st_mtime_ns))


def restrict(fd: int, mode: int, owner: tuple[int, int] | None) -> None:
    """Give an open directory a narrower mode, then a new owner (None: it keeps its own). Raises OSError."""
    before = stat.S_IMODE(os.fstat(fd).st_mode)
    os.chmod(fd, mode)
    try:
        if owner is not None:
            os.chown(fd, *owner)
    except OSError:
        os.chmod(fd, before)
        raise


def seize(fd: int, mode: int = 0o600) -> None:
    """Make an open inode the agent's alone. The owner goes first, so that he can't undo the mode. Raises OSError."""
    os.chown(fd, os.geteuid(), os.getegid())
    os.chmod(fd, mode)


def keep_private(directory: _Fd) -> _Fd:
    """Seize an open directory below a private one, if `chown -R` or `chmod -R` has reached it. Raises OSError."""
    if is_exposed(directory):
        seize(directory, 0o700)
    return directory


def set_time(fd: int, mtime_ns: int) -> None:
    """Set the modification time of an open file or directory, in ns. Raises OSError."""
    os.utime(fd, ns=(mtime_ns, mtime_ns))


def _give(
    entry: Entry, file: int | bytes, status: os.stat_result, there: Attributes, xattrs: Xattrs, has_time: bool = True
) -> None:
    entry = xattrs.shown(entry)
    try:
        _set(entry, file, status, there, xattrs)
        if has_time:
            os.utime(file, ns=(entry.mtime_ns, entry.mtime_ns))
    except OSError, ValueError, OverflowError:
        _put_back(entry, file, status, there, xattrs)
        raise


def with_attributes(entry: Entry, status: os.stat_result, xattrs: Attributes) -> Entry:
    """The entry with the mode, the owners and the mtime of a status, and with these extended attributes."""
    mode, uid, gid = owner_of(status)
    return msgspec.structs.replace(entry, mode=mode, uid=uid, gid=gid, mtime_ns=status.st_mtime_ns, xattrs=xattrs)


def _put_back(entry: Entry, file: int | bytes, status: os.stat_result, there: Attributes, xattrs: Xattrs) -> None:
    """Restore the old attributes, because a scan would take half-changed ones for a user's change."""
    try:
        _set(with_attributes(entry, status, there), file, _status(file), xattrs.read(file), xattrs)
    except OSError, ValueError, OverflowError:
        return


def narrowed(mode: int, wanted: int, moves: bool, acl: bytes | None) -> int:
    """The mode between two others: it grants only what both grant.

    ``moves``: the owner changes, too. ``acl``: the access list that goes with ``mode``, and stays in force.
    """
    kept = keeping_denials(mode & wanted & ~_STICKY | (mode | wanted) & _STICKY, mode, acl or b"")
    return kept & ~SET_ID if moves else kept


def _status(file: int | bytes) -> os.stat_result:
    return os.fstat(file) if isinstance(file, int) else os.stat(file)


def _set(entry: Entry, file: int | bytes, status: os.stat_result, there: Attributes, xattrs: Xattrs) -> None:
    """Set the attributes in an order in which nobody gets a right in between (decision 47).

    First the permissions go that the new mode lacks, and set-id bits if the owner changes. The owner comes before
    capabilities, because the kernel removes these when it changes. Access lists come before the mode: under a wider
    mode, the old list would grant more.
    """
    if NO_OWNER in (entry.uid, entry.gid):  # chown would leave the file with the owner that it has
        raise OSError(errno.EINVAL, "its owner or its group does not exist on this host")
    mode, moves = stat.S_IMODE(status.st_mode), (status.st_uid, status.st_gid) != (entry.uid, entry.gid)
    if entry.kind is not Kind.LINK and (moves or mode != entry.mode):
        kept = narrowed(mode, entry.mode, moves, dict(there).get(ACCESS_ACL))
        if kept != mode:
            os.chmod(file, kept)
            mode = kept
    if moves:
        os.chown(file, entry.uid, entry.gid)
        if status.st_uid not in (0, os.geteuid()):  # until now, the old owner could change these
            mode, there = stat.S_IMODE(_status(file).st_mode), xattrs.read(file)
        there = tuple(one for one in there if one[0] != CAPABILITY)
    if xattrs.set(entry, file, there):
        mode = -1  # setting an access list changes the mode
    if entry.kind is not Kind.LINK and mode != entry.mode:
        os.chmod(file, entry.mode)
