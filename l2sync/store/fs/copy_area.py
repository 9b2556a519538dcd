"""The copy area `.l2sync/conflicts`, where a tree with ``conflicts = "aside"`` stores its conflict copies.

A copy keeps its path in the index and on the wire. On disk it lies under its own name in a *folder* of the area. A
folder belongs to the inode of one directory, not to its path. So the copies follow a renamed directory, and a user who
puts another directory at the path doesn't get them (decision 126).

A copy is looked for in the folder first, and then in the directory, whatever the setting is. So it is found at each
moment while the setting is changed.
"""

from __future__ import annotations

import contextlib
import os
import stat

from l2sync.store.private_area import COPIES, COPY_AREA

from .descriptor import Descriptor
from .file_handle import keep_private
from .openat import DIRECTORY, RENAME_NOREPLACE, rename_beneath, stat_beneath
from .statx import birth_time
from .tree_root import Beneath, System


def folder_name(system: System, directory: int) -> bytes:
    """The name of an open directory's folder. Raises OSError.

    Inode numbers are reused, so the birth time is part of it. If the file system has none, owner and mode are: a later
    directory with the same name then lets in the same users. A Btrfs snapshot repeats both, so a directory of another
    subvolume than the private directory's also has that subvolume's id, which is in ``f_fsid``.
    """
    status = os.fstat(directory)
    other = status.st_dev != system.device
    subvolume = b"-%x" % os.fstatvfs(directory).f_fsid if other else b""
    if birth := birth_time(directory):
        return b"%d-%x" % (status.st_ino, birth) + subvolume
    return b"%d-%d-%d-%o" % (status.st_ino, status.st_uid, status.st_gid, status.st_mode) + subvolume


def open_folder(system: System, directory: int) -> Descriptor | None:
    """Open the folder of an open directory; None if it has none. Raises OSError."""
    if not system.has_copy_area:
        return None
    try:
        return keep_private(Descriptor(system.open(COPY_AREA + b"/" + folder_name(system, directory), DIRECTORY)))
    except FileNotFoundError:
        return None


def make_folder(system: System, directory: int) -> Descriptor:
    """Open the folder of an open directory, and make it if it is missing. Raises OSError."""
    folder = folder_name(system, directory)
    for path in (COPIES, COPIES + b"/" + folder):
        with contextlib.suppress(FileExistsError):
            os.mkdir(path, 0o700, dir_fd=system.private)
    system.has_copy_area = True
    return keep_private(Descriptor(system.open(COPY_AREA + b"/" + folder, DIRECTORY)))


def has_child(directory: int, child: bytes) -> bool:
    """Whether an open directory has something of this name. Raises OSError."""
    try:
        stat_beneath(directory, child)
    except FileNotFoundError:
        return False
    return True


def holder_of_copy(system: System, directory: int, child: bytes, new_aside: bool = False) -> int:
    """The open directory that holds a conflict copy on disk: ``directory`` itself, or its folder. Raises OSError.

    ``new_aside``: if neither has the name, return the folder.
    """
    folder = open_folder(system, directory)
    if folder is not None and has_child(folder, child):
        return folder
    if new_aside and not has_child(directory, child):
        return make_folder(system, directory)
    return directory


def rescue_as_copy(beneath: Beneath, source: bytes, area: int, copy: bytes, directory: int) -> None:
    """Make a file that has lost its name in a race the conflict copy ``copy`` of ``directory``. Raises OSError."""
    if beneath.copies_aside and not _is_directory(source, area):
        device = os.fstat(directory).st_dev
        for system in (system for system in beneath.systems if system.device == device):
            with contextlib.suppress(OSError):  # another mount of the same device, or no space for the folder
                rename_beneath(source, area, copy, make_folder(system, directory), RENAME_NOREPLACE)
                beneath.has_unscanned_copy = True
                return
    rename_beneath(source, area, copy, directory, RENAME_NOREPLACE)


def _is_directory(child: bytes, directory: int) -> bool:
    return stat.S_ISDIR(stat_beneath(directory, child).st_mode)
