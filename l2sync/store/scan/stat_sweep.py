"""Compares whole directories with known signatures, in a fraction of the time that a scan takes."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping

from l2sync.modtree import PRIVATE, ROOT, TreePath, directories_above
from l2sync.native import lstat_signatures
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.stat import signature, signed_inode
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index

from .listing import names_in


def signatures_in(directory: TreePath, fd: int) -> dict[TreePath, bytes]:
    """The signatures of an open directory's children; empty for one that can't be reached. Raises OSError."""
    names, prefix = [name for name, _ in names_in(fd)], directory and directory + b"/"
    return dict(zip([TreePath(prefix + name) for name in names], lstat_signatures(fd, names), strict=True))


def unchanged(beneath: Beneath, index: Index, paths: Collection[TreePath]) -> set[TreePath]:
    """Those of the paths that have the signature of their row. Any may be left out."""
    if not paths:
        return set()
    with Directories(beneath) as directories:
        found = directories.signatures(paths)
    return {path for path, _, sig in index.signatures(found) if sig == found[path]}


def differing(beneath: Beneath, index: Index, seen: Mapping[TreePath, tuple[bytes, object]]) -> set[TreePath]:
    """The known paths that have another signature or none, and the directories with unknown children. Raises OSError.

    ``seen``: what was reported, and is not in the index yet. Nothing may be mounted within the tree.
    """
    known = dict.fromkeys(index.alive(ROOT), b"") | dict(index.seen()) | {path: one[0] for path, one in seen.items()}
    found, unlisted = {ROOT: signature(os.fstat(beneath.fd))}, set[TreePath]()
    for path in directories_above(known).union(one for one, sig in known.items() if sig and not signed_inode(sig)):
        with opened(beneath.open(path, DIRECTORY)) as fd:
            children = signatures_in(path, fd)
        found |= {child: sig for child, sig in children.items() if child in known}
        if any(child != PRIVATE for child in children if child not in known):
            unlisted.add(path)
    return unlisted.union(path for path, sig in known.items() if not sig or sig != found.get(path))
