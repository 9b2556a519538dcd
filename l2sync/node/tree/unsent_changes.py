"""What this node has to send of a tree: changes by name, and a walk that finds those which are too many to name."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import cache
from itertools import chain

from l2sync.modtree import ROOT, ModTree, TreePath, paths_after, steps
from l2sync.modtree.codec import packed_version
from l2sync.modtree.moves import Move
from l2sync.modtree.replicas import lineage
from l2sync.modtree.tree import entries_at
from l2sync.node.order.pointer_queue import PointerQueue

from .unsent_subtrees import UnsentSubtrees

MOST_NAMED = 50_000
"""The most unsent changes of this node that are held by name. Each takes 120 bytes."""
SWEPT_AT_ONCE = 5000
MAX_URGENT = 256
"""More small changes than this are bulk work, and overtake nothing."""


@dataclass(slots=True)
class UnsentWalk:
    """A walk through the tree in its order, in steps. ``since``: the writes up to this counter were sent or named."""

    since: int = 0
    _at: TreePath | None = None
    """The last path that the walk has reached; None if there is no walk."""
    _again: bool = False

    def __bool__(self) -> bool:
        """Whether a walk is under way."""
        return self._at is not None

    def will_reach(self, path: TreePath) -> bool:
        """Whether a walk is under way that finds this path without beginning once more."""
        return self._at is not None and (self._again or steps(path) > steps(self._at))

    def miss(self, path: TreePath) -> None:
        """This path was written and is not held by name: the walk has to find it."""
        if self._at is None:
            self._at = ROOT
        elif steps(path) <= steps(self._at):
            self._again = True

    def more(self, tree: ModTree, replica: int, most: int) -> list[TreePath]:
        """Walk ``most`` paths further. Returns those with unsent ordinary writes of this lineage, parents first."""
        if self._at is None:
            return []
        paths = paths_after(tree, self._at, most)
        ended = len(paths) < most
        if self._at == ROOT:
            paths.insert(0, ROOT)
        self._at, self._again = ((ROOT if self._again else None), False) if ended else (paths[-1], self._again)
        entries, unsent = entries_at(tree, paths).filter_exceptions(lambda entry: not entry.is_pointer), []
        is_own = cache(lambda writer: lineage(writer) == lineage(replica))
        for path, item, chunks in zip(entries.paths, entries.items, entries.chunks, strict=True):
            for writer, count in packed_version(item, chunks) if isinstance(item, bytes) else item.version.dots:
                if count > self.since and is_own(writer):
                    unsent.append(path)
                    break
        return unsent

    def end(self, counter: int) -> None:
        """End the walk: all writes up to this counter were sent, or no node is there to receive them."""
        self._at, self._again, self.since = None, False, counter


@dataclass(slots=True)
class UnsentChanges:
    """The paths whose entries are to be sent. `OutgoingBatches` takes them out.

    Invariant: each change that was made here and not sent is in ``named`` or ``pointers``, or ahead of the ``walk``.
    """

    walk: UnsentWalk
    named: dict[TreePath, bool] = field(default_factory=dict)
    """True marks a new change that was made here; False an entry that a peer lacks."""
    urgent: set[TreePath] = field(default_factory=set)
    """Small changes that may overtake all others. Only those count that are in ``named``."""
    put_back: dict[TreePath, tuple[int, int]] = field(default_factory=dict)
    """Files that were left out of a batch, each with the key of the peer's lock that it would have waited for."""
    pointers: PointerQueue = field(default_factory=PointerQueue)
    subtrees: UnsentSubtrees = field(default_factory=UnsentSubtrees)
    ripe_at: int = 0
    """When entries that peers lack are sent (ns): they are collected for a moment, to go in one batch."""

    def __bool__(self) -> bool:
        """Whether something has to be sent."""
        return bool(self.named or self.pointers.waiting or self.pointers.group or self.walk or self.subtrees)

    def add_own(self, path: TreePath, pointer: bool = False) -> None:
        """This path was changed here."""
        if pointer or (self.pointers.pending and self.pointers.has(path)):
            self.named.pop(path, None)
            self.pointers.add(path, True)
        elif path in self.named or (len(self.named) < MOST_NAMED and not self.walk.will_reach(path)):
            # Also behind a walk: else a file that keeps changing would restart it for ever, and pointers would wait.
            self.named[path] = True
        else:
            self.walk.miss(path)

    def add_all_own(self, paths: list[TreePath]) -> None:
        """As `add_own` for each of these paths, which are no pointers."""
        if self.pointers.pending or self.walk or len(self.named) + len(paths) > MOST_NAMED:
            for path in paths:
                self.add_own(path)
        else:
            self.named.update(dict.fromkeys(paths, True))

    def add_move(self, move: Move, tree: ModTree) -> None:
        """A directory was moved here. It stays one unit unless receivers lack a version of one of its paths."""
        paths = set(move.entries.paths)
        if not (self.walk or any(map(paths.__contains__, chain(self.named, self.pointers)))):
            self.pointers.add_move(move, tree)
            return
        for path in move.entries.paths:
            self.add_own(path, pointer=True)

    def hurry(self, paths: list[TreePath]) -> None:
        """Let these small changes, which `add_own` has got, overtake all others."""
        if len(self.urgent) + len(paths) <= MAX_URGENT:
            paths = [path for path in paths if not self.pointers.has(path)]
            self.urgent.update(paths)
            self.named.update(dict.fromkeys(paths, True))

    def discard(self, path: TreePath) -> None:
        """Don't send this path."""
        self.named.pop(path, None)
        self.pointers.discard(path)

    def cancel_relay(self, path: TreePath) -> None:
        """A peer's pointer has replaced what was to be relayed. It would leave without the pointers that it follows."""
        if not (self.named.get(path) or self.pointers.waiting.get(path) or self.pointers.group.get(path)):
            self.discard(path)
            (self.pointers.replay or set()).discard(path)

    def sweep_on(self, tree: ModTree, replica: int) -> None:
        """Name some more of the changes that the walk finds."""
        self.named |= dict.fromkeys(self.walk.more(tree, replica, SWEPT_AT_ONCE), True)

    def all_sent(self, counter: int) -> None:
        """All writes up to this counter were sent, or no node is there to receive them."""
        self.named.clear()
        self.urgent.clear()
        self.put_back.clear()
        self.pointers.clear()
        self.subtrees.unsent.clear()
        self.subtrees.end()
        self.walk.end(counter)
