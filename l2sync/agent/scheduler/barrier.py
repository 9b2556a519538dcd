"""Holds results of scans, so that the node gets no pointer before a change that was made before it (decision 121).

A scan sees the disk at some later time than its events, and only a part of it. So a result with pointers or deletions
is held until all that was reported before them has been scanned too. It is then passed on as one event with the results
of those scans. If nothing else is pending, that is at once.
"""

from __future__ import annotations

from collections.abc import Iterable, Set
from dataclasses import dataclass, field, replace

from l2sync.modtree import Kind, TreePath, ancestors, parent
from l2sync.modtree.order import Change, changes_in_order
from l2sync.modtree.packed_observations import PackedObservations
from l2sync.node import api


@dataclass(slots=True)
class HeldResults:
    """Results that wait for earlier changes, merged."""

    changes: dict[TreePath, Change] = field(default_factory=dict)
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
    _superseded: dict[TreePath, Change] = field(default_factory=dict)
    """Changes from before the barrier, whose paths were observed again."""

    def __bool__(self) -> bool:
        return bool(self.changes or self.events)

    def sort_in(self, event: api.Observed, changes: list[Change], opened: Set[TreePath]) -> api.Observed | None:
        """Hold a result as far as its order matters; returns the rest. ``changes``: see `classify`."""
        rest = None
        if self.changes:
            changes = _with_all(event, changes)
        if event.more:
            waits = [
                (self._must_take(change) if self.changes else change.moment is not None) or change.seen.path in opened
                for change in changes
            ]
            changes = [change for change, wait in zip(changes, waits, strict=True) if wait]
            free = PackedObservations.of(event.observations).without({change.seen.path for change in changes})
            rest = replace(event, observations=free)
        elif (
            (event.looked is None and self.changes)
            or any(one.whole for one in self.events)
            or any(map(self._must_take, changes))
        ):
            self.events.append(replace(event, observations=()))
            changes = _with_all(event, changes)
        else:
            self.events[:] = [replace(one, unreadable=event.unreadable) for one in self.events]
            return event
        for change in changes:
            before = self.changes.get(change.seen.path)
            if before is None or before.seen != change.seen:
                self.changes[change.seen.path] = change
                if before is not None and self._precedes_barrier(before):
                    self._superseded.setdefault(change.seen.path, before)
        self._opened |= opened
        self._rewritten |= event.rewritten
        return rest

    def _precedes_barrier(self, change: Change) -> bool:
        return self.barrier is not None and (change.moment is None or change.moment.heard <= self.barrier)

    def _must_take(self, change: Change) -> bool:
        """Whether a change can't overtake what is held."""
        if change.moment is not None:
            return True
        path = change.seen.path
        return bool(self.changes) and (path in self.changes or (bool(path) and parent(path) in self.changes))

    def discard(self, paths: Iterable[TreePath]) -> None:
        """Forget what earlier scans saw at these paths."""
        for path in paths:
            self.changes.pop(path, None)
            self._superseded.pop(path, None)

    def take_late(self, oldest: int) -> tuple[set[TreePath], int]:
        """Remove the pointers that were made after the barrier, and after ``oldest``, the time of an unscanned change.

        They have to wait in their turn. Returns their paths, and the time of the first.
        """
        assert self.barrier is not None
        ordered = [(change.seen.path, change.moment) for change in self.changes.values() if change.moment is not None]
        times = {path: moment.heard if moment.number else moment.made for path, moment in ordered}
        blocked = (times[path] for path, moment in ordered if moment.heard >= oldest and times[path] > self.barrier)
        if (cut := min(blocked, default=None)) is None:
            return set(), oldest
        late = {path for path, at in times.items() if at >= cut}
        # What was in a directory that is opened, replaced or deleted can't follow later.
        others = (change.seen for path, change in self.changes.items() if path not in late)
        anchors = self._opened.union(seen.path for seen in others if seen.kind is not Kind.DIR)
        late = {path for path in late if anchors.isdisjoint(ancestors(path))}
        for path in late:
            del self.changes[path]
            if path in self._superseded:
                self.changes[path] = self._superseded[path]
        return late, cut

    def merged(self, late: Set[TreePath]) -> api.Observed:
        """One event with all that is held. ``late``: paths of which it says nothing."""
        changes = list(changes_in_order(self.changes.values()))
        whole = any(event.whole for event in self.events)
        looked = [event.looked for event in self.events if event.looked is not None]
        return replace(
            self.events[-1],
            observations=tuple(change.seen for change in changes),
            whole=whole,
            looked=None if whole or not looked else tuple(set().union(*looked) - late),
            unwatched=frozenset().union(*(event.unwatched for event in self.events)),
            renamed=frozenset(change.seen.path for change in changes if change.renamed),
            rewritten=frozenset(self._rewritten & self.changes.keys()),
        )


def _with_all(event: api.Observed, changes: list[Change]) -> list[Change]:
    """The changes of all observations, also of the packed files, which have no moment."""
    if len(changes) == len(event.observations):
        return changes
    known = {change.seen.path: change for change in changes}
    return [known.get(seen.path) or Change(seen) for seen in event.observations]
