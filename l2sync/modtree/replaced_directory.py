"""The rights of a closed directory that a file has replaced, if its path has to be a directory again. Pure.

A path that lingers has the rights of its tombstone. Those of a file would show the names in the directory.
"""

from __future__ import annotations

import stat

import msgspec
from blake3 import blake3

from .attribute_clock import has_closing, is_deliberate, lacks_closing
from .entry import CONTENT_NAME, Entry, Kind
from .opened_directory import is_closed, opens
from .redirects import redirect_of

_UNKNOWN = 2
"""The mark's counter while no node has told the directory's rights. No `_fingerprint` is even."""
_CURRENT = 1 << 24
"""Added to the mark's counter for rights that are not outdated. It exceeds each `_fingerprint`."""


def kept_closed(entry: Entry, directory: Entry | None, was_file: bool = False) -> Entry | None:
    """The entry that supersedes a lingering directory which is more open than a user has made it; else None.

    ``directory``: a node's earlier entry for the path. The result has its mode, owner and ACL. All nodes derive the
    same entry from the same rights. Those that include each closing replace a result of outdated ones.

    Without ``directory``, only the file's owner gets any right, until a node that has the directory replies.
    ``was_file``: whether a file was just moved aside for ``entry``. The tombstone of a deleted file shows that itself.
    """
    if not entry.lingers:
        return None
    mark = _mark(entry)
    counter = entry.version.counter(mark)
    if directory is None or directory.kind is not Kind.DIR or is_provisional(directory):
        # A redirect takes the place of a content's name, in the tombstone of a directory.
        was_file = was_file or (CONTENT_NAME in dict(entry.xattrs) and redirect_of(entry) is None)
        if counter or not was_file or not has_closing(entry):
            return None
        return msgspec.structs.replace(entry, mode=stat.S_IRWXU, version=entry.version.advance(mark, _UNKNOWN))
    is_outdated = lacks_closing(directory, entry) or 0 < directory.version.counter(mark) < _CURRENT
    if counter > (_UNKNOWN if is_outdated else _CURRENT):
        return None
    if counter == _UNKNOWN:
        is_opened = directory.dot != entry.dot  # else it has the file's rights
    else:
        is_opened = is_closed(directory) and opens(directory, entry) and not is_deliberate(directory, entry)
    if not is_opened:
        return None
    return msgspec.structs.replace(
        entry,
        mode=directory.mode | stat.S_IXUSR,  # else `lingering` would add more
        uid=directory.uid,
        gid=directory.gid,
        xattrs=directory.attributes,
        version=entry.version.advance(mark, _fingerprint(directory) + (0 if is_outdated else _CURRENT)),
    )


def is_provisional(directory: Entry) -> bool:
    """Whether `kept_closed` has made this entry without knowing the directory's rights."""
    return directory.lingers and directory.version.counter(_mark(directory)) == _UNKNOWN


def _fingerprint(directory: Entry) -> int:
    """An odd number below `_CURRENT` for a directory's rights."""
    rights = directory.mode, directory.uid, directory.gid, directory.xattrs, directory.link_group
    return int.from_bytes(blake3(msgspec.msgpack.encode(rights)).digest(length=8), "big") % _CURRENT | 1


def _mark(entry: Entry) -> int:
    """The replica id by which a vector shows `kept_closed`."""
    return int.from_bytes(blake3(b"rights of directory %d %d" % entry.dot).digest(length=8), "big")
