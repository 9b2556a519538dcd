"""The old names that a commit keeps, because it has failed to make the new ones (decision 127)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from itertools import islice

from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, Kind, TreePath, ancestors, name, parent
from l2sync.modtree.renames import likeness
from l2sync.store.index.index import Row

from .job import Job


class KeptNames:
    """Finds the moved files whose new name has failed in one commit. Else this host would have them under neither.

    ``entries``: all targets of the commit. ``failed``: its failures, which are added to as it goes on.
    """

    def __init__(self, entries: Iterable[Entry], rows: Mapping[TreePath, Row], failed: dict[TreePath, str]) -> None:
        self._entries = {entry.path: entry for entry in entries if not entry.deleted}
        self._rows, self._failed = rows, failed
        self._noted = 0
        """How many of the failures are in `_new_names`."""
        self._new_names: dict[int | bytes, TreePath] = {}
        """Failed paths by their likeness. In a failed directory also by name, in case they were written since."""
        self._above: dict[TreePath, str] = {}

    def reason(self, job: Job) -> str | None:
        """Why a job must not remove what stands at its path; None if it may."""
        # The source of a rename onto another file is no move, since something is lost. But it is ordered as one.
        if job.path in self._above or job.before is None or not (job.entry.deleted and job.entry.is_pointer):
            return self._above.get(job.path)
        self._note_failures()
        new = self._new_names.get(likeness(job.before))
        if new is None and job.entry.moved and job.before.kind is not Kind.DIR:
            new = self._new_names.get(name(job.path))
        if new is None:
            return None
        reason = f"its deletion waits for the new name {display_path(new)}: {self._failed[new]}"
        self._above.update(dict.fromkeys(ancestors(job.path), reason))
        return reason

    def _note_failures(self) -> None:
        for path in islice(reversed(self._failed), len(self._failed) - self._noted):
            if (entry := self._entries.get(path)) is None:
                continue
            row = self._rows.get(path)
            if row is None or not row.alive or likeness(row.entry()) != likeness(entry):
                self._new_names[likeness(entry)] = path
                if path and parent(path) in self._failed:
                    self._new_names[name(path)] = path
        self._noted = len(self._failed)
