"""A tree as a partial host would have it, so that the two can be compared by their digests (decision 150)."""

# ruff: noqa: SLF001 - it copies the records of another `ModTree`, whose methods are exported names

from __future__ import annotations

from .entry import DIR, FILE, TOMBSTONE, as_written
from .exclude_rules import ExcludeRules
from .paths import ROOT, TreePath, child_path, directories_above
from .tree import ModTree


class Projection(ModTree):
    """A copy of ``source`` without the excluded paths. Only `refresh` may change it.

    A deleted directory that lingers only for excluded paths is a tombstone here, as it is on the partial host.
    """

    def __init__(self, source: ModTree, exclude: ExcludeRules) -> None:
        super().__init__()
        self.source, self._exclude = source, exclude
        self._records, self._copies_by_name = source._records, source._copies_by_name
        self._changed = {ROOT, *source.conflicts}
        source._change_sets.append(self._changed)
        waiting = [ROOT]
        while waiting:
            waiting += self._copy_children(waiting.pop())

    @property
    def backlog(self) -> int:
        """The number of paths that `refresh` has to apply."""
        return len(self._changed)

    def close(self) -> None:
        """Stop following the source."""
        self.source._change_sets[:] = [changes for changes in self.source._change_sets if changes is not self._changed]

    def refresh(self) -> None:
        """Apply the source's changes. The cost depends on their number only."""
        changed = [path for path in self._changed if not self._exclude(path)]
        self._changed.clear()
        for path in sorted(directories_above(changed).union(changed), reverse=True):  # children first
            self._copy(path)

    def _copy_children(self, directory: TreePath) -> list[TreePath]:
        """Copy what is in a directory. Returns the children that have something below them."""
        children = self.source._directories[directory]
        excluded = self._exclude.among(directory, list(children.names()))
        if rows := [row for row in children.rows() if row[1] and row[0] not in excluded]:
            own = self._directories[directory] if directory in self._directories else self._reach(directory)
            if own.put(*map(list, zip(*rows, strict=True))) is None:
                for row in rows:
                    own.add(*row)
            for child, record, _ in rows:
                if self._count_record(record):
                    self._changed.add(child_path(directory, child))
        return [child_path(directory, child) for child in children.deeper - excluded]

    def _copy(self, path: TreePath) -> bool:
        """Copy one entry. Returns whether it is a directory that lingers in the source only."""
        record, digest = self.source._find(path)
        if not record:
            self.remove(path)
            return False
        self._set(path, record, digest)
        if self._count_record(record) and self._is_empty(path):
            self.put(as_written(self._records.entry(path, record)))
            return True
        if path in self.source.conflicts:
            self.conflicts.add(path)
        return False

    def _is_empty(self, directory: TreePath) -> bool:
        """Whether a lingering directory has nothing left here to linger for."""
        return not self._has_living_below(directory)

    def _count_record(self, record: bytes) -> bool:
        """Add a record to the counts. Returns whether it is of a lingering directory."""
        kind, size = self._records.kind_and_size(record)
        self._count += 1
        self.alive += kind is not TOMBSTONE
        self.size += size if kind is FILE else 0
        return kind is DIR and size > 0

    def _has_living_below(self, directory: TreePath) -> bool:
        paths = (child_path(directory, child) for child in self.undeleted_children(directory))
        return any(path in self or self._has_living_below(path) for path in paths)
