"""Files that another host has deleted, replaced or narrowed, and that are still here.

That host opens their directory in the belief that they are gone. So here it stays closed until they are (decision 131).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from l2sync.modtree import Entry, Kind, TreePath, VersionVector, covers
from l2sync.modtree.access import Access
from l2sync.modtree.opened_directory import takes_away
from l2sync.store.history.exposure import opened_level
from l2sync.store.index.index import Index, Row
from l2sync.store.staging.checked_directories import indexed_access


class OutdatedFiles:
    """The versions that were not applied, for the paths at which a file or link stands."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._wanted: dict[TreePath, VersionVector] = {}

    def note(self, unapplied: Iterable[Entry]) -> None:
        """Remember entries that were refused, have failed, or met a user's change."""
        for entry in unapplied:
            row = self._outdated(entry.path, entry.version)
            if row is not None and takes_away(row.entry(), entry):
                self._wanted[entry.path] = entry.version

    def forget(self, applied: Iterable[Entry]) -> None:
        """These entries are in place."""
        for entry in applied if self._wanted else ():
            self._wanted.pop(entry.path, None)

    def exposed(self, path: TreePath, before: Access, after: Access) -> Iterator[TreePath]:
        """The outdated files below a directory that more users could use if its permissions changed like this."""
        for file, version in self._wanted.items():
            row = self._outdated(file, version) if covers(path, file) else None
            if row is not None and opened_level([before], [after], indexed_access(row)) is not None:
                yield file

    def _outdated(self, path: TreePath, wanted: VersionVector) -> Row | None:
        row = self._index.row(path)
        stands = row is not None and row.alive and row.kind is not Kind.DIR
        return row if row is not None and stands and not row.entry().version.covers(wanted) else None
