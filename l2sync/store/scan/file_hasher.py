"""Decides when and where the content of a changed file is read: now, in the background, or by a later scan."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterable, Iterator, Set
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from l2sync.modtree import Entry, TreePath, ancestors, name
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.store.fs.chunker import Keep, May, Read, Unsettled, hash_file
from l2sync.store.fs.in_use import has_writer
from l2sync.store.fs.stat import owner_of, same_signature
from l2sync.store.fs.tree_root import System
from l2sync.store.fs.xattrs import Xattrs
from l2sync.store.index.index import Index

from . import rewrite_limit
from .background_reads import BackgroundReads, Reading
from .busy_files import BusyFiles
from .dirty_pages import dirty_since, read_after_writeback
from .scan_request import ScanRequest
from .scan_result import Delay

BACKGROUND = 128 << 20
"""From this many bytes on, not counting holes, a file is read in the background."""
_QUICK = 16 << 20
_TRIES = 3
"""A file of up to `_QUICK` bytes that is written in place is read so often, for a pass during which nobody writes."""


class Deferred(Unsettled):
    """A file is left to a later scan, although it may not have changed while it was read."""

    def __init__(self, delay: Delay) -> None:
        self.delay = delay


@dataclass(slots=True)
class Hashing:
    """What the scans of one tree share about files that are large or busy."""

    busy: BusyFiles = field(default_factory=BusyFiles)
    background: BackgroundReads = field(default_factory=BackgroundReads)

    def clear(self) -> None:
        """Free everything."""
        self.background.cancel()
        self.busy.clear()


class FileHasher:
    """Hashes the files of one scan."""

    def __init__(
        self,
        index: Index,
        shared: Hashing,
        request: ScanRequest,
        partial_scan: bool,
        sends: bool,
        preview: bool = False,
    ) -> None:
        """``partial_scan``: any large file may be left to another scan. ``sends``: the result goes to other nodes.

        ``preview``: no signature is stored, so none has to show later writes.
        """
        self._is_preview = preview
        self._index = index
        self._busy, self._background = shared.busy, shared.background
        self._request, self._partial_scan, self._sends = request, partial_scan, sends
        self.outdated: set[TreePath] = set()
        """Files that are reported as a background reading found them, and have changed since."""
        self.opened: Set[TreePath] = frozenset()
        """The opened directories of the scan. They are reported only with their files, so those are not put off."""

    def _is_urgent(self, path: TreePath) -> bool:
        return self._request.at_once or (bool(self.opened) and not self.opened.isdisjoint(ancestors(path)))

    def _being_sent(self, path: TreePath) -> Iterator[bytes]:
        """The chunk lists of a path's uncommitted versions. It is lazy, because few files need them."""
        batches = (batch for batch in map(PackedEntries.of, self._request.being_sent) if path in batch.paths)
        return (batch.chunks[batch.paths.index(path)] for batch in batches)

    def untracked(self, paths: Iterable[TreePath]) -> list[TreePath]:
        """The paths of files that are neither busy nor being read in the background. Only `hash` may read those."""
        if not (self._busy or self._background):
            return list(paths)
        return [path for path in paths if path not in self._busy and path not in self._background]

    def hash(
        self, path: TreePath, status: os.stat_result, directory: int, system: System, before: Entry | None, may: May
    ) -> Read:
        """As `hash_file`. Raises Deferred if the file is left to a later scan."""
        if path not in self._background or (read := self._take(path, status, may)) is None:
            if status.st_size >= rewrite_limit.BULK and self._is_too_soon(path, status):
                raise Deferred(Delay.PACED)
            read = self._read(path, status, directory, system, before, may)
        self._busy.note_read(path, status, read.chunks)
        return read

    def _is_too_soon(self, path: TreePath, status: os.stat_result) -> bool:
        if self._is_urgent(path) or (status.st_size < rewrite_limit.LARGE and not self._busy.keeps(path, status)):
            return False
        row = self._index.row(path)
        return row is not None and rewrite_limit.too_soon(row.signature, status, any(self._being_sent(path)))

    def _read(
        self, path: TreePath, status: os.stat_result, directory: int, system: System, before: Entry | None, may: May
    ) -> Read:
        aside = status.st_size >= BACKGROUND and self._goes_to_background(path, status)
        if aside and self._background.full:
            raise Deferred(Delay.HASHING)
        known = before.chunks if before else b""
        keep = self._busy.keeper(path, status, system, known, self._being_sent(path), may is May.CHANGE)
        reading: Reading = partial(_hash, name(path), status, system.xattrs, not system.fine_times, before, may, keep)
        if not self._is_preview and (since := dirty_since(system)) is not None:
            is_open = status.st_mtime_ns >= since and has_writer(name(path), directory)
            reading = partial(read_after_writeback, reading, name(path), status, is_open, not system.fine_times)
        if aside:
            self._background.start(path, directory, reading)
            raise Deferred(Delay.HASHING)
        try:
            return reading(directory, None)
        except Unsettled:
            self._note_rewritten(path, status)
            raise

    def _goes_to_background(self, path: TreePath, status: os.stat_result) -> bool:
        """A renamed file must be reported together with its old path, and a hard link with the other names."""
        if self._is_urgent(path) or self._background.on_done is None or status.st_blocks * 512 < BACKGROUND:
            return False
        if status.st_nlink > 1 or not (self._partial_scan or self._busy.keeps(path, status)):
            return False
        return self._index.sharing(status.st_ino).keys() <= {path}

    def _take(self, path: TreePath, status: os.stat_result, may: May) -> Read | None:
        """The result of a path's background reading; None if it is of no use. Raises Deferred until there is one."""
        if (outcome := self._background.take(path, block=self._is_urgent(path))) is None:
            raise Deferred(Delay.HASHING)
        try:
            read = outcome.result()
        except Unsettled:
            self._note_rewritten(path, status)
            if self._is_urgent(path) or may is May.CHANGE:
                return None
            raise
        if not os.path.samestat(read.status, status):
            return None
        if same_signature(read.status, status) and not read.moved:
            return read
        longer = status.st_size - read.status.st_size
        stays = longer > 0 or (longer == 0 and (may is May.CHANGE or self._busy.keeps(path, status)))
        if self._is_urgent(path) or not stays or owner_of(read.status) != owner_of(status):
            return None
        self.outdated.add(path)
        return read

    def _note_rewritten(self, path: TreePath, status: os.stat_result) -> None:
        if self._sends:
            self._busy.note_rewritten(path, status)


def _hash(
    child: bytes,
    status: os.stat_result,
    xattrs: Xattrs,
    wait: bool,
    before: Entry | None,
    may: May,
    keep: Keep | None,
    directory: int,
    stop: threading.Event | None,
) -> Read:
    """Read a file, in any thread. If its chunks are kept, it may change meanwhile."""
    in_place = before is not None and before.size == status.st_size
    for _ in range(_TRIES if status.st_size <= _QUICK and (in_place or keep is not None) else 0):
        with suppress(Unsettled):
            read = hash_file(child, directory, xattrs, before, wait=wait, keep=keep)
            if keep is not None or read.status.st_size == status.st_size:  # else it is being written anew
                return read
    may = may if keep is None else May.CHANGE
    return hash_file(child, directory, xattrs, before, wait=wait, may=may, keep=keep, stop=stop)
