"""Finds the new names of a partial tree's renamed directories by their inodes (decision 150)."""

from __future__ import annotations

import os
import stat
from collections.abc import Mapping
from contextlib import suppress

from l2sync.base.bounded_dict import BoundedDict
from l2sync.modtree import Kind, TreePath, ancestors, child_path, name, parent
from l2sync.store.fs.holdings import is_same_inode
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import signed_identity, signed_mode, signed_mtime
from l2sync.store.fs.statx import birth_time
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index

from .reported_paths import ReportedPaths
from .scan_result import ScanResult

_MAX_PLACES = 1 << 16


class RenamedDirectories:
    """Pairs the old and the new name of each renamed directory. Different scans may report them, in either order."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._places = BoundedDict[int, TreePath](_MAX_PLACES)
        """By inode number: where scans have lately reported a directory."""
        self._gone: dict[TreePath, bytes] = {}
        """The signatures of the directories that are reported as deleted or as links, until the index has that."""
        self._new_names: dict[TreePath, TreePath] = {}

    def scanned(self, beneath: Beneath, found: ScanResult, reported: ReportedPaths) -> Mapping[TreePath, TreePath]:
        """Take a scan's result, and return `Observed.new_names`. Raises sqlite3.Error.

        ``reported``: the results of earlier scans that the index lacks.
        """
        self._gone = {path: sig for path, sig in self._gone.items() if path in reported}
        replaced = list[TreePath]()
        for path, (sig, seen) in found.signatures.items():
            if seen.kind in (Kind.TOMBSTONE, Kind.LINK):
                replaced.append(path)
                continue
            self._gone.pop(path, None)
            if seen.kind is Kind.DIR:
                self._places[signed_identity(sig)] = path
        indexed = ((path, sig) for path, _, sig in self._index.signatures(replaced) if path not in self._gone)
        unindexed = ((path, reported.packed[path][0]) for path in replaced if path in reported)
        self._gone |= {path: sig for path, sig in (*indexed, *unindexed) if stat.S_ISDIR(signed_mode(sig))}
        self._new_names = {old: new for old, new in self._new_names.items() if old in self._gone}
        with Directories(beneath) as directories:
            for old, sig in self._gone.items():
                new = self._places.get(signed_identity(sig), old)
                if new not in (old, self._new_names.get(old)) and _was_renamed(directories, old, sig, new):
                    self._new_names[old] = new
        return {old: new for old, new in self._new_names.items() if not self._went_with_parent(old, new)}

    def _went_with_parent(self, old: TreePath, new: TreePath) -> bool:
        above = self._new_names.get(parent(old))
        return above is not None and child_path(above, name(old)) == new


def _was_renamed(directories: Directories, old: TreePath, sig: bytes, new: TreePath) -> bool:
    """Whether the directory at ``new`` is the one that had this signature. Its inode number alone doesn't prove it."""
    with suppress(OSError):
        fd = directories.get(new)
        if not (is_same_inode(fd, sig) if birth_time(fd) else os.fstat(fd).st_mtime_ns == signed_mtime(sig)):
            return False
        # Each file system and each Btrfs subvolume has its own numbers.
        source = next(filter(None, map(directories.seen, ancestors(old))), None)
        return source is not None and source.st_dev == os.fstat(directories.get(parent(new))).st_dev
    return False
