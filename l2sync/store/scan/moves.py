"""Recognises renames that no watcher has reported, by the inodes in a scan's result."""

from __future__ import annotations

from l2sync.modtree import ROOT, TreePath, name, parent
from l2sync.store.fs.stat import signed_inode, signed_mtime, signed_size
from l2sync.store.index.index import Index

from .scan_result import ScanResult


def moved_paths(found: ScanResult, index: Index) -> set[TreePath]:
    """The observed paths that hold what a deleted path held, and the directories that were renamed with them.

    Raises sqlite3.Error.
    """
    gone = {seen.path for seen in found.observations if seen.deleted}
    if not gone:
        return set()
    standing = {_identity(sig): path for path, (sig, _) in found.signatures.items() if signed_inode(sig)}
    moved = set[TreePath]()
    for old, _, sig in index.signatures(gone) if standing else ():
        new = standing.get(_identity(sig))
        if new is None:
            continue
        while name(old) == name(new) and parent(old) in gone and parent(new) != ROOT and _is_new(parent(new), index):
            old, new = parent(old), parent(new)
            if new in moved:
                break
        moved.add(new)
    return moved & found.signatures.keys()


def _identity(signature: bytes) -> tuple[int, int, int | None]:
    """What a rename leaves as it is. The inode alone may belong to a new file by now."""
    return signed_inode(signature), signed_size(signature), signed_mtime(signature)


def _is_new(path: TreePath, index: Index) -> bool:
    row = index.row(path)
    return row is None or not row.alive
