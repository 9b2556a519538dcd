"""Repeats a ``chmod`` or ``chown`` on the small files of a commit, a directory at a time (decisions 47 and 144).

A file that meets anything unusual becomes a job.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from itertools import compress, islice
from typing import cast

from l2sync.modtree import TreePath
from l2sync.modtree.codec import packed_attributes
from l2sync.modtree.packed_entries import unpack_sound
from l2sync.modtree.packed_merge import Comparison, Relation
from l2sync.modtree.packed_rights import are_changed_in_place
from l2sync.native.batch_loops import by_directory
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Row
from l2sync.store.staging.checked_directories import Checked
from l2sync.store.watch.watcher import OwnArrivals, names_by_directory

from .job import Job
from .masked_writes import MaskedWrites
from .new_files import MIN_ENTRIES


class NewRights:
    """The packed files of one commit whose rights were changed in place on their origin."""

    def __init__(self, beneath: Beneath, arrivals: OwnArrivals, writes: MaskedWrites) -> None:
        self._beneath, self._arrivals, self._writes = beneath, arrivals, writes
        self._files: dict[TreePath, tuple[bytes, Row]] = {}
        self.paths: list[TreePath] = []
        self.records: list[tuple[bytes, bytes]] = []
        """The paths of the entries that are in place, and those entries with their signatures."""

    def select(self, compared: Comparison, rows: Mapping[TreePath, Row], skip: Container[TreePath]) -> Comparison:
        """Take those files among a commit's entries, and return all others."""
        if Relation.RIGHTS not in compared.relations or not self._beneath.plain or self._beneath.has_fuse:
            return compared
        chosen = compared.select(compared.having((Relation.RIGHTS,)))
        files = chosen.entries
        in_place = are_changed_in_place(files.as_bytes(), cast(list[bytes], chosen.before), files.chunks)
        for path, item in compress(zip(files.paths, files.as_bytes(), strict=True), in_place):
            if path not in skip and rows[path].signature:
                self._files[path] = item, rows[path]
        return compared.select([path not in self._files for path in compared.entries.paths])

    def apply(self, enter: Callable[[TreePath], Checked]) -> list[Job]:
        """Set the rights. Returns jobs for the files that are untouched. ``enter`` checks and opens a directory."""
        left, paths, runs = list[Job](), iter(self._files), by_directory(self._files)
        is_bulk = len(self._files) >= MIN_ENTRIES and not self._beneath.long_tick
        with self._arrivals.expecting(names_by_directory(self._files if is_bulk else ()), self._files, None):
            for above, names in runs:
                some = list(islice(paths, len(names)))
                signatures = self._apply_in(TreePath(above), names, some, enter)
                self.paths += compress(some, signatures)
                for (item, row), sig in zip(map(self._files.__getitem__, some), signatures, strict=True):
                    if sig:
                        self.records.append((item, sig))
                    else:
                        left.append(Job(unpack_sound(item), row, row.entry()))
        return left

    def _apply_in(
        self, above: TreePath, names: list[bytes], paths: list[TreePath], enter: Callable[[TreePath], Checked]
    ) -> list[bytes]:
        """Returns the new signatures; an empty one for each file that is untouched."""
        files = zip(names, map(self._files.__getitem__, paths), strict=True)
        wanted = [(name, row.signature, *packed_attributes(item)[:3]) for name, (item, row) in files]
        try:
            directory = enter(above)
        except Exception:  # each job meets the same error, and confines it (decision 52)
            return [b""] * len(names)
        return self._writes.set_rights(directory, paths, wanted)
