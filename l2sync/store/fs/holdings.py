"""Compares what a file holds with an entry, where no signature can tell."""

from __future__ import annotations

import os

from l2sync.modtree import ROOT, Entry, Kind, name

from .chunker import Read, Unsettled, hash_file
from .file_handle import FileHandle, same_thing
from .open_directories import Directories
from .openat import Swapped
from .stat import same_attributes, signed_ctime, signed_identity
from .statx import birth_time
from .xattrs import Xattrs


def is_already(entry: Entry, status: os.stat_result, directories: Directories, reads: bool = True) -> bool:
    """Whether the entry's path already holds the entry; if it ``reads``, a file's content included. Raises OSError."""
    system = directories.system(entry.path)
    if not same_attributes(entry, status, system):
        return False
    xattrs = system.xattrs
    wanted = xattrs.kept(entry.xattrs)
    if entry.path == ROOT:
        return xattrs.read(directories.get(ROOT)) == wanted
    directory = directories.holder(entry.path)
    if entry.kind is Kind.FILE and reads:
        read = read_again(name(entry.path), directory, entry, xattrs)
        if read is None or not same_thing(read.status, status):
            return False
        return (read.chunks, read.xattrs) == (entry.chunks, wanted)
    if entry.kind is Kind.DIR and system.top == entry.path:
        return xattrs.read(directories.get(entry.path)) == wanted
    try:
        with FileHandle(name(entry.path), directory, status) as held:
            if held.attributes(xattrs) != wanted:
                return False
            return entry.kind is not Kind.LINK or held.target() == entry.target
    except Swapped:
        return False


def is_same_inode(fd: int, signed: bytes) -> bool:
    """Whether an open file or directory is the inode of a signature, whatever has changed on it. Raises OSError.

    It must be born before the signature was taken, because inode numbers are reused.
    """
    return os.fstat(fd).st_ino == signed_identity(signed) and 0 < birth_time(fd) <= (signed_ctime(signed) or 0)


def read_again(child: bytes, directory: int, entry: Entry, xattrs: Xattrs, wait: bool = True) -> Read | None:
    """Read a file, cut into chunks like the entry. None if it changes while it is read. Raises OSError."""
    try:
        return hash_file(child, directory, xattrs, like=entry, wait=wait)
    except Unsettled:
        return None


def holds(child: bytes, directory: int, entry: Entry, xattrs: Xattrs) -> bool:
    """Whether a file that no user can reach has the entry's content and extended attributes. Raises OSError."""
    read = read_again(child, directory, entry, xattrs, wait=False)
    return read is not None and (read.chunks, read.xattrs) == (entry.chunks, xattrs.kept(entry.xattrs))
