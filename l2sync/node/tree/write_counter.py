"""Numbers the writes of this node to a tree, and notices if the numbers may have been used before."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

import msgspec

from l2sync.modtree import POINTER_STRIDE, Entry, ModTree, TreePath

MOST_NAMED = 10_000
"""With more writes since the start than this, their paths are not remembered: the tree has to be searched."""


@dataclass(slots=True)
class WriteCounter:
    """The replica number of this node in a tree, and the number of its last write.

    Invariant: no other write has the same two numbers. A counter that was restored from an older state would break
    this. Peers show it, because they know later writes. Until the first agreement with a peer, the paths of all writes
    since the start are therefore remembered: `renew` gives them new versions.
    """

    replica: int
    counter: int
    persisted: int = field(init=False)
    """The counter in the index at the start."""
    _confirmed: bool = False
    """Whether a peer has agreed, so that the counter can't have fallen back."""
    _written: set[TreePath] | None = field(default_factory=set)
    """Paths written since the start, until the counter is confirmed; None: too many to name."""
    _skipped: dict[int, int] = field(default_factory=dict)
    """Until the counter is confirmed: for the numbers of pointers, the number of the write before."""

    def __post_init__(self) -> None:
        self.persisted = self.counter

    def next_dot(self, pointer: bool = False) -> int:
        """Take the number for the next write. It tells whether the write is a pointer (`Entry.is_pointer`)."""
        before = self.counter
        if pointer:
            self.counter += POINTER_STRIDE - before % POINTER_STRIDE
            if not self._confirmed and len(self._skipped) < MOST_NAMED:
                self._skipped[self.counter] = before
        else:
            self.counter += 1 if (before + 1) % POINTER_STRIDE else 2
        return self.counter

    def is_foreign(self, count: int) -> bool:
        """Whether this node can't have made a write with this number: its counter must have fallen back."""
        if count > self.counter:
            return True
        pointer = count + -count % POINTER_STRIDE
        return self._skipped.get(pointer, pointer) < count < pointer

    def note(self, path: TreePath) -> None:
        """Remember that this path was written."""
        if self._confirmed or self._written is None:
            return
        self._written.add(path)
        if len(self._written) > MOST_NAMED:
            self._written = None

    def confirm(self) -> None:
        """This node has agreed with another one, which proves that its counter has not fallen back."""
        self._confirmed = True
        self._skipped.clear()
        self._written = set()

    def renew(self, replica: int, tree: ModTree, author: str) -> list[Entry]:
        """Go on under a new replica number. Returns new versions of what was written since the start.

        The old counter had fallen back. So the numbers used since then may name other writes on other nodes.
        """
        former, trusted = self.replica, self.persisted
        self.replica, self.counter = replica, 0
        self._skipped.clear()
        remade = []
        for path in self._to_remake(tree):
            entry = tree.get(path)
            if entry is None or entry.version.counter(former) <= trusted:
                continue
            dot = (replica, self.next_dot(entry.is_pointer))
            version = entry.version.cut(former, trusted).advance(*dot)
            remade.append(msgspec.structs.replace(entry, version=version, dot=dot, author=author))
        self._written, self.persisted = set(), self.counter
        return remade

    def _to_remake(self, tree: ModTree) -> Iterable[TreePath]:
        if self._confirmed:
            return ()
        return tree.paths() if self._written is None else sorted(self._written)
