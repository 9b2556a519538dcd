"""A tree with placeholders for what only its peers have, so that their digests can be equal (decision 161)."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from .entry import DIR, lingering
from .exclude_rules import NOTHING
from .packed_entries import PackedEntries
from .paths import TreePath, directories_above
from .projection import Projection
from .tree import ModTree, put_packed


class PaddedTree(Projection):
    """A copy of ``source`` in which some paths have a peer's entry instead: their placeholder.

    A change of the source at a path ends its placeholder. A deleted directory lingers for living placeholders too, but
    not for ignored files.
    """

    def __init__(self, source: ModTree) -> None:
        super().__init__(source, NOTHING)
        self.placeholders: set[TreePath] = set()
        self.leftovers: set[TreePath] = set()
        """The directories that linger in the source only for ignored files, and so are tombstones here."""

    def refresh(self) -> None:
        """Apply the source's changes."""
        self.placeholders.difference_update(self._changed)
        super().refresh()

    def add(self, entries: PackedEntries) -> None:
        """Make these entries the placeholders of their paths."""
        self.refresh()
        packed = dict(zip(entries.paths, entries.as_bytes(), strict=True))
        self.placeholders.update(packed)
        put_packed(self, list(packed.values()))
        for path in sorted(directories_above(packed).union(self.with_children(packed)), reverse=True):
            self._copy(path)

    def discard(self, paths: Iterable[TreePath]) -> None:
        """Drop the placeholders of these paths, if they have any."""
        self._changed.update(self.placeholders.intersection(paths))
        self.refresh()

    def add_leftovers(self, paths: Collection[TreePath]) -> None:
        """The disk has found that these directories stay for their ignored files."""
        self.leftovers.update(paths)
        self._changed.update(paths)
        self.refresh()

    def discard_leftover(self, path: TreePath) -> None:
        """Undo `add_leftovers` for a directory."""
        self.leftovers.discard(path)
        self._changed.add(path)
        self.refresh()

    def _copy(self, path: TreePath) -> bool:
        is_leftover = path not in self.placeholders and super()._copy(path)
        (self.leftovers.add if is_leftover else self.leftovers.discard)(path)
        if self.has_children(path):
            self._settle(path)
        return is_leftover

    def _is_empty(self, directory: TreePath) -> bool:
        # Without the disk's word it may linger for another reason, and its removal has to be tried again.
        is_known = directory in self.leftovers or any(self.source.undeleted_children(directory))
        return is_known and super()._is_empty(directory)

    def _settle(self, path: TreePath) -> None:
        """Make an entry and the placeholders below it fit together."""
        if (entry := self.get(path)) is None or entry.kind is DIR or not self._has_living_below(path):
            return
        if entry.deleted:
            self.put(lingering(entry))
        elif path not in self.placeholders:
            # They contradict the file. Without them, a peer that has them sends them again, and so shows the conflict.
            for below in self.entries(path):
                if below.path in self.placeholders and not below.deleted:
                    self.placeholders.remove(below.path)
                    super()._copy(below.path)
