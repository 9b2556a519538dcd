"""Issues the dots of this node's writes to a tree, so that no dot names two writes (decision 37)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import count, islice

import msgspec

from l2sync.modtree import POINTER_STRIDE, Entry, ModTree, TreePath, VersionVector
from l2sync.modtree.attribute_clock import with_reissued_closings
from l2sync.modtree.replicas import STEP_BYTES, lineage, successor
from l2sync.modtree.rights_version import with_reissued_marks
from l2sync.modtree.version import MOST_COUNT, MOST_DOTS

MAX_PROVISIONAL = 10_000
"""With more provisional writes than this, their paths are not remembered: the tree has to be searched."""
_MAX_DRAWN = 10_000
_LONG_VECTOR = 16
"""From so many dots on, a path's write replaces the dot of an unsent one. Else a busy file would fill its vector."""

Draw = Callable[[int], bytes]
"""Returns so many random bytes that no copy of this process has drawn, not even one from a snapshot of its memory."""


@dataclass(slots=True)
class WriteCounter:
    """The replica id under which this node writes to a tree, and the number of its last write.

    A rollback of the host resets both, and the node can't tell. So a write is *final* only if its replica id was drawn
    after the write was scanned, or if a confirmer has since replied to a batch. A *confirmer* is a peer whose
    connection is older than the replica id, or than a batch to which a confirmer has replied: it would have broken at a
    rollback past anything that was sent. All other writes are *provisional*, and no peer may commit them.

    Invariants: the counter never falls, whatever the replica id. All provisional writes have one id. Without a
    confirmer there are none, because an id then serves one scan.
    """

    replica: int
    counter: int
    draw: Draw
    recorded: tuple[int, int] | None = None
    """`last_final`, as the disk has it."""
    final: int = field(init=False)
    """The writes up to this number are final."""
    retired: bool = True
    """Whether the next write takes a new replica id. The one from the index may have been used since."""
    confirmers: dict[int, int] = field(default_factory=dict)
    """By session: the epoch of the confirmer's stream to this node."""
    stored_replica: int = field(init=False)
    """The replica id that the index has."""
    inherited: bool = field(init=False)
    """Whether the index may have provisional writes of an earlier run, after the dot `recorded`. `reissue` is due."""
    _fresh: bool = False
    """Whether the replica id was drawn after all that is written now was scanned."""
    _drawn: set[int] = field(default_factory=set)
    """The replica ids of the writes after number ``_first_count``."""
    _first_count: int = field(init=False)
    _provisional: dict[TreePath, int] | None = field(default_factory=dict)
    """By path: the number of its last provisional write. None: too many to name."""
    _unsent: dict[TreePath, int] = field(default_factory=dict)
    """For paths with long vectors: a replica id in the vector that was drawn after the last batch began."""

    def __post_init__(self) -> None:
        self.final = self._first_count = self.counter
        self.stored_replica = self.replica
        dot = self.recorded
        self.inherited = dot is not None and (dot[1] < self.counter or not self.is_own(dot[0]))

    @property
    def last_final(self) -> tuple[int, int] | None:
        """The dot after which the writes of its replica id are provisional. None while no id is in use."""
        if self.inherited:
            return self.recorded
        return None if self.retired else (self.replica, self.final)

    def is_own(self, replica: int) -> bool:
        """Whether this node's index writes, or has written, under a replica id."""
        return lineage(replica) == lineage(self.replica)

    def next_dot(self, path: TreePath, old: Entry | None, pointer: bool = False) -> tuple[int, int]:
        """The dot for a write that replaces ``old``. Its counter tells whether it is a pointer (`Entry.is_pointer`)."""
        if self.retired:
            self._draw_replica()
        if old is not None:
            self.pass_version(old.version)
        return self.replica, self.next_counters((path,), pointer)[0]

    def next_counters(self, paths: Sequence[TreePath], pointers: bool = False) -> Sequence[int]:
        """As `next_dot` for writes to these paths that replace short vectors. They are made under ``replica``."""
        if self.retired:
            self._draw_replica()
        counters: Sequence[int]
        if pointers:
            first = self.counter + POINTER_STRIDE - self.counter % POINTER_STRIDE
            counters = range(first, first + POINTER_STRIDE * len(paths), POINTER_STRIDE)
        else:
            counters = list(islice(filter(POINTER_STRIDE.__rmod__, count(self.counter + 1)), len(paths)))
        self.counter = counters[-1] if counters else self.counter
        if self._fresh:
            self.final = self.counter
        elif self._provisional is not None and len(self._provisional) + len(paths) <= MAX_PROVISIONAL:
            self._provisional.update(zip(paths, counters, strict=True))
        else:
            self._provisional = None
        return counters

    def _draw_replica(self) -> None:
        if len(self._drawn) >= _MAX_DRAWN:
            self._drawn, self._first_count = set(), self.counter
        self.replica, self.retired, self._fresh = successor(self.replica, self.draw(STEP_BYTES)), False, True
        self._drawn.add(self.replica)

    def without_unsent_dot(self, old: Entry | None) -> Entry | None:
        """The version on which to base the write that has just got its dot: ``old``, less a dot that no peer has.

        The mark of a closing by that dot goes with it, or passes to the new write if it is in force.
        """
        if not self._fresh or old is None or len(old.version.dots) < _LONG_VECTOR:
            return old
        unsent, self._unsent[old.path] = self._unsent.get(old.path), self.replica
        if unsent is None:
            return old
        version = with_reissued_closings(old.version.cut(unsent, 0), unsent, 0, (self.replica, self.counter))
        return msgspec.structs.replace(old, version=version)

    def begin_batch(self) -> tuple[int, int]:
        """Peers may get any write made so far. Returns the dot of the last."""
        self.end_scan()
        self._unsent.clear()
        return self.replica, self.counter

    def pass_version(self, version: VersionVector) -> None:
        """Count on above a long vector, as a Lamport clock does: a full vector drops its lowest counters."""
        if len(version.dots) >= MOST_DOTS // 2:
            all_final = self.final == self.counter
            self.counter = max(self.counter, min(max(count for _, count in version.dots), MOST_COUNT // 2))
            if all_final:
                self.final = self.counter

    def end_scan(self) -> None:
        """Later writes may be scanned after the replica id was drawn. They need a confirmer, or another id."""
        self._fresh = False
        self.retired = self.retired or not self.confirmers

    def confirm(self, counter: int) -> None:
        """Make the writes up to this number final."""
        if counter <= self.final:
            return
        self.final = counter
        if counter == self.counter:
            self._provisional = {}
        elif self._provisional:
            self._provisional = {path: count for path, count in self._provisional.items() if count > counter}

    def was_rolled_back(self, replica: int, count: int) -> bool:
        """Whether a dot that a peer has shows a rollback: it is of this index, but no final write of this node."""
        if replica == self.replica and not self.retired:
            return count > self.final
        return self.is_own(replica) and count > (self.counter if replica in self._drawn else self._first_count)

    def reissue(self, tree: ModTree) -> list[Entry]:
        """Retire the replica id and all confirmers. Returns final versions in place of the provisional ones.

        Peers may have got other writes with the same dots, so the new vectors don't include those.
        """
        former, final = self.last_final or (self.replica, self.final)
        paths: Iterable[TreePath] = tree.paths() if self.inherited or self._provisional is None else self._provisional
        entries = [one for path in paths if (one := tree.get(path)) is not None and one.version.counter(former) > final]
        self.retired, self.confirmers = True, {}
        reissued = []
        for entry in sorted(entries, key=lambda one: one.dot[1]):
            # Also if the write has lost to a peer's: a commit that is under way must not supersede the result.
            dot = self.next_dot(entry.path, entry, entry.is_pointer)
            version = with_reissued_closings(entry.version.cut(former, final), former, final, dot).advance(*dot)
            has_won = entry.dot[0] == former and entry.dot[1] > final
            renewed = msgspec.structs.replace(entry, version=version, dot=dot if has_won else entry.dot)
            reissued.append(with_reissued_marks(renewed, entry, former, final, dot))
        self.final, self._provisional, self.inherited = self.counter, {}, False
        self.end_scan()
        return reissued
