"""Turns an index with numeric owners into one with owners by name (decision 127).

The latter has another file name. So no agent that goes by numbers, an older one included, takes the hashes of names for
ids: it finds no index, and treats the tree's state as lost.
"""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path

from l2sync.modtree import unpack_entry
from l2sync.store.owners.owner_map import NamedOwners, has_numbers

from .index import Index

_FORMAT = "owner_names"
"""The key in the table ``meta`` that has the version of the format of names."""


def take_over(numeric: Path, named: Path) -> None:
    """Rename the index ``numeric``, if it exists. It is newer than any at ``named``. Raises OSError, sqlite3.Error."""
    if not numeric.exists():
        return
    for end in ("-wal", "-shm", ""):
        Path(f"{named}{end}").unlink(missing_ok=True)
    with closing(Index(numeric)) as index:
        index.execute("PRAGMA wal_checkpoint(TRUNCATE)")  # the log keeps its name
    os.replace(numeric, named)
    directory = os.open(named.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def open_index(place: Path, owners_by_name: bool, author: str | None) -> Index:
    """Open an index. ``author``: this node's name; None if it makes no versions. Raises OSError, sqlite3.Error."""
    index = Index(place, NamedOwners(author) if owners_by_name else None)
    try:
        if owners_by_name and author is not None:
            _name_own_entries(index, author)
    except BaseException:
        index.close()
        raise
    return index


def _name_own_entries(index: Index, author: str) -> None:
    """Have the next scan read the paths that this host wrote with numbers. Only the first call does anything.

    The author alone knows what a number meant, so no other host names it.
    """
    if index.meta(_FORMAT) is None:
        index.mend()
        entries = (unpack_entry(packed)[0] for packed in index.packed())
        own = [one.path for one in entries if one.host == author and not one.deleted and has_numbers(one)]
        index.set_signatures((path, b"") for path in own)
        index.set_meta(_FORMAT, "1")
