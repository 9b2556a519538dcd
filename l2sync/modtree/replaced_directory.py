"""The rights of a closed directory that a file has replaced, if its path has to be a directory again. Pure.

A path that lingers has the rights of its tombstone. Those of a file would show the names in the directory.
"""

from __future__ import annotations

import stat

import msgspec
from blake3 import blake3

from .entry import Entry, Kind
from .generations import is_deliberate, lacks_closing
from .opened_directory import fingerprint, is_closed, opens


def kept_closed(entry: Entry, directory: Entry | None) -> Entry | None:
    """The entry that has to supersede a lingering directory, since no user has opened it so far; None if none has to.

    ``directory``: a node's earlier entry for the path. If that is a directory, the result has its mode, owner and ACL.
    If a user has changed those since, they are unknown, and only root gets any. All nodes derive the same entry from
    the same rights, and derive none from the result.
    """
    if not entry.lingers or entry.version.counter(_mark_of(entry)):
        return None
    directory = directory if directory is not None and directory.kind is Kind.DIR else None
    if directory is None or not is_closed(directory):
        is_opened = not is_closed(entry) and lacks_closing(directory, entry)
    else:
        is_opened = opens(directory, entry) and not is_deliberate(directory, entry)
    if not is_opened:
        return None
    if directory is None or lacks_closing(directory, entry):
        directory = msgspec.structs.replace(entry, mode=stat.S_IRWXU, uid=0, gid=0, xattrs=(), link_group=b"")
    return msgspec.structs.replace(
        entry,
        mode=directory.mode | stat.S_IXUSR,  # else `lingering` would add more
        uid=directory.uid,
        gid=directory.gid,
        xattrs=directory.attributes,
        version=entry.version.advance(_mark_of(entry), fingerprint(directory)),
    )


def _mark_of(entry: Entry) -> int:
    """The replica id by which a vector shows `kept_closed`."""
    return int.from_bytes(blake3(b"rights of directory %d %d" % entry.dot).digest(length=8), "big")
