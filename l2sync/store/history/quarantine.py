"""Moves files out of the tree to `.l2sync/aside`, where people find them."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple

from l2sync.modtree import TreePath, ancestors, has_copy_name, parent
from l2sync.modtree import name as last_name
from l2sync.store.fs.copy_area import holder_of_copy
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import set_time
from l2sync.store.fs.in_use import InUse, check_all_unused
from l2sync.store.fs.openat import (
    DIRECTORY,
    NOT_THERE,
    RENAME_NOREPLACE,
    CrossDevice,
    open_beneath,
    rename_beneath,
)
from l2sync.store.fs.transit import OtherProject, Transit, is_transit, join_project, remove_own, remove_transit
from l2sync.store.fs.tree_root import System
from l2sync.store.root.root_guard import pausing
from l2sync.store.staging.aside import bring_aside, carry, make_directories, new_place, open_directory
from l2sync.store.staging.swap import Swapper

_LEAVING = b"leaving"


class Quarantined(NamedTuple):
    """What was set aside.

    ``places``: the new directories, below the root. ``left``: paths that could not be moved, with the reason.
    """

    places: list[bytes]
    left: dict[TreePath, str]


def set_aside(swapper: Swapper, paths: Iterable[TreePath]) -> Quarantined:
    """Move what stands at these paths, and all below them, to a new directory.

    There is one new directory for each file system. Raises OSError if the whole tree has a problem.
    """
    done = Quarantined([], {})
    parts: dict[TreePath, tuple[System, list[TreePath]]] = {}
    for path in paths:
        try:
            system, rest = swapper.beneath.place(path)
        except OSError as error:
            done.left[path] = error.strerror or str(error)
        else:
            parts.setdefault(system.top, (system, []))[1].append(TreePath(rest))
    for top, (system, rests) in parts.items():
        prefix = top + b"/" if top else b""
        place, left = _set_aside(swapper, system, rests)
        done.places.append(prefix + place)
        done.left.update((TreePath(prefix + rest), why) for rest, why in left.items())
    return done


def _set_aside(swapper: Swapper, beneath: System, paths: Iterable[TreePath]) -> tuple[bytes, dict[TreePath, str]]:
    place, left = new_place(beneath), dict[TreePath, str]()
    wanted = {path for path in paths if path}
    for path in sorted(path for path in wanted if wanted.isdisjoint(ancestors(path))):
        target = place + b"/" + parent(path) if parent(path) else place
        try:
            make_directories(beneath, target)
            with open_directory(beneath, parent(path)) as above, open_directory(beneath, target) as new:
                child = last_name(path)
                holder = holder_of_copy(beneath, above, child) if has_copy_name(path) else above
                before = os.fstat(above)
                _move_unused(swapper, child, holder, new)
                with suppress(OSError):  # a scan would take a new time for a user's change of the directory
                    set_time(above, before.st_mtime_ns)
                for changed in (new, holder) if beneath.is_fuse else ():
                    os.fsync(changed)
        except OSError as error:
            if error.errno in NOT_THERE:
                continue
            if pausing(error, beneath.private):
                raise
            left[path] = error.strerror or str(error)
    beneath.sync()
    return place, left


def _move_unused(swapper: Swapper, child: bytes, directory: int, place: int) -> None:
    """Move a child to another directory, unless a file at or below it is open for writing. Raises InUse, OSError."""
    check_all_unused(child, directory)
    try:
        _rename_unused(swapper, child, directory, child, place)
    except CrossDevice:
        _copy_unused(swapper, child, directory, place)


def _rename_unused(swapper: Swapper, child: bytes, directory: int, new: bytes, place: int) -> None:
    rename_beneath(child, directory, new, place, RENAME_NOREPLACE)
    try:
        check_all_unused(new, place)
    except InUse:
        swapper.put_back(new, place, child, directory)
        raise


def _copy_unused(swapper: Swapper, child: bytes, directory: int, place: int) -> None:
    """As `_move_unused`, from another rename domain. It leaves the tree first, so that it does so in one step."""
    join_project(child, directory, os.stat(child, dir_fd=directory, follow_symlinks=False))
    with Transit(directory) as transit:
        try:
            _rename_unused(swapper, child, directory, _LEAVING, transit.fd)
        except CrossDevice:
            raise OtherProject from None
        try:
            carry(_LEAVING, transit.fd, child, place)
        except OSError:
            swapper.put_back(_LEAVING, transit.fd, child, directory)
            raise


def clear_transit(
    system: System, child: bytes, directory: int, dispose: Callable[[bytes, int], bool] | None = None
) -> None:
    """Remove a child of an open directory if it is a transit directory. The directory keeps its time.

    What came out of the tree is offered to ``dispose``, and else goes to the quarantine. Raises OSError.
    """
    with opened(open_beneath(directory, child, DIRECTORY)) as transit:
        if not is_transit(child, os.fstat(transit)):
            return
        # First, since it fails in a read-only snapshot: each scan would copy what is in it again.
        set_time(transit, 0)
        for left in remove_own(transit):
            if dispose is None or not dispose(left, transit):
                check_all_unused(left, transit)  # first: else each scan would leave an empty place
                bring_aside(system, transit, left, left)
        before = os.fstat(directory)
        remove_transit(transit)
    set_time(directory, before.st_mtime_ns)
