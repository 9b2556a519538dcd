"""Follows the files of a scan by their identities in the index, for `modtree.renames`."""

from __future__ import annotations

from functools import partial

from l2sync.modtree import TreePath
from l2sync.modtree.renames import Identity, renamed_by_inode
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import signature, signed_inode, signed_mtime, signed_size
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.index import Index

from .scan_result import ScanResult

MAX_DEPARTED = 1 << 16
"""Limit of the deleted files that `RenameTargets` remembers."""


def moved_paths(found: ScanResult, index: Index) -> set[TreePath]:
    """The observed paths that hold what a deleted path held, and the directories that were renamed with them.

    Raises sqlite3.Error.
    """
    deleted = {seen.path for seen in found.observations if seen.deleted}
    standing = {_identity(sig): path for path, (sig, _) in found.signatures.items() if deleted and signed_inode(sig)}
    gone = {path: _identity(sig) for path, _, sig in index.signatures(deleted)} if standing else {}
    return renamed_by_inode(gone, standing, partial(_is_new, index=index)) & found.signatures.keys()


class RenameTargets:
    """Recognises a rename onto a file of equal state.

    It changes nothing at its target, but has to be a write there. Else it would be a mere deletion of its source, and
    two hosts that rename in opposite directions would delete both names.
    """

    def __init__(self, index: Index, ignore: IgnoreMatcher) -> None:
        self._index = index
        self._ignore = ignore
        self._departed: set[Identity] = set()
        """Identities of the files that were deleted while other paths could not be scanned, until they turn up."""

    def is_target(self, sig: bytes, beneath: Beneath) -> bool:
        """Whether the file with this new signature has come from another path. Raises sqlite3.Error."""
        identity = _identity(sig)
        if identity in self._departed:
            return True
        sharing = self._index.sharing(signed_inode(sig))
        sources = (path for path, row in sharing.items() if _identity(row.signature) == identity)
        return any(not self._is_ignored(path) and _has_left(path, sig, beneath) for path in sources)

    def _is_ignored(self, path: TreePath) -> bool:
        """Such a source is never reported as deleted, so its row would make a target of the file for ever."""
        return self._ignore(path, False) or self._ignore.any_above(path)

    def scanned(self, found: ScanResult, complete: bool) -> None:
        """A scan has ended. ``complete``: no path is left to a later one. Raises sqlite3.Error."""
        if complete:
            self._departed.clear()
        elif gone := [seen.path for seen in found.observations if seen.deleted]:
            if len(self._departed) + len(gone) > MAX_DEPARTED:
                self._departed.clear()
            self._departed.update(_identity(sig) for _, _, sig in self._index.signatures(gone[:MAX_DEPARTED]))
        if self._departed:
            self._departed.difference_update(_identity(sig) for sig, _ in found.signatures.values() if sig)


def _has_left(path: TreePath, sig: bytes, beneath: Beneath) -> bool:
    """Whether a file may be gone from a path. Its inode doesn't tell: a restore from a backup shuffles inodes."""
    try:
        with Directories(beneath) as directories:
            status = directories.stat(path)
    except OSError:
        return True
    return status is None or _identity(signature(status))[1:] != _identity(sig)[1:]


def _identity(signature: bytes) -> Identity:
    return signed_inode(signature), signed_size(signature), signed_mtime(signature)


def _is_new(path: TreePath, index: Index) -> bool:
    row = index.row(path)
    return row is None or not row.alive
