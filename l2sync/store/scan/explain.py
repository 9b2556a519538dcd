"""Describes what is at one path now, and whether it is ignored. It may run in any thread."""

from __future__ import annotations

import errno
import os
import stat
from dataclasses import dataclass
from pathlib import Path

from l2sync.modtree import ROOT, Kind, TreePath, parent
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import NOT_THERE
from l2sync.store.fs.stat import kind_of
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.root.mounts import View, entered

_WHAT = {
    stat.S_IFIFO: "a FIFO",
    stat.S_IFSOCK: "a socket",
    stat.S_IFCHR: "a character device",
    stat.S_IFBLK: "a block device",
}


@dataclass(frozen=True, slots=True)
class Seen:
    """What is at a path.

    ``ignored``: the pattern, and where it is written. ``status``: what stat shows. ``error``: why that isn't known.
    ``what`` names the file type if it isn't kept in sync; ``kind`` is None then.
    """

    ignored: str | None = None
    status: os.stat_result | None = None
    kind: Kind | None = None
    what: str = ""
    error: str | None = None
    named_ids: tuple[int, int] | None = None
    """With owners by name: the ids that stand for its owner and group in entries."""


def look_at(root: Path, ignore: IgnoreMatcher, special: bool, path: TreePath, mounts: View | None = None) -> Seen:
    """Check a path of the tree at ``root``. ``special``: FIFOs and devices are kept in sync. Never raises OSError."""
    status, error = _stat(root, path, mounts or View())
    kind = None if status is None else kind_of(status, special)
    what = "" if status is None or kind is not None else _WHAT.get(stat.S_IFMT(status.st_mode), "an unknown file type")
    return Seen(None if path == ROOT else ignore.why(path, kind is Kind.DIR), status, kind, what, error)


def _stat(root: Path, path: TreePath, mounts: View) -> tuple[os.stat_result | None, str | None]:
    try:
        beneath = Beneath(root)
    except OSError as error:
        return None, f"the root {root} cannot be opened: {error.strerror}"
    try:
        with entered(beneath, mounts), Directories(beneath) as directories:
            return directories.stat(path), _behind_link(beneath, path)
    except OSError as error:
        if error.errno == errno.EXDEV and error.strerror == os.strerror(errno.EXDEV):
            return None, "another file system is mounted there or above it, which is not part of the tree"
        return None, error.strerror or str(error)
    finally:
        beneath.close()


def _behind_link(beneath: Beneath, path: TreePath) -> str | None:
    """The reason if the path can only be reached through a symbolic link: what is behind links isn't part of the
    tree.
    """
    above = parent(path)
    try:
        os.close(beneath.open(above, os.O_PATH | os.O_DIRECTORY))
    except OSError as error:
        if error.errno == errno.ELOOP:
            return "a directory above it is a symbolic link, and links are not followed"
        if error.errno not in NOT_THERE:
            raise
    return None
