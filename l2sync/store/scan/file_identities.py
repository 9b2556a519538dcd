"""Looks up the identities of files in the index and on disk, for `modtree.renames`."""

from __future__ import annotations

from itertools import chain

from l2sync.modtree import TreePath
from l2sync.modtree.entry import TOMBSTONE
from l2sync.modtree.renames import Identity, RenameTargets, renamed_by_inode
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import signature, signed_inode, signed_mtime, signed_size
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.index import Index

from .scan_result import ScanResult, packed_files, unpack_files


class FileIdentities:
    """Applies the rules for renames to the scans of one tree. Its methods raise sqlite3.Error."""

    def __init__(self, index: Index, ignore: IgnoreMatcher) -> None:
        self._index = index
        self._ignore = ignore
        self._targets = RenameTargets()

    def is_target(self, sig: bytes, beneath: Beneath) -> bool:
        """Whether the file with this new signature has come from another path."""
        identity, sharing = _identity(sig), self._index.sharing(signed_inode(sig))
        sources = (path for path, row in sharing.items() if _identity(row.signature) == identity)
        # An ignored source is never reported as deleted, so its row would make a target of the file for ever.
        synced = (path for path in sources if not (self._ignore(path, False) or self._ignore.any_above(path)))
        return self._targets.is_target(identity, (_on_disk(path, beneath) for path in synced))

    def scanned(self, found: ScanResult, complete: bool) -> set[TreePath]:
        """End a scan, and return its renamed paths. ``complete``: no path is left to a later scan."""
        deleted = {seen.path for seen in found.observations if seen.kind is TOMBSTONE}
        signed = (unpack_files(found) if deleted else found).signatures
        standing = {_identity(sig): path for path, (sig, _) in signed.items() if deleted and signed_inode(sig)}
        rows = self._index.signatures(deleted) if standing or (deleted and not complete) else ()
        gone = {path: _identity(sig) for path, _, sig in rows}
        present = chain(signed.values(), packed_files(found).values())
        self._targets.scanned(gone.values(), (_identity(sig) for sig, _ in present if sig), complete)
        return renamed_by_inode(gone, standing, self._is_new) & signed.keys()

    def _is_new(self, path: TreePath) -> bool:
        row = self._index.row(path)
        return row is None or not row.alive


def _on_disk(path: TreePath, beneath: Beneath) -> Identity | None:
    """The identity of what stands at a path; None if nothing does, or it can't be told."""
    with Directories(beneath) as directories:
        status = directories.seen(path)
    return None if status is None else _identity(signature(status))


def _identity(signature: bytes) -> Identity:
    return signed_inode(signature), signed_size(signature), signed_mtime(signature)
