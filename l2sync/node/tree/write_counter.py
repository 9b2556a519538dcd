"""Issues the dots of this node's writes to a tree, so that no dot names two writes (decision 37)."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

import msgspec

from l2sync.modtree import POINTER_STRIDE, Entry, ModTree, TreePath, VersionVector
from l2sync.modtree.replicas import STEP_BYTES, lineage, successor
from l2sync.modtree.version import MOST_COUNT, MOST_DOTS

MAX_PROVISIONAL = 10_000
"""With more provisional writes than this, their paths are not remembered: the tree has to be searched."""
_BULK = 500
"""Without a witness, a scan of so many writes gets a replica id of its own, so that none has to be reissued."""
_LONG_VECTOR = 16
"""Writes to paths with so many dots count for neither limit. Else a job that rewrites them would fill their vectors."""

Draw = Callable[[int], bytes]
"""Returns so many random bytes that no copy of this process has drawn, not even one from a snapshot of its memory."""


@dataclass(slots=True)
class WriteCounter:
    """The replica id under which this node writes to a tree, and the number of its last write.

    A rollback of the host resets both, and the node can't tell. So a write is *final* only if its replica id was drawn
    after the write was scanned, or if a witness has since replied to a batch. A *witness* is a peer whose connection is
    older than the replica id, or than a batch to which a witness has replied: it would have broken at a rollback past
    anything that was sent. All other writes are *provisional*, and no peer may commit them.

    Invariants: the counter never falls, whatever the replica id. All provisional writes have the current id.
    """

    replica: int
    counter: int
    draw: Draw
    final: int = field(init=False)
    """The writes up to this number are final."""
    retired: bool = True
    """Whether the next write takes a new replica id. The one from the index may have been used since."""
    witnesses: dict[int, int] = field(default_factory=dict)
    """By session: the epoch of the witness's stream to this node."""
    stored_replica: int = field(init=False)
    """The replica id that the index has."""
    _first_count: int = field(init=False)
    _drawn: set[int] = field(default_factory=set)
    _provisional: dict[TreePath, int] | None = field(default_factory=dict)
    """By path: the number of its last provisional write. None: too many to name."""
    _short_vectors: int = 0
    """How many paths with fewer than `_LONG_VECTOR` dots were written since all writes were last final."""

    def __post_init__(self) -> None:
        self.final = self._first_count = self.counter
        self.stored_replica = self.replica

    @property
    def overflows(self) -> bool:
        """Whether `reissue` is due, because nobody confirms the provisional writes and they have become many."""
        return not self.witnesses and self._short_vectors >= MAX_PROVISIONAL // 2

    def is_own(self, replica: int) -> bool:
        """Whether this node's index writes, or has written, under a replica id."""
        return lineage(replica) == lineage(self.replica)

    def next_dot(self, path: TreePath, old: Entry | None, pointer: bool = False) -> tuple[int, int]:
        """The dot for a write that replaces ``old``. Its counter tells whether it is a pointer (`Entry.is_pointer`)."""
        if self.retired:
            self.replica, self.retired = successor(self.replica, self.draw(STEP_BYTES)), False
            self._drawn.add(self.replica)
        if old is None:
            self._short_vectors += 1
        else:
            self.pass_version(old.version)
            if len(old.version.dots) < _LONG_VECTOR and old.version.counter(self.replica) <= self.final:
                self._short_vectors += 1
        if pointer:
            self.counter += POINTER_STRIDE - self.counter % POINTER_STRIDE
        else:
            self.counter += 1 if (self.counter + 1) % POINTER_STRIDE else 2
        if self._provisional is not None:
            self._provisional[path] = self.counter
            if len(self._provisional) > MAX_PROVISIONAL:
                self._provisional = None
        return self.replica, self.counter

    def pass_version(self, version: VersionVector) -> None:
        """Count on above a long vector, as a Lamport clock does: a full vector drops its lowest counters."""
        if len(version.dots) >= MOST_DOTS // 2:
            all_final = self.final == self.counter
            self.counter = max(self.counter, min(max(count for _, count in version.dots), MOST_COUNT // 2))
            if all_final:
                self.final = self.counter

    def end_first_scan_of_replica(self) -> None:
        """The replica id was drawn for the scan that has just ended. Its writes are final."""
        self.retired = self.retired or (self._short_vectors >= _BULK and not self.witnesses)
        self.confirm(self.counter)

    def confirm(self, counter: int) -> None:
        """Make the writes up to this number final."""
        if counter <= self.final:
            return
        self.final = counter
        if counter == self.counter:
            self._provisional, self._short_vectors = {}, 0
        elif self._provisional:
            self._provisional = {path: count for path, count in self._provisional.items() if count > counter}

    def was_rolled_back(self, replica: int, count: int) -> bool:
        """Whether a dot that a peer has shows a rollback: it is of this index, but no final write of this node."""
        if replica == self.replica and not self.retired:
            return count > self.final
        return self.is_own(replica) and count > (self.counter if replica in self._drawn else self._first_count)

    def reissue(self, tree: ModTree) -> list[Entry]:
        """Retire the replica id and all witnesses. Returns final versions in place of the provisional ones.

        With witnesses, peers may have got other writes with the same dots, so the new vectors don't include those.
        Without, any such write was reissued as well. Then the vectors stay whole, and still replace what a backup of
        the index has.
        """
        former, final, exposed = self.replica, self.final, bool(self.witnesses)
        paths: Iterable[TreePath] = tree.paths() if self._provisional is None else list(self._provisional)
        entries = [one for path in paths if (one := tree.get(path)) is not None and one.version.counter(former) > final]
        self.retired, self.witnesses = True, {}
        reissued = []
        for entry in sorted(entries, key=lambda one: one.dot[1]):
            # Also if the write has lost to a peer's: a commit that is under way must not supersede the result.
            dot = self.next_dot(entry.path, entry, entry.is_pointer)
            version = (entry.version.cut(former, final) if exposed else entry.version).advance(*dot)
            has_won = entry.dot[0] == former and entry.dot[1] > final
            reissued.append(msgspec.structs.replace(entry, version=version, dot=dot if has_won else entry.dot))
        self.confirm(self.counter)
        self.retired = True
        return reissued
