"""Admission control for staged files: space is reserved before any content is fetched (decision 141).

The reservations of all trees in this process count, since several may share a file system. A margin stays free for
other programs. The less a file adds, the more of it may be used, so small changes go on while large files wait.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol
from weakref import WeakValueDictionary

from l2sync.modtree import Entry, Kind, TreePath, is_zeros
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.schema.wording import amount
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.usable_space import usable_space
from l2sync.store.index.index import Index

from .staging import FILE_OVERHEAD, StagedBatch
from .sweep import sweep

SMALL = 1 << 20
"""A file that adds no more bytes than this to the tree is a small change."""
_MARGIN_SHARE = 20
_MAX_MARGIN = 256 << 20
_MAX_INODE_MARGIN = 10_000
_ALL = 1 << 62


class Cache(Protocol):
    """What the agent keeps on the root's file system, and gives up for the tree's own files. Sizes are in bytes."""

    def surplus(self, beneath: Beneath, disk_size: int) -> int:
        """How much it can free."""

    def give_up(self, beneath: Beneath, disk_size: int, wanted: int) -> None:
        """Free at least so much, if it can."""


class _Room(NamedTuple):
    """A file system, less what is reserved on it. ``free`` includes the blocks that only root may use."""

    device: int
    size: int
    available: int
    free: int
    inodes: int
    inode_margin: int

    @property
    def margin(self) -> int:
        return margin_of(self.size)


class _Need(NamedTuple):
    """Sorted, these are in the order of admission."""

    is_large: bool
    is_new: bool
    size: int
    path: TreePath


class _Admission(NamedTuple):
    """``shortfall``: the fewest further bytes with which a refused file would fit; None if none lacks bytes.

    ``deficit``: the bytes that have to be freed for the admitted files.
    """

    reserved: int
    refused: dict[TreePath, str]
    shortfall: int | None
    deficit: int


_trees = WeakValueDictionary[Path, "Reservations"]()
_lock = threading.Lock()


class Reservations:
    """The space that one tree has reserved for its batches, which ``staged`` lists while they are under way."""

    def __init__(self, root: Path, index: Index, staged: Mapping[tuple[int, int], StagedBatch], *caches: Cache) -> None:
        self.staged = staged
        self._index = index
        self._caches = caches
        self._floors: dict[int, int] = {}
        self.awaited: int | None = None
        """The free bytes of the root's file system, with the surplus, at which a refused file would fit."""
        with _lock:
            _trees[root] = self

    def reserve(self, batch: StagedBatch, area: int, entries: Sequence[Entry]) -> dict[TreePath, str]:
        """Reserve space for files in an open directory of their batch. Returns the refused ones, with the reason.

        Raises OSError.
        """
        total = sum(PackedEntries.of(entries).sizes) + FILE_OVERHEAD * len(entries)
        with _lock:
            room = _room(area, exact=False)
            if total <= room.available - room.margin and len(entries) <= room.inodes - room.inode_margin:
                batch.reserve(room.device, total, len(entries))
                return {}
        sweep(batch.beneath)
        needs = self._needs(entries)
        if area == batch.fd:
            self._make_room(batch.beneath, area, needs)
        with _lock:
            admission = self._admit(room := _room(area), needs)
            batch.reserve(room.device, admission.reserved, len(needs) - len(admission.refused))
        if admission.shortfall is not None and area == batch.fd:
            awaited = room.free - admission.reserved + admission.shortfall
            self.awaited = min(awaited, self.awaited or _ALL)
        return admission.refused

    def has_room_again(self, beneath: Beneath) -> bool:
        """Whether a file would fit now that was refused since the last time that this was so. Raises OSError."""
        if self.awaited is None:
            return False
        with _lock:
            room = _room(beneath.fd)
        if room.free + self._surplus(beneath, room) < self.awaited:
            return False
        self.awaited = None
        return True

    def free_caches(self, beneath: Beneath, disk_size: int, wanted: int) -> None:
        """Free so many bytes on the root's file system, as far as the caches can."""
        for cache in self._caches:
            if wanted > 0 and (surplus := cache.surplus(beneath, disk_size)):
                cache.give_up(beneath, disk_size, wanted)
                wanted -= surplus

    def _surplus(self, beneath: Beneath, room: _Room) -> int:
        return sum(cache.surplus(beneath, room.size) for cache in self._caches)

    def _make_room(self, beneath: Beneath, area: int, needs: list[_Need]) -> None:
        """Free no more than admits further files: one that would not fit anyway must not empty the caches."""
        with _lock:
            room = _room(area)
        self.free_caches(beneath, room.size, self._admit(room, needs, self._surplus(beneath, room)).deficit)

    def _needs(self, entries: Sequence[Entry]) -> list[_Need]:
        rows, needs = self._index.rows(entry.path for entry in entries), []
        for entry in entries:
            row, size = rows.get(entry.path), _allocated(entry)
            before = _allocated(row.entry()) if row is not None and row.kind is Kind.FILE else None
            needs.append(_Need(size - (before or 0) > SMALL, before is None, size + FILE_OVERHEAD, entry.path))
        return sorted(needs)

    def _admit(self, room: _Room, needs: list[_Need], freeable: int = 0) -> _Admission:
        """``freeable``: bytes that count as free, too."""
        deficit = 0
        reserved, inodes, refused, shortfalls = 0, room.inodes, dict[TreePath, str](), list[int]()
        floor = self._floor(room)
        for need in needs:
            is_edit = not (need.is_large or need.is_new)
            free = (room.free if is_edit else room.available) - reserved
            margin = floor if is_edit else room.margin if need.is_large else room.margin // 2
            if (shortfall := need.size + margin - free) > freeable:
                shortfalls.append(shortfall)
                refused[need.path] = (
                    f"no space for it: it needs {amount(need.size)}, {amount(max(free, 0))} are free, "
                    f"and {amount(margin)} must stay free; it is retried when there is space"
                )
            elif inodes <= (0 if is_edit else room.inode_margin):
                refused[need.path] = "no space for it: its file system has too few free inodes"
            else:
                reserved, inodes = reserved + need.size, inodes - 1
                deficit = max(deficit, shortfall)
        return _Admission(reserved, refused, min(shortfalls, default=None), deficit)

    def _floor(self, room: _Room) -> int:
        """The bytes that edits leave free: a quarter of the margin, or half of what other programs have left."""
        floor = self._floors.get(room.device, 0)
        if not floor // 2 <= room.free <= 2 * floor:  # no edit has gone that far
            floor = self._floors[room.device] = max(room.free, 0) // 2
        return min(floor, room.margin // 4)


def margin_of(disk_size: int) -> int:
    """The bytes that large files leave free on a file system."""
    return min(disk_size // _MARGIN_SHARE, _MAX_MARGIN)


def fits(directory: int, size: int) -> bool:
    """Whether so many bytes can be written at once in an open directory, above the margin. Raises OSError."""
    with _lock:
        room = _room(directory)
    return size + FILE_OVERHEAD <= room.available - room.margin


def _room(directory: int, exact: bool = True) -> _Room:
    """Call it with the lock. Unless ``exact``, reservations count in full, even if they are partly written."""
    status, device = os.fstatvfs(directory), os.fstat(directory).st_dev
    batches = [batch for tree in list(_trees.values()) for batch in list(tree.staged.values())]
    claims = [batch.unwritten(device) if exact else batch.reserved.get(device, (0, 0)) for batch in batches]
    size, files = sum(size for size, _ in claims), sum(files for _, files in claims)
    available = status.f_bavail * status.f_frsize - size if status.f_blocks else _ALL  # 0: there is no limit
    of_root = usable_space(status) - status.f_bavail * status.f_frsize
    inodes = status.f_favail - files if status.f_files else _ALL
    inode_margin = min(status.f_files // _MARGIN_SHARE, _MAX_INODE_MARGIN)
    return _Room(device, status.f_blocks * status.f_frsize, available, available + of_root, inodes, inode_margin)


def _allocated(entry: Entry) -> int:
    """The bytes of a file without its holes."""
    return sum(chunk.length * times for chunk, times in entry.chunk_runs() if not is_zeros(chunk))
