"""Takes away the small files that a commit replaces or deletes, a directory at a time (decision 144).

The checks are those of `swap` and `Keeping`. A file that meets anything unusual becomes a job.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Container, Iterator, Mapping
from functools import partial
from itertools import islice
from typing import NamedTuple

from l2sync.modtree import Entry, TreePath
from l2sync.modtree.packed_entries import PackedEntries, unpack_sound
from l2sync.modtree.packed_merge import Comparison, Relation
from l2sync.native.batch_loops import inspect_small, take_files
from l2sync.native.take_twin import MOVED, NO_RECORDS, TAKEN, UNTOUCHED, OldFile, Result
from l2sync.store.fs import selinux
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.holdings import holds
from l2sync.store.fs.stat import signed_inode, signed_mtime, signed_size
from l2sync.store.fs.write_watch import ONE_SHOTS
from l2sync.store.fs.writers import current_test
from l2sync.store.history.versions import Keeping
from l2sync.store.index.index import Row
from l2sync.store.staging.checked_directories import Checked
from l2sync.store.staging.retired_files import open_retired
from l2sync.store.staging.retired_names import retired_name
from l2sync.store.staging.staging import StagedBatch, StagedFile
from l2sync.store.staging.swap import Exchanged, Swapper
from l2sync.store.watch.watcher import Naming, OwnArrivals, names_by_directory

from .job import Job
from .masked_writes import MaskedWrites
from .new_files import MIN_ENTRIES, NewFiles
from .outcomes import Outcomes

MAX_RUN = 256
"""Files in one call. It bounds how much earlier a kept version's time is than its rename."""


class _Old(NamedTuple):
    """An old file, by its ``row``, and the packed entry that replaces it. A deletion has no ``staged`` file."""

    item: bytes
    path: TreePath
    host: str
    row: Row
    staged: StagedFile | None
    chunk: bytes
    """The record that its content is compared with; empty where the signature shows every write."""


class _Run(NamedTuple):
    """What the files of one call share. ``record``: see `ancestor_records`; empty if they are not kept."""

    directory: TreePath
    record: bytes


class OldFiles:
    """The old plain files of one commit. ``enter`` checks a directory, and opens it for writing in it.

    The files that replace them are handed to ``new_files`` once they are in place.
    """

    def __init__(
        self,
        swapper: Swapper,
        batch: StagedBatch,
        outcomes: Outcomes,
        keeping: Keeping | None,
        enter: Callable[[TreePath], Checked],
        new_files: NewFiles,
        writes: MaskedWrites,
        arrivals: OwnArrivals,
    ) -> None:
        self._swapper, self._arrivals = swapper, arrivals
        self._batch, self._outcomes, self._keeping = batch, outcomes, keeping
        self._enter, self._new_files, self._writes = enter, new_files, writes
        self._edits: list[_Old] = []
        self._deletions: list[_Old] = []
        self._done: list[bytes] = []
        self.deleted: list[bytes] = []
        """The packed deletions that are in place."""

    def select(self, compared: Comparison, rows: Mapping[TreePath, Row], skip: Container[TreePath]) -> PackedEntries:
        """Take the packed edits and deletions among a commit's entries, and return all others.

        A file whose content another entry has is left to a job, which can supply that.
        """
        chosen = compared.select(compared.having((Relation.EDIT, Relation.DELETE)))
        if len(chosen.entries) < 2 or not self._is_possible():
            return compared.entries
        entries, needed = chosen.entries, set(compared.entries.chunks) - {b""}
        columns = entries.as_bytes(), entries.paths, entries.hosts(), entries.deleted, inspect_small(chosen.before)[2]
        for item, path, host, deleted, chunks in zip(*columns, strict=True):
            if path in skip or chunks in needed or not rows[path].signature:
                continue
            chunk = chunks if self._batch.beneath.home.hides_writes else b""
            if deleted:
                self._deletions.append(_Old(item, path, host, rows[path], None, chunk))
            elif (file := self._batch.files.get(path)) and file.item == item and not file.left:
                self._edits.append(_Old(item, path, host, rows[path], file, chunk))
        return compared.entries.without({one.path for one in self._edits + self._deletions})

    def _is_possible(self) -> bool:
        return (
            self._batch.beneath.plain
            and selinux.policy is None
            and current_test().exact
            and not self._swapper.is_diverting
        )

    def replace(self, step: Callable[[Job], object]) -> list[Job]:
        """Put the edits in place. Returns jobs for those that meet anything unusual. ``step`` does a single job."""
        is_kept = self._keeping is not None and not self._keeping.deletions_only
        return self._take(self._edits, self._keeping if is_kept else None, step)

    def remove(self, step: Callable[[Job], object]) -> list[Job]:
        """As `replace`, for the deletions."""
        paths = [one.path for one in self._deletions]
        names = names_by_directory(paths if len(paths) >= MIN_ENTRIES else ())
        with self._arrivals.expecting(names, paths, Naming.REMOVED):
            return self._take(self._deletions, self._keeping, step)

    def applied(self) -> Iterator[Entry]:
        """The entries that are in place without a job."""
        return map(unpack_sound, self._done)

    def _take(self, files: list[_Old], keeping: Keeping | None, step: Callable[[Job], object]) -> list[Job]:
        runs, left = dict[_Run, list[_Old]](), list[_Old]()
        for one in files:
            above = TreePath(one.path.rpartition(b"/")[0])
            try:
                record = b"" if keeping is None else keeping.record_of(above, one.row.signature)
            except Exception:  # its job meets the same error, and confines it (decision 52)
                left.append(one)
            else:
                runs.setdefault(_Run(above, record), []).append(one)
        for run, some in runs.items():
            waiting = iter(some)
            if keeping is not None and not keeping.has_record(run.record):
                self._outcomes.attempt(self._job(next(waiting)), step)  # it writes the record, to which the others link
            while part := list(islice(waiting, MAX_RUN)):
                left += self._take_run(run, part, keeping)
        return list(map(self._job, left))

    def _take_run(self, run: _Run, files: list[_Old], keeping: Keeping | None) -> list[_Old]:
        """Returns the files that are untouched."""
        if keeping is not None and not keeping.has_record(run.record):
            return files
        signed = [(one.path, one.host, one.row.signature) for one in files]
        try:
            directory = self._enter(run.directory)
            self._writes.watch_plain(self._batch.fd, [one.staged for one in files if one.staged])
            plan = None if keeping is None else keeping.plan(run.directory, run.record, signed)
            areas = (open_retired(self._batch.beneath.home), *NO_RECORDS) if plan is None else plan.areas
        except Exception:  # each job meets the same error, and confines it
            return files
        names, start = (
            self._retired_names(files) if plan is None else plan.names,
            len(run.directory) + bool(run.directory),
        )
        old: list[OldFile] = [
            (path[start:], row.signature, new.name if new else self._batch.fresh_name(), bool(new), *kept, chunk)
            for (_, path, _, row, new, chunk), kept in zip(files, names, strict=True)
        ]
        with opened(areas[0]) if plan is None else contextlib.nullcontext():
            results = take_files(directory, self._batch.fd, areas, old, ONE_SHOTS.fileno())
        if (stop := max(states := [state for state, _, _ in results])) >= MOVED:
            at = states.index(stop)  # first: a wrong file may have the path until then
            finish = partial(self._finish, old[at], directory, results[at], keeping)
            self._outcomes.attempt(self._job(files[at]), finish)
        ONE_SHOTS.collect()
        if keeping is not None and plan is not None:
            keeping.note_kept(plan, [blocks if state == TAKEN else None for state, blocks, _ in results])
        taken = [one for one, state in zip(files, states, strict=True) if state == TAKEN]
        self._done += [one.item for one in taken]
        self.deleted += [one.item for one in taken if one.staged is None]
        self._new_files.note(run.directory, {one.path[start:]: (one.item, one.staged) for one in taken if one.staged})
        return [one for one, state in zip(files, states, strict=True) if state == UNTOUCHED]

    def _retired_names(self, files: list[_Old]) -> list[tuple[bytes, bytes]]:
        """As `KeepPlan.names`, for files that are not kept."""
        device = self._batch.beneath.home.device
        return [
            (retired_name(device, signed_inode(sig) or 0, (signed_size(sig), signed_mtime(sig) or 0)), b"")
            for sig in (one.row.signature for one in files)
        ]

    def _job(self, old: _Old) -> Job:
        """Make the open job of a file."""
        job = self._outcomes.jobs[old.path] = Job(unpack_sound(old.item), old.row, old.row.entry())
        if old.staged is not None:
            job.staged, job.inode = old.staged.name, old.staged.inode
        return job

    def _finish(self, file: OldFile, directory: Checked, result: Result, keeping: Keeping | None, job: Job) -> None:
        """Go on with a file at which the loop has stopped. Raises OSError or Raced."""
        (child, _, spare), (state, fd, staged) = file[:3], result
        with opened(fd) if fd >= 0 else contextlib.nullcontext():
            keep = None if keeping is None else keeping.of(job.path, job.entry.host, job.row)
            is_intact = partial(holds, entry=job.entry, xattrs=self._batch.beneath.system(job.path).xattrs)
            ours = Exchanged(fd, 1, staged, is_intact) if fd >= 0 else None
            self._swapper.finish_taking(spare, self._batch.fd, child, directory, state == MOVED, ours, keep)
        self._outcomes.ended.append(job)
