"""Holds the batches of a new subtree until all are staged, and then merges them for one commit (decision 168).

If anything unusual happens to one of them, the unit is split: its parts are ordinary batches from then on.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain

from l2sync.base.deadlines import earliest
from l2sync.base.time_units import SECOND
from l2sync.modtree import Entry, Kind, Order, TreePath
from l2sync.modtree.opened_directory import opens
from l2sync.modtree.packed_entries import NO_ENTRIES, Item, PackedEntries, as_entry
from l2sync.modtree.paths import parents
from l2sync.modtree.subtree_parts import MAX_PARTS
from l2sync.node.api import BatchKey
from l2sync.node.api.effects import StageWith
from l2sync.node.base.context import Context
from l2sync.node.tree.shared_tree import SharedTree

from .incoming_batch import IncomingBatch
from .incoming_state import CommitState

MAX_DELAY = SECOND
"""How long (ns) a small change, or a batch of another node, waits for a unit."""


@dataclass(slots=True)
class _Unit:
    number: int
    shared: SharedTree
    parts: list[IncomingBatch] = field(default_factory=list)
    directories: set[TreePath] = field(default_factory=set)
    awaited_since: int | None = None
    """Since when (ns) such a batch waits for it."""

    @property
    def is_listed(self) -> bool:
        return (last := self.parts[-1].part) is not None and last.is_last

    def is_needed_by(self, batch: IncomingBatch) -> bool:
        paths = batch.relevant.paths
        return not (self.directories.isdisjoint(paths) and self.directories.isdisjoint(parents(filter(None, paths))))


class NewSubtrees:
    """The units whose parts are held. Invariant: `IncomingBatch.is_held` is true for just those parts."""

    def __init__(self, context: Context, batches: Mapping[BatchKey, IncomingBatch]) -> None:
        self.ctx = context
        self._batches = batches
        self._units: dict[tuple[int, str, int], _Unit] = {}
        """By session, tree and number."""

    def __bool__(self) -> bool:
        return bool(self._units)

    def listed(self, batch: IncomingBatch) -> None:
        """A batch's relevant entries are known, and the disk has not been asked for it. Hold it if it is a part."""
        if (part := batch.part) is None:
            return
        key = batch.key[0], batch.shared.name, part.unit
        if not part.position and key not in self._units and batch.relevant and batch.shared.takes_units:
            self._units[key] = _Unit(part.unit, batch.shared)
        unit = self._units.get(key)
        if unit is None or len(unit.parts) != part.position or part.position > MAX_PARTS:
            return
        if unit.parts and batch.relevant:
            self.ctx.emit(StageWith(batch.shared.name, batch.key, unit.parts[0].key))
        unit.parts.append(batch)
        unit.directories.update(entry.path for entry in batch.relevant.exceptions if entry.kind is Kind.DIR)
        batch.is_held = True

    def predecessors(self, batch: IncomingBatch) -> list[IncomingBatch]:
        """The first parts of the units that bring directories which a later batch of their origin concerns."""
        units = (unit for unit in self._units.values() if unit.shared is batch.shared and batch not in unit.parts)
        earlier = (unit for unit in units if unit.parts[0].key[0] == batch.key[0] and unit.parts[0].key < batch.key)
        return [unit.parts[0] for unit in earlier if unit.is_needed_by(batch)]

    def origin_gone(self, session: int, now: int) -> None:
        """No more parts come from a session."""
        for key, unit in self._units.items():
            if key[0] == session:
                unit.awaited_since = now - MAX_DELAY

    def review(self, now: int) -> list[tuple[SharedTree, Sequence[IncomingBatch]]]:
        """End the units that are complete, or can't go on. Returns the tree of each, and the parts to be merged."""
        ended = list[tuple[SharedTree, Sequence[IncomingBatch]]]()
        for key, unit in list(self._units.items()):
            self._note_followers(unit, now)
            is_usual = all(map(self._is_usual, unit.parts))
            is_complete = unit.is_listed and all(p.commit is CommitState.QUEUED and not p.storing for p in unit.parts)
            if is_usual and not is_complete and ((due := self._deadline(unit)) is None or now < due):
                continue
            del self._units[key]
            for part in unit.parts:
                part.is_held = False
            is_merged = is_usual and is_complete and not self._is_interleaved(unit) and _merge(unit.parts)
            self.ctx.counters["subtrees_split"] += not is_merged
            ended.append((unit.shared, unit.parts if is_merged else ()))
        return ended

    def next_deadline(self) -> int | None:
        """When a unit is split unless it goes on (ns)."""
        return earliest(map(self._deadline, self._units.values()))

    def _followers(self, unit: _Unit) -> list[IncomingBatch]:
        keys = {part.key for part in unit.parts}
        return [one for one in self._batches.values() if one.key not in keys and not keys.isdisjoint(one.follows)]

    def _note_followers(self, unit: _Unit, now: int) -> None:
        """The origin's pointers and large batches don't count: they would wait for the unit's transfer anyway."""
        for one in self._followers(unit) if unit.awaited_since is None else ():
            if one.key[0] != unit.parts[0].key[0] or (one.is_small and not one.has_pointers):
                unit.awaited_since = now

    def _is_interleaved(self, unit: _Unit) -> bool:
        """Whether another batch may have to come between two parts."""
        earlier = set[BatchKey]().union(*(part.follows for part in unit.parts)) - {part.key for part in unit.parts}
        return not earlier.isdisjoint(self._batches) and bool(self._followers(unit))

    def _is_usual(self, part: IncomingBatch) -> bool:
        is_left_out = part.failed or part.standing or part.was_paused or part.passed_over
        only_links_wait = all(entry.kind is Kind.LINK for entry, _ in part.unstaged.values())
        return self._batches.get(part.key) is part and only_links_wait and not is_left_out

    def _deadline(self, unit: _Unit) -> int | None:
        """A part whose content is on its way has a time-out of its own."""
        is_idle = all(part.staged and not part.storing for part in unit.parts)
        idle_end = max(part.progress_at for part in unit.parts) + self.ctx.settings.stage_timeout if is_idle else None
        return earliest((idle_end, None if unit.awaited_since is None else unit.awaited_since + MAX_DELAY))


def _merge(parts: Sequence[IncomingBatch]) -> bool:
    """Give the first part the newest version of each path. Returns False, and does nothing, if their order counts."""
    relevant = _newest(part.relevant for part in parts)
    closed = _newest(PackedEntries.of(part.closed) for part in parts)
    unstaged = {path: waiting for part in parts for path, waiting in part.unstaged.items()}
    if relevant is None or closed is None or not unstaged.keys().isdisjoint(relevant.paths):
        return False
    first, keys = parts[0], {part.key for part in parts}
    first.group = {part.number: frozenset(chain(part.relevant.paths, part.unstaged)) for part in parts}
    first.follows = frozenset(chain.from_iterable(part.follows for part in parts)) - keys
    first.entries = sum((part.entries for part in parts), NO_ENTRIES)
    first.relevant, first.closed, first.last_part = relevant, tuple(closed), parts[-1].number
    first.has_pointers, first.unstaged = any(part.has_pointers for part in parts), unstaged
    first.maybe_missed = any(part.maybe_missed for part in parts)
    return True


def _newest(batches: Iterable[PackedEntries]) -> PackedEntries | None:
    items = dict[TreePath, Item]()
    for entries in batches:
        new = dict(zip(entries.paths, entries.items, strict=True))
        if not all(_replaces(as_entry(new[path]), as_entry(items[path])) for path in new.keys() & items.keys()):
            return None
        items |= new
    return PackedEntries.of(items.values())


def _replaces(new: Entry, old: Entry) -> bool:
    return new == old or (old.version.compare(new.version) is Order.BEFORE and not opens(old, new))
