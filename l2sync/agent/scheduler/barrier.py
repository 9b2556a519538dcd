"""Holds results of scans, so that the node gets no pointer before a change that was made before it (decision 121).

A scan sees the disk at some later time than its events, and only a part of it. So a result with pointers or deletions
is held until all that was reported before them has been scanned too. It is then passed on as one event with the results
of those scans. If nothing else is pending, that is at once.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from dataclasses import dataclass, field, replace
from typing import NamedTuple, TypeAlias

from l2sync.modtree import Kind, TreePath, ancestors, parent
from l2sync.modtree.moves import MovedDirectory
from l2sync.modtree.order import Change, changes_in_order
from l2sync.modtree.packed_observations import PackedObservations, as_observation
from l2sync.node import api


class _PackedFile(NamedTuple):
    """The `Change` of a file that stays packed."""

    seen: bytes
    moment: None = None


_Held: TypeAlias = Change | _PackedFile


@dataclass(slots=True)
class HeldResults:
    """Results that wait for earlier changes, merged."""

    changes: dict[TreePath, _Held] = field(default_factory=dict)
    events: list[api.Observed] = field(default_factory=list)
    """The events that they came in, without their observations. There is none before a scan's last part."""
    barrier: int | None = None
    """Changes that were reported up to this time go first. It is set once, so that the wait has an end."""
    began: int = 0
    """When the first of their scans began. Each change includes all earlier reports of its path."""
    epoch: int = 0
    """The wall-clock time at which the monotonic clock was 0. It is the same for all, or equal ctimes would differ."""
    _opened: set[TreePath] = field(default_factory=set)
    """Directories that let in more people than before. They are reported together with what was deleted in them."""
    _rewritten: set[TreePath] = field(default_factory=set)
    """See `api.Observed`."""
    _superseded: dict[TreePath, _Held] = field(default_factory=dict)
    """Changes from before the barrier, whose paths were observed again."""

    def __bool__(self) -> bool:
        return bool(self.changes or self.events)

    def sort_in(self, event: api.Observed, changes: list[Change], opened: Set[TreePath]) -> api.Observed | None:
        """Hold a result as far as its order matters; returns the rest. ``changes``: see `classify`."""
        rest = None
        taken: dict[TreePath, _Held] = {change.seen.path: change for change in changes}
        if self.changes:
            taken = _with_all(event, taken)
        if event.more:
            taken = {path: one for path, one in taken.items() if self._must_take(path, one) or path in opened}
            rest = replace(event, observations=PackedObservations.of(event.observations).without(taken))
        elif (
            (event.looked is None and self.changes)
            or any(one.whole for one in self.events)
            or any(map(self._must_take, taken, taken.values(), strict=True))
        ):
            self.events.append(replace(event, observations=()))
            taken = _with_all(event, taken)
        else:
            self.events[:] = [replace(one, unreadable=event.unreadable) for one in self.events]
            return event
        for path, change in taken.items():
            before = self.changes.get(path)
            if before is None or as_observation(before.seen) != as_observation(change.seen):
                self.changes[path] = change
                if before is not None and self._precedes_barrier(before):
                    self._superseded.setdefault(path, before)
        self._opened |= opened
        self._rewritten |= event.rewritten
        return rest

    def _precedes_barrier(self, change: _Held) -> bool:
        return self.barrier is not None and (change.moment is None or change.moment.heard <= self.barrier)

    def _must_take(self, path: TreePath, change: _Held) -> bool:
        """Whether a change can't overtake what is held."""
        if change.moment is not None:
            return True
        return bool(self.changes) and (path in self.changes or (bool(path) and parent(path) in self.changes))

    def discard(self, paths: Iterable[TreePath]) -> None:
        """Forget what earlier scans saw at these paths."""
        for path in paths:
            self.changes.pop(path, None)
            self._superseded.pop(path, None)

    def split_moves(self) -> None:
        """Replace each moved directory by its members. That precedes anything that may concern a part of one."""
        for change in list(self.changes.values()):
            if isinstance(change, Change) and isinstance(change.seen, MovedDirectory):
                for seen in change.seen.members:
                    rank = 2 if seen.deleted else int(seen.kind is Kind.LINK)
                    self.changes[seen.path] = Change(seen, change.moment, not seen.deleted, rank)

    def take_late(self, oldest: int) -> tuple[set[TreePath], int]:
        """Remove the pointers that were made after the barrier, and after ``oldest``, the time of an unscanned change.

        They have to wait in their turn. Returns their paths, and the time of the first.
        """
        assert self.barrier is not None
        ordered = [(path, change.moment) for path, change in self.changes.items() if change.moment is not None]
        times = {path: moment.heard if moment.number else moment.made for path, moment in ordered}
        blocked = (times[path] for path, moment in ordered if moment.heard >= oldest and times[path] > self.barrier)
        if (cut := min(blocked, default=None)) is None:
            return set(), oldest
        late = {path for path, at in times.items() if at >= cut}
        if any(isinstance(self.changes[path].seen, MovedDirectory) for path in late):
            self.split_moves()
            return self.take_late(oldest)
        # What was in a directory that is opened, replaced or deleted can't follow later.
        others = (path for path, change in self.changes.items() if not _is_directory(change))
        anchors = self._opened.union(path for path in others if path not in late)
        late = {path for path in late if anchors.isdisjoint(ancestors(path))}
        for path in late:
            del self.changes[path]
            if path in self._superseded:
                self.changes[path] = self._superseded[path]
        return late, cut

    def merged(self, late: Set[TreePath]) -> api.Observed:
        """One event with all that is held. ``late``: paths of which it says nothing."""
        ordered = list(changes_in_order(change for change in self.changes.values() if change.moment is not None))
        paths = sorted([path for path, change in self.changes.items() if change.moment is None])
        paths += [change.seen.path for change in ordered]
        whole = any(event.whole for event in self.events)
        looked = [event.looked for event in self.events if event.looked is not None]
        return replace(
            self.events[-1],
            observations=PackedObservations([self.changes[path].seen for path in paths], paths),
            whole=whole,
            looked=None if whole or not looked else tuple(set().union(*looked) - late),
            unwatched=frozenset().union(*(event.unwatched for event in self.events)),
            renamed=frozenset(change.seen.path for change in ordered if change.renamed),
            rewritten=frozenset(self._rewritten & self.changes.keys()),
        )


def _is_directory(change: _Held) -> bool:
    return isinstance(change, Change) and change.seen.kind is Kind.DIR


def _with_all(event: api.Observed, changes: dict[TreePath, _Held]) -> dict[TreePath, _Held]:
    """The changes of all observations, also of the packed files."""
    if len(changes) == len(seen := PackedObservations.of(event.observations)):
        return changes
    pairs = zip(seen.paths, seen.items, strict=True)
    return {path: _PackedFile(item) for path, item in pairs if isinstance(item, bytes)} | changes
