"""Reads a file of a tree for a client of the control socket, if every user of this host may read it.

The agent is root and its clients are not, so it checks mode and ACL of the file and of each directory up to `/`
(decision 152). A conflict copy in the copy area is judged as if it lay in its directory.
"""

from __future__ import annotations

import errno
import os
import stat
from contextlib import closing
from pathlib import Path

from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, TreePath, ancestors, name, parent
from l2sync.modtree.access import Access
from l2sync.modtree.acl import ACCESS_ACL, effective_entries
from l2sync.schema.browse import MAX_CONTENT, FileContent
from l2sync.store.fs.descriptor import Descriptor
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import NOT_THERE, open_beneath
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.root.mounts import View, entered
from l2sync.system.file_attributes import file_attributes


def read_public(root: Path, mounts: View, path: TreePath) -> FileContent:
    """Read a path without following a symbolic link. Any thread. Raises OSError."""
    with closing(Beneath(root)) as beneath, entered(beneath, mounts), Directories(beneath) as directories:
        try:
            directory = directories.get(parent(path))
            was_public = _is_reachable(directory)
            file = Descriptor(open_beneath(directories.holder(path), name(path), os.O_PATH | os.O_NOFOLLOW))
        except OSError as error:
            if error.errno in NOT_THERE:
                return FileContent()
            raise
        # Checked on both sides of the lookup and the read, since a user may open or close something meanwhile.
        if was_public and _grants_all(file, os.R_OK):
            content = _read(file)
            if _grants_all(file, os.R_OK) and _is_reachable(directory):
                return content
        return FileContent(file_attributes(os.fstat(file)), withheld="private")


def is_public_place(root: Path, mounts: View, path: TreePath) -> bool:
    """Whether every user may search those directories above a path that exist. Any thread. Raises OSError."""
    with closing(Beneath(root)) as beneath, entered(beneath, mounts), Directories(beneath) as directories:
        for above in ancestors(path):
            try:
                return _is_reachable(directories.get(above))
            except OSError as error:
                if error.errno not in NOT_THERE:
                    raise
    return False


def entry_grants_all(entry: Entry, permission: int) -> bool:
    """Whether every user has a permission, by an entry of the index or the undo log."""
    return _mode_grants_all(entry.mode, Access.of(entry).acl, permission)


def _read(file: int) -> FileContent:
    status = os.fstat(file)
    target = os.readlink(b"", dir_fd=file) if stat.S_ISLNK(status.st_mode) else b""
    attributes = file_attributes(status, display_path(target))
    if not stat.S_ISREG(status.st_mode):
        return FileContent(attributes)
    # O_NONBLOCK: a user's lease must not hold up the thread.
    with open(os.open(f"/proc/self/fd/{file}", os.O_RDONLY | os.O_NONBLOCK), "rb") as reader:
        content = reader.read(MAX_CONTENT + 1)
    return FileContent(attributes, withheld="large") if len(content) > MAX_CONTENT else FileContent(attributes, content)


def _is_reachable(directory: int) -> bool:
    """Whether every user may search an open directory, and all above it."""
    while _grants_all(directory, os.X_OK):
        if os.readlink(f"/proc/self/fd/{directory}") == "/":
            return True
        above = Descriptor(os.open("..", os.O_PATH | os.O_DIRECTORY, dir_fd=directory))
        if os.path.sameopenfile(directory, above):
            break  # a top that isn't `/`: what is above it is unknown
        directory = above
    return False


def _grants_all(fd: int, permission: int) -> bool:
    mode = os.fstat(fd).st_mode
    try:
        acl = os.getxattr(f"/proc/self/fd/{fd}", ACCESS_ACL)
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
        acl = b""
    return _mode_grants_all(mode, acl, permission)


def _mode_grants_all(mode: int, acl: bytes, permission: int) -> bool:
    """Whether others, the group and each entry of the ACL have a permission."""
    return bool(mode & permission) and all(bits & permission for _, bits, _ in effective_entries(mode, acl))
