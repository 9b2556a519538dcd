"""Makes the places in `.l2sync/aside`, and moves single files there."""

from __future__ import annotations

import os
from contextlib import AbstractContextManager
from datetime import UTC, datetime

from l2sync.modtree import PRIVATE, TreePath, ancestors, parent
from l2sync.modtree import name as last_name
from l2sync.store.fs.copy import Copy
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.in_use import check_all_unused
from l2sync.store.fs.openat import DIRECTORY, RENAME_NOREPLACE, CrossDevice, rename_beneath, sync_file_system
from l2sync.store.fs.tree_root import System

from .retired_files import Mounted
from .swap import PARTIAL
from .sweep import is_mounted

ASIDE = PRIVATE + b"/aside"


def carry(child: bytes, directory: int, wanted: bytes, place: int) -> None:
    """Move a child to the quarantine; from another rename domain, by a durable copy. Raises OSError."""
    try:
        rename_beneath(child, directory, wanted, place, RENAME_NOREPLACE)
    except CrossDevice:
        if is_mounted(child, directory):
            raise Mounted from None
        check_all_unused(child, directory)
        copy = Copy(PARTIAL, place)
        copy.make(child, directory)
        rename_beneath(PARTIAL, place, wanted, place, RENAME_NOREPLACE)
        sync_file_system(place)
        copy.remove_original(child, directory)


def bring_aside(system: System, directory: int, child: bytes, wanted: bytes) -> None:
    """Move one child of an open directory to a new place, under the name ``wanted``. Raises OSError."""
    place = new_place(system)
    try:
        with open_directory(system, place) as new:
            carry(child, directory, wanted, new)
    except Mounted:  # each scan tries again
        os.rmdir(place.removeprefix(PRIVATE + b"/"), dir_fd=system.private)
        raise


def open_directory(system: System, path: bytes) -> AbstractContextManager[int]:
    """Open a directory for a block. Raises OSError."""
    return opened(system.open(path, DIRECTORY))


def new_place(beneath: System) -> bytes:
    """Make a new directory below the quarantine, named after the time. Returns its name. Raises OSError."""
    make_directories(beneath, ASIDE)
    stamp = datetime.now(UTC).strftime("%Y%m%d-%H%M%S")
    number = 0
    while True:
        name = (stamp + (f"-{number}" if number else "")).encode()
        with open_directory(beneath, ASIDE) as above:
            try:
                os.mkdir(name, 0o700, dir_fd=above)
            except FileExistsError:
                number += 1
                continue
        return ASIDE + b"/" + name


def make_directories(beneath: System, path: bytes) -> None:
    """Make a directory and all missing ones above it."""
    missing = []
    for step in (TreePath(path), *ancestors(TreePath(path))):
        try:
            os.close(beneath.open(step, DIRECTORY))
            break
        except FileNotFoundError:
            missing.append(step)
    for step in reversed(missing):
        with open_directory(beneath, parent(step)) as above:
            os.mkdir(last_name(step), 0o700, dir_fd=above)
