"""Directories that another host has closed, and that this host could not close yet.

The other host writes and restores files in the belief that the directory protects them. So until it does here, such a
file fails, also in later batches. After a restart, the comparison of trees brings the directory's version again.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence, Set

from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.modtree import ROOT, Entry, Kind, TreePath, ancestors
from l2sync.modtree.access import OPEN, Access
from l2sync.modtree.opened_directory import admits_others
from l2sync.store.fs.access import read_access
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.history.exposure import opened_level
from l2sync.store.index.index import Index
from l2sync.store.staging.checked_directories import indexed_access

_REFUSAL = "{} could not be closed as on the other host: see l2sync why"
LIFETIME = 900 * SECOND
"""For how long a version counts after its last failure. Peers repeat one at least every five minutes, so by then none
has it: it was lost with its host's disk."""


class UnclosedDirectories:
    """The versions of existing directories that were not applied, and would keep out more users."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._wanted: dict[TreePath, tuple[Entry, int]] = {}
        self.relied_on: Set[TreePath] | None = None
        """The only ones that count for the next commit; None: all. An origin can't rely on a closing that it lacks."""

    def note(self, unapplied: Iterable[Entry]) -> None:
        """Remember entries that were refused, have failed, or met a user's change."""
        for entry in unapplied:
            if entry.kind is Kind.DIR and self._exposes(entry, OPEN):
                self._wanted[entry.path] = entry, time.monotonic_ns()

    def refused(self, entries: Sequence[Entry], beneath: Beneath) -> dict[TreePath, str]:
        """Those of a commit's entries that would be open to more users here than on their host, with the reason."""
        relied_on, self.relied_on = self.relied_on, None
        if not self._wanted:
            return {}
        root = read_access(beneath.fd, beneath.system(ROOT).xattrs) if ROOT in self._wanted else OPEN
        oldest = time.monotonic_ns() - LIFETIME
        recent = ((path, one) for path, one in self._wanted.items() if one[1] > oldest)
        self._wanted = {path: one for path, one in recent if self._exposes(one[0], root)}
        unclosed = {path for path in self._wanted if relied_on is None or path in relied_on}
        # The commit itself checks the directories of which it has a version.
        unclosed -= {entry.path for entry in entries}
        found = dict[TreePath, str]()
        for entry in entries:
            for above in unclosed.intersection(ancestors(entry.path)) if not entry.deleted else ():
                wanted, _ = self._wanted[above]
                if self._exposes(wanted, root, Access.of(entry)) and self._shows_more(entry, wanted):
                    found[entry.path] = _REFUSAL.format(display_path(above) if above else "the root")
        return found

    def _exposes(self, wanted: Entry, root: Access, file: Access = OPEN) -> bool:
        """``root``: its permissions on disk. Only the root takes files without a row, as in a receive-only tree."""
        row = self._index.row(wanted.path)
        if row is None and wanted.path == ROOT:
            return opened_level([Access.of(wanted)], [root], file) is not None
        if row is None or row.kind is not Kind.DIR or row.entry().version.covers(wanted.version):
            return False
        return opened_level([Access.of(wanted)], [indexed_access(row)], file) is not None

    def _shows_more(self, entry: Entry, directory: Entry) -> bool:
        """Whether an entry has new content or rights. The directory's new owner may get it first (decision 47)."""
        before = self._index.entry(entry.path)
        return before is None or not before.same_content(entry) or admits_others(before, entry, directory)
