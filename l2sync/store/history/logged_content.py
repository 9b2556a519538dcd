"""Finds in the undo log what an old file held, if no commit of this run has told that (decision 142)."""

from __future__ import annotations

import sqlite3
import struct
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from itertools import islice

from l2sync.modtree import Entry, Kind, TreePath, expand, unpack_entry
from l2sync.store.fs.holdings import read_again
from l2sync.store.fs.openat import stat_beneath
from l2sync.store.fs.stat import signed_mtime, signed_size
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.index import Index
from l2sync.store.index.undo_log import ABSENT, UNKNOWN
from l2sync.store.staging.retired_files import Stamp

_MAX_IMAGES = 100_000
"""Of the newest changes. Old files are checked every few seconds, so theirs are among these."""


class LoggedContent:
    """The before-images of the files that the last changes have replaced, read at the first question."""

    def __init__(self, index: Index, beneath: Beneath) -> None:
        self._index, self._beneath = index, beneath

    @cached_property
    def _entries(self) -> dict[int | bytes, list[Entry]]:
        """By size, and by path."""
        found = defaultdict[int | bytes, list[Entry]](list)
        with suppress(sqlite3.Error, ValueError, struct.error):
            for image in islice(self._images(), _MAX_IMAGES):
                if (entry := unpack_entry(expand(image))[0]).kind is Kind.FILE:
                    found[entry.size].append(entry)
                    found[entry.path].append(entry)
        return found

    def _images(self) -> Iterator[bytes]:
        for row in self._index.undo_log.rows():
            yield from (image for image in row.record().before if image not in (ABSENT, UNKNOWN))

    def _alike(self, path: TreePath | None, stamp: Stamp) -> list[Entry]:
        entries = (one for one in self._entries.get(path or stamp[0], ()) if one.size == stamp[0])
        return [one for one in entries if self._has_time(one, stamp[1])]

    def _has_time(self, entry: Entry, shown: int) -> bool:
        with suppress(OSError):  # its file system is gone
            return entry.mtime_ns == shown or self._beneath.system(entry.path).times.same(entry.mtime_ns, shown)
        return False

    def denies(self, path: TreePath, stamp: Stamp) -> bool:
        """Whether the log has files of a path, but none with this stamp."""
        return path in self._entries and not self._alike(path, stamp)

    def find(self, system: System, path: TreePath | None, child: bytes, directory: int, stamp: Stamp) -> Entry | None:
        """The entry of an open directory's child, by its former stamp and, if known, its path. Raises OSError."""
        rows = self._index.sharing(stat_beneath(directory, child).st_ino).values()  # a killed commit has logged nothing
        indexed = [row.entry() for row in rows if (signed_size(row.signature), signed_mtime(row.signature)) == stamp]
        alike, contents = indexed + self._alike(path, stamp), dict[tuple[int, ...], bytes | None]()
        for entry in alike if len(alike) > 1 else ():  # a package's files may all have one time
            if (cuts := tuple(chunk.length for chunk in entry.chunk_list())) not in contents:
                read = read_again(child, directory, entry, system.xattrs, wait=False)
                contents[cuts] = None if read is None else read.chunks
            if contents[cuts] == entry.chunks:
                return entry
        return next(iter(alike), None)
