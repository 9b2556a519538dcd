"""Moves conflict copies between the tree and the copy area, to where the setting `conflicts` wants them.

Commits put copies in the right place at once. This is for those that are there when the setting is changed, or that a
user brings into the tree. A move makes no new version, since the copy keeps its path.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable, Set
from pathlib import Path

from l2sync.modtree import COPY_MARK, PRIVATE, Kind, TreePath, child_path, has_copy_name, name, parent
from l2sync.store.fs.copy_area import folder_name, holder_of_copy, make_folder
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import set_time
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY, RENAME_NOREPLACE, rename_beneath, stat_beneath
from l2sync.store.fs.stat import signed_ctime
from l2sync.store.fs.statx import birth_time
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.index import Index
from l2sync.store.private_area import COPIES, COPY_AREA
from l2sync.store.root.mounts import View, entered
from l2sync.store.staging.aside import new_place
from l2sync.store.staging.checked_directories import same_place
from l2sync.store.staging.swap import Raced, Swapper


def place_copies(swapper: Swapper, paths: Iterable[TreePath]) -> None:
    """Move the conflict copies among these paths to their place. What fails is tried again by `place_all_copies`."""
    beneath = swapper.beneath
    if not _uses_area(beneath):
        return
    copies = [path for path in paths if path.find(COPY_MARK) >= 0 and has_copy_name(path)]
    with Directories(beneath) as directories:
        for path in copies:
            with contextlib.suppress(OSError, Raced):
                _place(swapper, directories.get(parent(path)), path)


def place_all_copies(swapper: Swapper, index: Index, reported: Iterable[TreePath]) -> None:
    """After a scan of the whole tree, place all copies, and empty the area of those whose directory is gone.

    ``reported``: existing paths that the index may not have yet.
    """
    beneath = swapper.beneath
    beneath.has_unscanned_copy = False
    if not _uses_area(beneath):
        return
    copies = {path for path in (*index.alive_with(COPY_MARK), *reported) if has_copy_name(path)}
    place_copies(swapper, copies)
    # If a directory is missing, its deletion is held or it has just been renamed. Then no folder is known to be unused.
    with contextlib.suppress(OSError), Directories(beneath) as directories:
        used = {folder_name(beneath.system(above), directories.get(above)) for above in set(map(parent, copies))}
        for system in beneath.systems:
            if system.has_copy_area:
                _clean(system, used, beneath.copies_aside)


def lost_with_area(beneath: Beneath, index: Index, missing: Set[TreePath]) -> set[TreePath]:
    """Those of the missing paths that are copies which vanished with the whole copy area.

    A command over the root has done that, such as `rsync --delete`, or the tree was copied. Nobody chose against them,
    nor could they follow a renamed directory or be set aside with a removed one. So they keep their directory.
    """
    copies = [path for path in missing if has_copy_name(path)]
    lost = set[TreePath]()
    for path, row in index.rows(copies).items() if beneath.copies_aside and copies else ():
        if not row.alive or row.kind is Kind.DIR:
            continue
        # The area alone may be newer than a copy that a scan has just moved into it. That must not revive a directory.
        place = COPY_AREA if parent(path) not in missing and _is_directory(beneath, parent(path)) else PRIVATE
        try:
            with opened(beneath.system(path).open(place, DIRECTORY)) as area:
                is_lost = 0 < (signed_ctime(row.signature) or 0) < birth_time(area)
        except OSError:
            is_lost = True
        if is_lost:
            lost.add(path)
    return lost


def _is_directory(beneath: Beneath, path: TreePath) -> bool:
    try:
        os.close(beneath.open(path, DIRECTORY))
    except OSError:
        return False
    return True


def locate_copies(root: Path, mounts: View, paths: Iterable[TreePath]) -> dict[TreePath, bytes]:
    """Where those of the copies lie that are in the copy area, relative to the root. Any thread."""
    found = dict[TreePath, bytes]()
    with (
        contextlib.suppress(OSError),
        contextlib.closing(Beneath(root)) as beneath,
        entered(beneath, mounts),
        Directories(beneath) as directories,
    ):
        for path in paths:
            with contextlib.suppress(OSError):
                directory = directories.get(parent(path))
                if directories.holder(path) != directory:
                    inside = b"/".join((COPY_AREA, folder_name(beneath.system(path), directory), name(path)))
                    found[path] = child_path(beneath.system(path).top, inside)
    return found


def _uses_area(beneath: Beneath) -> bool:
    return beneath.copies_aside or any(system.has_copy_area for system in beneath.systems)


def _place(swapper: Swapper, directory: int, path: TreePath) -> None:
    """Move one copy if it is in the wrong place. Its directory keeps its time. Raises OSError, Raced."""
    beneath = swapper.beneath
    system, child = beneath.system(path), name(path)
    holder = holder_of_copy(system, directory, child)
    if (holder != directory) == beneath.copies_aside:
        return
    status, before = stat_beneath(holder, child), os.fstat(directory)
    if stat.S_ISDIR(status.st_mode):
        return
    if beneath.copies_aside:
        swapper.set_aside(child, directory, child, make_folder(system, directory), status)
    else:
        swapper.move(child, holder, child, same_place(directory), None)
    set_time(directory, before.st_mtime_ns)


def _clean(system: System, used: set[bytes], keep_area: bool) -> None:
    """Remove empty folders, and move unused ones to `.l2sync/aside`. Raises OSError.

    They are not deleted, because the user who removed their directory has not seen the copies.
    """
    with opened(system.open(COPY_AREA, DIRECTORY)) as area:
        unused = [one for one in map(os.fsencode, os.listdir(area)) if not _remove_empty(one, area) and one not in used]
        if unused:
            with opened(system.open(new_place(system), DIRECTORY)) as quarantine:
                for folder in unused:
                    rename_beneath(folder, area, folder, quarantine, RENAME_NOREPLACE)
    if not keep_area and _remove_empty(COPIES, system.private):
        system.has_copy_area = False


def _remove_empty(child: bytes, directory: int) -> bool:
    """Remove a directory if it is empty. Returns whether it was."""
    try:
        os.rmdir(child, dir_fd=directory)
    except OSError:
        return False
    return True
