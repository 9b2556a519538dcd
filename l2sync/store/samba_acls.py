"""Samba's ACLs on a host whose agent can read them, but lacks the capability to set them (decision 10).

They may be all that protects a file, so such a path fails instead of going without.
"""

from __future__ import annotations

import os
from contextlib import suppress

from l2sync.modtree import Entry, TreePath, name, unpack_entry
from l2sync.modtree.packed_entries import PackedEntries

from .fs.file_handle import FileHandle
from .fs.holdings import is_same_inode
from .fs.open_directories import Directories
from .fs.stat import signature
from .fs.tree_root import Beneath
from .fs.xattrs import SAMBA_ACLS
from .index.index import Index

_RECHECKED = "samba_acls"
"""Key of the index's meta table: whether the agent could set them when `recheck_samba_acls` last ran."""


def acl_refusal(entry: Entry, beneath: Beneath) -> str | None:
    """Why the file of this entry can be neither made nor replaced here; None if it can."""
    if entry.xattrs and not entry.deleted:
        with suppress(OSError):  # the commit meets the same error, and reports it
            return beneath.system(entry.path).xattrs.refusal(entry.xattrs)
    return None


def acl_refusals(entries: PackedEntries, index: Index, beneath: Beneath) -> dict[TreePath, str]:
    """The `acl_refusal` of each entry that would change its path. It is known before any content is fetched."""
    refused = [(entry, reason) for entry in entries.exceptions if (reason := acl_refusal(entry, beneath))]
    rows = index.rows(entry.path for entry, _ in refused) if refused else {}
    return {
        entry.path: reason
        for entry, reason in refused
        if entry.path not in rows or not rows[entry.path].entry().same_state(entry)
    }


def recheck_samba_acls(beneath: Beneath, index: Index) -> None:
    """Compare the ACLs of unchanged files with the index: once, and again when the capability is granted.

    Without it, releases up to 0.3.0 neither read nor set them. Raises OSError, sqlite3.Error.
    """
    state = "read" if beneath.home.xattrs.read_only else "set"
    if index.meta(_RECHECKED) == state:
        return
    entries = (unpack_entry(packed)[0] for packed in index.packed() if any(key in packed for key in SAMBA_ACLS))
    indexed = {entry.path: {key: value for key, value in entry.xattrs if key in SAMBA_ACLS} for entry in entries}
    unread = []
    with Directories(beneath) as directories:
        for path, sig in index.seen():
            with suppress(OSError):
                if _reconcile(path, sig, indexed.get(path, {}), directories):
                    unread.append(path)
    index.set_signatures((path, b"") for path in unread)
    index.set_meta(_RECHECKED, state)


def _reconcile(path: TreePath, sig: bytes, indexed: dict[bytes, bytes], directories: Directories) -> bool:
    """Set the ACLs that only the index has. Returns whether the file has others, which a scan must read."""
    with FileHandle(name(path) or b".", directories.holder(path)) as file:
        keys = SAMBA_ACLS.intersection(map(os.fsencode, os.listxattr(file.path)))
        if keys:
            return {key: os.getxattr(file.path, key) for key in keys} != indexed
        if indexed and (signature(file.status) == sig or is_same_inode(file.fd, sig)):
            for key, value in indexed.items():
                file.set_attribute(key, value)
    return False
