"""The rights of a closed directory that a file has replaced, if its path has to be a directory again. Pure.

A path that lingers has the rights of its tombstone. Those of a file would show the names in the directory.
"""

from __future__ import annotations

import stat

import msgspec
from blake3 import blake3

from .entry import Entry, Kind, owner_xattrs
from .generations import is_deliberate, lacks_closing
from .opened_directory import fingerprint, is_closed, opens

_CURRENT = 1 << 24
"""Added to the mark's counter for rights that are not outdated. It exceeds each `fingerprint`."""


def kept_closed(entry: Entry, directory: Entry | None) -> Entry | None:
    """The entry that supersedes a lingering directory which is more open than a user has made it; else None.

    ``directory``: a node's earlier entry for the path. The result has its mode, owner and ACL. If a user has changed
    those since, they are unknown, and only that owner gets any right: a tree that isn't privileged would refuse root.
    All nodes derive the same entry from the same rights. Only current rights replace a result of outdated ones.
    """
    if not entry.lingers or directory is None or directory.kind is not Kind.DIR:
        return None
    mark = _mark(entry)
    is_outdated = lacks_closing(directory, entry) or 0 < directory.version.counter(mark) < _CURRENT
    if entry.version.counter(mark) > (0 if is_outdated else _CURRENT):
        return None
    if is_closed(directory):
        is_opened = opens(directory, entry) and not is_deliberate(directory, entry)
    else:
        is_opened = is_outdated and not is_closed(entry)
    if not is_opened:
        return None
    if is_outdated:
        directory = msgspec.structs.replace(directory, mode=stat.S_IRWXU, xattrs=owner_xattrs(directory))
    return msgspec.structs.replace(
        entry,
        mode=directory.mode | stat.S_IXUSR,  # else `lingering` would add more
        uid=directory.uid,
        gid=directory.gid,
        xattrs=directory.attributes,
        version=entry.version.advance(mark, fingerprint(directory) + (0 if is_outdated else _CURRENT)),
    )


def _mark(entry: Entry) -> int:
    """The replica id by which a vector shows `kept_closed`."""
    return int.from_bytes(blake3(b"rights of directory %d %d" % entry.dot).digest(length=8), "big")
