"""The unsent pointers of one tree: links, renames, and the changes that must not overtake them (decision 121)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

from l2sync.modtree import Entry, Kind, ModTree, TreePath, ancestors
from l2sync.modtree.moves import Move


class _QueuedMove(NamedTuple):
    """An unsent move, and the digests that its two subtrees had right after it."""

    move: Move
    digests: tuple[bytes, bytes]

    @classmethod
    def of(cls, move: Move, tree: ModTree) -> _QueuedMove:
        return cls(move, (tree.subtree_digest(move.source), tree.subtree_digest(move.target)))


@dataclass(slots=True)
class PointerQueue:
    """Pointers leave in groups. A group is sent once all ordinary changes that were known at its start are committed.

    The values of ``waiting`` and ``group`` are as in `UnsentChanges.named`. Invariant: no path is in both.
    """

    waiting: dict[TreePath, bool] = field(default_factory=dict)
    """The pointers of the next group, in no particular order."""
    group: dict[TreePath, bool] = field(default_factory=dict)
    """The current group, in the order of sending."""
    blockers: set[TreePath] = field(default_factory=set)
    """The ordinary changes that the group follows, and that are in no batch yet."""
    in_flight: Counter[TreePath] = field(default_factory=Counter)
    """The paths of uncommitted batches of pointers."""
    replay: set[TreePath] | None = None
    """While a peer catches up: the paths that it is to be sent in order at the end. None while no peer does."""
    withdrawn: list[tuple[Entry, int]] = field(default_factory=list)
    """Entries whose content was gone, each with the time up to which pointers wait for its next version (ns)."""
    copies: set[TreePath] = field(default_factory=set)
    """Conflict copies that this node has made as a receiver. No batch carried them, so the next group sends them."""
    maybe_missed: set[TreePath] = field(default_factory=set)
    """What this node has committed of batches that a peer may have missed unknowingly. The next group sends it."""
    relays_until: int = 0
    """All batches that arrive before this time (ns), or during a replay, are such. A peer may be deferring them."""
    moves: dict[TreePath, _QueuedMove] = field(default_factory=dict)
    """The directories that are to be sent as units, by their new paths. Only their tops are queued."""
    _resending: bool = False
    """Whether a pointer was to be sent again since `owes_pointers` last found nothing left."""

    def __len__(self) -> int:
        """The number of pointers that are in no batch yet."""
        return len(self.waiting) + len(self.group)

    def __iter__(self) -> Iterator[TreePath]:
        return chain(self.group, self.waiting)

    @property
    def pending(self) -> bool:
        """Whether any pointer is uncommitted."""
        return bool(self.waiting or self.group or self.in_flight)

    def has(self, path: TreePath) -> bool:
        """Whether this path is an uncommitted pointer."""
        return path in self.waiting or path in self.group or path in self.in_flight

    def covers(self, path: TreePath) -> bool:
        """Whether this path, or a directory above it, is an uncommitted pointer."""
        return self.has(path) or any(map(self.has, ancestors(path)))

    def add(self, path: TreePath, own: bool) -> None:
        """Queue a path behind all that is known now. It leaves the current group, which follows less."""
        self.waiting[path] = self.group.pop(path, False) or self.waiting.get(path, False) or own

    def add_move(self, move: Move, tree: ModTree) -> None:
        """Queue a move that the tree has just got."""
        self.moves[move.target] = _QueuedMove.of(move, tree)
        self.add(move.target, True)
        self.add(move.source, True)

    def is_intact(self, move: Move, tree: ModTree) -> bool:
        """Whether the tree still has a queued move's entries, and receivers will have the directories above them."""
        if not all(path in self.group or path in self.waiting for path in (move.source, move.target)):
            return False
        if move.target in self.group and not self.waiting.keys().isdisjoint(ancestors(move.target)):
            return False
        return self.moves[move.target].digests == _QueuedMove.of(move, tree).digests

    def split(self, move: Move) -> None:
        """Queue all entries of a move."""
        self.moves.pop(move.target, None)
        if move.target in self.group:
            self.regroup()
        for path in move.entries.paths:
            self.add(path, True)

    def move_at(self, path: TreePath) -> Move | None:
        """The unsent move whose old or new top this is."""
        return next((one.move for one in self.moves.values() if path in (one.move.source, one.move.target)), None)

    def resend(self, path: TreePath, own: bool) -> None:
        """As `add`, for an entry that a peer lacks although it counts as caught up."""
        self._resending = True
        self.add(path, own)

    def owes_pointers(self) -> bool:
        """Whether a peer that takes this node's deletions may lack a pointer that was committed here.

        A deletion that was made after that commit has no mark, so nothing else keeps it behind the pointer.
        """
        self._resending = self._resending and (self.pending or bool(self.maybe_missed))
        return self._resending

    def intercept(self, entry: Entry, own: bool) -> bool:
        """Whether an entry that was queued as an ordinary change has to leave with the pointers. If so, it will.

        Queues hold paths. While one waits, a user or a peer may put a pointer there.
        """
        if entry.is_pointer and not self.has(entry.path):
            self.add(entry.path, own)
        return self.has(entry.path)

    def discard(self, path: TreePath) -> None:
        """Don't send this path."""
        self.waiting.pop(path, None)
        self.group.pop(path, None)

    def regroup(self) -> None:
        """Dissolve the current group, because more changes have turned up that it has to follow."""
        self.waiting.update(self.group)
        self.group, self.blockers = {}, set()

    def relay(self, entries: Iterable[Entry]) -> None:
        """Add committed entries to ``maybe_missed``. Pointers that they have replaced are queued again."""
        paths = dict[TreePath, bool]()
        for entry in entries:
            paths[entry.path] = entry.deleted
            self._resending |= entry.is_pointer and not entry.deleted
        self.maybe_missed.update(path for path, deleted in paths.items() if not deleted)
        if replaced := [path for path in paths if path in self.group or path in self.in_flight]:
            self.regroup()
            self.waiting = dict.fromkeys(replaced, False) | self.waiting

    def follow_successors(self, entries: Iterable[Entry], until: int) -> None:
        """These entries could not be sent, so later groups follow their next versions, if those come in time."""
        self.withdrawn += ((entry, until) for entry in entries)

    def awaits_successors(self, tree: ModTree, now: int, in_batches: set[TreePath]) -> bool:
        """Whether no group may be formed, as a withdrawn entry has no next version yet.

        If none comes, it is resent, but not while it is ``in_batches``: until its batch ends, it counts as under way.
        """
        unchanged = [(old, until) for old, until in self.withdrawn if tree.get(old.path) == old]
        self.withdrawn = [(old, until) for old, until in unchanged if now < until or old.path in in_batches]
        self.maybe_missed.update(old.path for old, until in unchanged if now >= until and old.path not in in_batches)
        return bool(self.withdrawn)

    def sent(self, entries: Iterable[Entry]) -> None:
        """A batch with these pointers has begun."""
        paths = _ordered(entries)
        self.in_flight.update(paths)
        if self.replay is not None:
            self.replay.update(paths)

    def ended(self, entries: Iterable[Entry]) -> None:
        """The batch with these pointers was committed or withdrawn."""
        self.in_flight -= Counter(_ordered(entries))

    def clear(self) -> None:
        """Forget all that is unsent."""
        self.waiting, self.group, self.blockers, self.moves = {}, {}, set(), {}


def _ordered(entries: Iterable[Entry]) -> list[TreePath]:
    """The paths without ordinary directories. Those only travel along, and what is below them need not wait."""
    return [entry.path for entry in entries if entry.kind is not Kind.DIR or entry.is_pointer]
