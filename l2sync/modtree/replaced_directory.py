"""The rights of a closed directory that a file has replaced, if its path has to be a directory again. Pure.

A path that lingers has the rights of its tombstone. Those of a file would show the names in the directory.
"""

from __future__ import annotations

import stat

import msgspec
from blake3 import blake3

from .entry import CONTENT_NAME, Entry, as_written
from .generations import lacks_closing
from .merge import is_discarded
from .opened_directory import fingerprint


def has_rights_of_file(entry: Entry) -> bool:
    """Whether this is a lingering directory whose rights follow from those of a file or link."""
    if not entry.lingers or entry.version.counter(_mark_of(entry)):
        return False
    gone = as_written(entry)
    return CONTENT_NAME in dict(gone.xattrs) or not (gone.moved or is_discarded(gone))


def with_rights_of(entry: Entry, directory: Entry) -> Entry:
    """A lingering directory with the mode, owner and ACL of the replaced one. It keeps its dot, and supersedes itself.

    If a user has changed those since ``directory``, they are unknown, and only root gets any. All nodes derive the
    same entry from the same rights.
    """
    if lacks_closing(directory, entry):
        directory = msgspec.structs.replace(directory, mode=stat.S_IRWXU, uid=0, gid=0, xattrs=())
    return msgspec.structs.replace(
        entry,
        mode=directory.mode | stat.S_IXUSR,  # else `lingering` would add more
        uid=directory.uid,
        gid=directory.gid,
        xattrs=directory.attributes,
        version=entry.version.advance(_mark_of(entry), fingerprint(directory)),
    )


def _mark_of(entry: Entry) -> int:
    """The replica id by which a vector shows `with_rights_of`."""
    return int.from_bytes(blake3(b"rights of directory %d %d" % entry.dot).digest(length=8), "big")
