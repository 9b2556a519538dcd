"""Recognises repacking and compaction: files that vanish because a new pack has their content (decision 126). Pure.

Git, Mercurial, Subversion, borg, restic and LevelDB first write a pack, and then delete the files that it replaces.
They name both by hashes or numbers, and keep them close together. A lost file counts as packed if a pack

- has appeared recently, still exists, and isn't older than the file;
- is in the file's directory, or its parent directory is above the file; and
- is large enough for this file and all others that it accounts for.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from itertools import islice

from l2sync.base.bounded_dict import BoundedDict
from l2sync.modtree import Entry, Kind, ModTree, Observation, TreePath, ancestors, child_path, name, parent
from l2sync.modtree.packed_observations import PackedObservations

RECENT = 600_000_000_000
"""ns for which a new pack accounts for losses."""
MAX_PACKS = 4096
"""The most packs that are remembered: the newest."""
MAX_TRIES = 16
"""The most packs of one directory that are tried for a lost file: the newest that have room."""
MAX_COMPRESSION = 8
"""A pack accounts for at most so many times its size."""
MIN_GROWTH = 4
"""A pack is at least so many times as large as a file that it replaces. Else any newer file of a store would do."""
INDEX_ENTRY = 24
"""The least bytes for each file in a pack's index, or in git's packed-refs: a hash and an offset."""
_MIN_SIZE = 256

_GENERATED = rb"(?:(?:[a-z_]+-)?[0-9a-f]{16,}|\d+)"
_PACK = re.compile(
    rb"(?P<index>%b\.(?:data|hist)?idx)|(?P<table>\d+\.(?:ldb|sst))|%b|pack|(?P<refs>packed-refs)"
    % (_GENERATED, _GENERATED)
).fullmatch
_LOOSE = re.compile(rb"%b(?:\.(?:(?:data|hist)?(?:idx|pack)|rev|bitmap|mtimes|ldb|sst))?" % _GENERATED).fullmatch
_FAN_OUT = re.compile(rb"[0-9a-f]+").fullmatch


@dataclass(frozen=True, slots=True)
class _Pack:
    """A new pack. ``scope``: the directory below which it replaces files. ``kind``: the group of `_PACK`, if any."""

    scope: TreePath
    kind: str | None
    size: int
    mtime_ns: int
    seen_at: int

    def cost(self, lost: Entry) -> int | None:
        """The least bytes that a lost file takes in this pack; None if it can't be in it."""
        if lost.mtime_ns > self.mtime_ns:
            return None
        if self.kind == "refs":
            return INDEX_ENTRY if lost.size < _MIN_SIZE else None
        if not _LOOSE(name(lost.path)):
            return None
        if self.kind == "index":  # with delta compression, the size of the pack itself says nothing
            return INDEX_ENTRY
        # Tables are merged into tables of the same size.
        fits = lost.path.endswith((b".ldb", b".sst")) if self.kind == "table" else lost.size * MIN_GROWTH <= self.size
        return max(INDEX_ENTRY, lost.size // MAX_COMPRESSION) if fits else None


class Repacks:
    """The packs that have recently appeared in one tree. Times in ns."""

    def __init__(self) -> None:
        self._packs = BoundedDict[TreePath, _Pack](MAX_PACKS)
        """Oldest first."""

    def note(self, tree: ModTree, seen: Iterable[Observation], now: int) -> bool:
        """Record the packs among a scan's observations, before the tree has them. Returns whether there is one."""
        packs, found = self._packs, False
        while packs and packs[oldest := next(iter(packs))].seen_at < now - RECENT:
            del packs[oldest]
        seen = PackedObservations.of(seen)
        if seen.has_packed:
            seen = seen.unpacking([path in packs or _PACK(path[path.rfind(b"/") + 1 :]) for path in seen.paths])
        for change in seen.exceptions:
            if change.size < _MIN_SIZE or change.kind is not Kind.FILE:
                if packs:
                    packs.pop(change.path, None)
            elif match := _PACK(name(change.path)):
                found |= self._note_pack(change, match.lastgroup, tree.get(change.path), now)
        return found

    def _note_pack(self, seen: Observation, kind: str | None, old: Entry | None, now: int) -> bool:
        """Record a file that is named like a pack. Of one that was there before, only the growth counts."""
        known = self._packs.pop(seen.path, None)
        before = old.size if old is not None and old.kind is Kind.FILE else 0
        size = min(seen.size, seen.size - before + (known.size if known is not None else 0))
        if size <= 0:
            return False
        directory = parent(seen.path)
        scope = {"refs": child_path(directory, b"refs"), "table": directory}.get(kind or "", parent(directory))
        self._packs[seen.path] = _Pack(scope, kind, size, seen.mtime_ns, now)
        return True

    def unpacked(self, tree: ModTree, gone: Collection[TreePath]) -> Collection[TreePath]:
        """Those of the lost paths that no pack accounts for. The tree must still have their entries."""
        if not self._packs:
            return gone
        room: dict[TreePath, dict[_Pack, int]] = {}
        for path, pack in sorted(self._packs.items(), key=lambda item: item[1].kind is not None):  # last is tried first
            if path not in gone:
                in_scope = room.setdefault(pack.scope, {})
                in_scope[pack] = in_scope.get(pack, 0) + pack.size
        left, emptied = set[TreePath](), set[TreePath]()
        for path in sorted(gone, reverse=True):  # the content of a directory comes before it
            lost = tree.get(path)
            if lost is not None and lost.kind is Kind.FILE and _take_room(room, lost):
                emptied.update(ancestors(path))
            elif not (path in emptied and _FAN_OUT(name(path))):
                left.add(path)
        return left


def _take_room(room: dict[TreePath, dict[_Pack, int]], lost: Entry) -> bool:
    """Charge a lost file to a pack. ``room``: the bytes that each has left, by scope. Returns whether one had room."""
    for above in ancestors(lost.path):
        in_scope = room.get(above, {})
        for pack, free in islice(reversed(in_scope.items()), MAX_TRIES):
            if (cost := pack.cost(lost)) is not None and cost <= free:
                in_scope[pack] = free - cost
                if free - cost < max(INDEX_ENTRY, pack.size // MAX_TRIES) and pack.kind in (None, "table"):
                    del in_scope[pack]  # it is as good as full, and must not use up the tries
                return True
    return False
