"""Unverified files: old files that a bind mount may have written to, and whose former content is unknown.

The index may be lost, damaged or older than the tree. Such a file gets a hard link in `.l2sync/aside` before it is
settled. So a kept version stays where `restore` finds it, and its expiry removes no content (decision 142).
"""

from __future__ import annotations

import os
import secrets
from contextlib import suppress

from l2sync.base.display_path import display_path
from l2sync.modtree import TreePath, name, parent
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.transit import admit_all_projects, domain_of
from l2sync.store.fs.tree_root import System
from l2sync.store.staging.aside import ASIDE, make_directories

_PREFIX = b"unverified-"


class UnverifiedFiles:
    """Those of one operation. Each operation has a new directory, since users may have had an earlier one open."""

    def __init__(self) -> None:
        self._child = _PREFIX + secrets.token_hex(4).encode()

    def add(self, system: System, place: TreePath, directory: int) -> None:
        """Link the file at a place in a private area, whose directory is open, unless that was done. Raises OSError."""
        status, below = os.lstat(name(place), dir_fd=directory), place.split(b"/", 2)[2]
        for earlier in _directories(system) if status.st_nlink > 1 else ():
            with suppress(OSError), opened(system.open(b"/".join((ASIDE, earlier, below)), os.O_PATH)) as fd:
                if os.path.samestat(os.fstat(fd), status):
                    return
        make_directories(system, above := parent(TreePath(b"/".join((ASIDE, self._child, below)))))
        with opened(system.open(above, DIRECTORY)) as fd:
            if domain_of(fd) != domain_of(directory):
                admit_all_projects(fd)
            os.link(name(place), name(place), src_dir_fd=directory, dst_dir_fd=fd, follow_symlinks=False)


def unverified_warning(system: System) -> str | None:
    """A sentence on the unverified files of a file system, if it has any. Never raises OSError."""
    if not _directories(system):
        return None
    place = display_path(system.path_of(ASIDE + b"/" + _PREFIX + b"*"))
    cause = "since the index no longer tells whether a bind mount has written to them"
    remedy = "if a container had one of them mounted, copy its changes; then remove these directories"
    return f"old files are kept in {place}, {cause}; {remedy}"


def _directories(system: System) -> list[bytes]:
    with suppress(OSError), opened(system.open(ASIDE, DIRECTORY)) as fd:
        return [child for child in map(os.fsencode, os.listdir(fd)) if child.startswith(_PREFIX)]
    return []
