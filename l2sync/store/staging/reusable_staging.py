"""Staged files of unfinished batches. Their chunks need not be sent again."""

from __future__ import annotations

import contextlib
import os
import shutil
import time
from collections.abc import Collection, Iterable

from l2sync.modtree import Entry, Kind, TreePath
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index, Place, Row
from l2sync.store.private_area import STAGING_AREA

from .staging import StagedBatch, staged_name

_MOST_BATCHES = 8
_OLDEST_NS = 24 * 3600 * 1_000_000_000


class ReusableStaging:
    """The kept staging directories, by the labels of their batches, oldest first."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self._batches: dict[str, dict[TreePath, Entry]] = {}

    @property
    def empty(self) -> bool:
        """Whether no staged files are kept."""
        return not self._batches

    def recover(self, beneath: Beneath, left: Collection[str] = ()) -> None:
        """At the start: keep the staged files that can be reused, and remove all others. Never raises OSError.

        ``left``: the labels of batches to leave alone, because they may hold a user's files.
        """
        known = self._index.journal.kept()
        oldest = time.time_ns() - _OLDEST_NS
        with contextlib.suppress(OSError), opened(beneath.open(STAGING_AREA, DIRECTORY)) as area:
            found = [(os.stat(one, dir_fd=area).st_mtime_ns, one) for one in os.listdir(area)]
            for changed, one in sorted(found):
                if one in left:
                    continue
                if one in known and changed > oldest:
                    self._take(beneath, one, known[one])
                if one not in self._batches:
                    _remove(area, one)
        for label in known.keys() - self._batches.keys() - set(left):
            self._index.journal.drop(label)
        self._thin(beneath)

    def keep(self, batch: StagedBatch) -> None:
        """Take over the files of a batch that was closed with ``keep``."""
        if batch.has_strays:
            return
        self._index.journal.keep(batch.label)
        self._take(batch.beneath, batch.label, [file.entry for file in batch.files.values()])
        if batch.label not in self._batches:
            self._drop(batch.beneath, batch.label)
        self._thin(batch.beneath)

    def find(self, hashes: Collection[bytes]) -> dict[bytes, list[Place]]:
        """Find the staged files that may hold these chunks. Check each hash: it isn't known how much was written."""
        found: dict[bytes, list[Place]] = {}
        for label, entries in self._batches.items():
            for path, entry in entries.items():
                file = STAGING_AREA + b"/" + label.encode() + b"/" + staged_name(path)
                offset = 0
                for digest, length in entry.chunk_list():
                    if digest in hashes:
                        found.setdefault(digest, []).append(Place(TreePath(file), offset))
                    offset += length
        return found

    def committed(self, beneath: Beneath, entries: Iterable[Entry]) -> None:
        """Remove the staged files of these entries' paths, unless they are of a later write."""
        for entry in entries if self._batches else ():
            kept = (batch[entry.path] for batch in self._batches.values() if entry.path in batch)
            if not any(one.dot != entry.dot and one.version.counter(entry.dot[0]) >= entry.dot[1] for one in kept):
                self.forget(beneath, [entry.path])

    def forget(self, beneath: Beneath, paths: Iterable[TreePath]) -> None:
        """Remove the staged files of these paths."""
        for path in paths if self._batches else ():
            for label in [label for label, entries in self._batches.items() if path in entries]:
                del self._batches[label][path]
                with (
                    contextlib.suppress(OSError),
                    opened(beneath.open(STAGING_AREA + b"/" + label.encode(), DIRECTORY)) as directory,
                ):
                    os.unlink(staged_name(path), dir_fd=directory)
                if not self._batches[label]:
                    self._drop(beneath, label)

    def surplus(self, beneath: Beneath, disk_size: int) -> int:
        """The bytes that the kept files take."""
        total = 0
        for label in self._batches:
            with (
                contextlib.suppress(OSError),
                opened(beneath.open(STAGING_AREA + b"/" + label.encode(), DIRECTORY)) as directory,
                os.scandir(directory) as files,
            ):
                total += sum(file.stat(follow_symlinks=False).st_blocks * 512 for file in files)
        return total

    def give_up(self, beneath: Beneath, disk_size: int, wanted: int) -> None:
        """As `clear`, whatever is wanted: the files can be fetched again."""
        self.clear(beneath)

    def clear(self, beneath: Beneath) -> None:
        """Remove all kept files, to free their space."""
        for label in list(self._batches):
            self._drop(beneath, label)

    def _take(self, beneath: Beneath, label: str, entries: Iterable[Entry]) -> None:
        """Keep the files of a batch's directory that are still needed.

        All others go, since they may share an inode with a user's file.
        """
        rows = self._index.rows(entry.path for entry in entries)
        wanted = {
            staged_name(entry.path): entry
            for entry in entries
            if entry.kind is Kind.FILE and entry.chunks and not _known(rows.get(entry.path), entry)
        }
        kept: dict[TreePath, Entry] = {}
        with (
            contextlib.suppress(OSError),
            opened(beneath.open(STAGING_AREA + b"/" + label.encode(), DIRECTORY)) as directory,
        ):
            for child in map(os.fsencode, os.listdir(directory)):
                if child in wanted:
                    kept[wanted[child].path] = wanted[child]
                else:
                    _remove(directory, os.fsdecode(child))
        if kept:
            self._batches[label] = kept

    def _thin(self, beneath: Beneath) -> None:
        while len(self._batches) > _MOST_BATCHES:
            self._drop(beneath, next(iter(self._batches)))

    def _drop(self, beneath: Beneath, label: str) -> None:
        self._batches.pop(label, None)
        self._index.journal.drop(label)
        with contextlib.suppress(OSError), opened(beneath.open(STAGING_AREA, DIRECTORY)) as area:
            _remove(area, label)


def _known(row: Row | None, entry: Entry) -> bool:
    return row is not None and row.entry().version.covers(entry.version)


def _remove(area: int, child: str) -> None:
    try:
        os.unlink(child, dir_fd=area)
    except IsADirectoryError:
        shutil.rmtree(child, ignore_errors=True, dir_fd=area)
    except FileNotFoundError:
        pass
