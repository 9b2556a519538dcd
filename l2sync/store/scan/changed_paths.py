"""Reads the paths whose signature isn't the one in the index."""

from __future__ import annotations

import os
import sqlite3

from l2sync.modtree import Kind, Observation, TreePath, excess_of_size, unfit
from l2sync.modtree.opened_directory import opens
from l2sync.store.fs.chunker import May, Unsettled
from l2sync.store.fs.stat import lets_in_others, observation, signature, signed_inode
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.xattrs import access_list
from l2sync.store.index.index import Index, Row

from .conclusions import Conclusions
from .file_hasher import Deferred
from .file_reader import FileReader
from .hard_links import LinkedNames, Sighting
from .open_files import LOG
from .rewrite_limit import being_copied
from .scan_options import ScanOptions
from .scan_result import Deferral, Delay, met_logs

MOST_LISTS = 256 << 20
"""Bytes of chunk lists that one scan may collect: those of 1 TB of files.

Larger files after that wait for the next scan.
"""
_LARGE = 16 << 20
"""From this size on (bytes), a file waits when `MOST_LISTS` is exceeded."""
_PUBLIC = 0o555
"""Mode bits that let owner, group and others list and enter a directory."""


def _is_opened(before: Observation, seen: Observation) -> bool:
    """Whether a directory may now show its content to somebody who could not see it before."""
    public = before.kind is Kind.DIR and before.mode & _PUBLIC == _PUBLIC and access_list(before) is None
    return not public and lets_in_others(before, seen)


class ChangedPaths:
    """The changed paths of one scan.

    What was read of each is concluded at once. Names of one inode wait for the others, until `conclude_links`.
    """

    def __init__(self, beneath: Beneath, index: Index, options: ScanOptions, conclusions: Conclusions) -> None:
        self._options = options
        self._conclusions = conclusions
        self._reader = FileReader(beneath, index, options.hasher)
        if options.hasher is not None:
            options.hasher.opened = conclusions.opened
        self._links = LinkedNames(index, beneath)
        self.skipped: set[TreePath] = set()
        """Other names that are ignored or no files any more. They are left to the scans of their own changes."""

    def read(self, path: TreePath, kind: Kind, status: os.stat_result, directory: int, row: Row | None) -> None:
        """Read a path, unless it has to wait. Errors at the path are concluded, too. Raises sqlite3.Error.

        ``directory``: descriptor of its directory, if open. ``row``: the path's row in the index.
        """
        before = row.entry() if row is not None and row.alive else None
        if kind is Kind.FILE and (reason := excess_of_size(status.st_size)) is not None:
            self._conclusions.leave_out(path, reason)
            return
        told = self._told(path, kind, status, row)
        is_overdue = before is not None and self._conclusions.is_overdue(path)
        if kind is Kind.FILE and told is None and not is_overdue and (open_files := self._options.open_files):
            wait = open_files.wait(path, status, directory, row, self._options.deferred.get(path), self._options.logs)
            if wait is LOG:
                met_logs(self._conclusions.found).add(path)
            elif wait is not None:
                self._conclusions.defer(path, wait, replaces=before is not None)
                return
        is_full = self._conclusions.list_bytes > MOST_LISTS
        if kind is Kind.FILE and is_full and status.st_size > _LARGE and not is_overdue:
            self._conclusions.defer(path, Deferral(Delay.PACED))
            return
        try:
            if told is not None:
                sig, seen = told
            else:
                may = May.CHANGE if is_overdue or path in self._options.restless else May.GROW
                if may is May.GROW and being_copied(before, status, self._options.settle_ns):
                    raise Deferred(Delay.PACED)
                seen, sig = self._reader.read(path, kind, status, directory, before, may)
                if before is not None and kind is Kind.DIR and _is_opened(before, seen):
                    self._conclusions.opened.add(path)
        except Unsettled as error:
            self._conclusions.defer(path, Deferral(error.delay if isinstance(error, Deferred) else Delay.CHANGING))
            return
        except OSError as error:
            self._conclusions.note_error(path, error)
            self._note_closing(observation(path, status), before)
            return
        except sqlite3.Error:
            raise
        except Exception as error:
            # An error at one path must not end the scan of the others (decision 52).
            self._conclusions.leave_out(path, f"an error in l2sync: {str(error) or type(error).__name__}")
            self._note_closing(observation(path, status), before)
            return
        if (reason := unfit(seen)) is not None:
            self._conclusions.leave_out(path, reason)
            self._note_closing(seen, before)
            return
        if self._options.hasher is not None and path in self._options.hasher.outdated:
            self._conclusions.found.unsettled.add(path)
        self._conclusions.list_bytes += len(seen.chunks)
        sighting = Sighting(seen, sig, row if before is not None else None, before)
        if kind is not Kind.DIR and (status.st_nlink > 1 or (before is not None and before.link_group)):
            self._links.meet(path, sighting)
        else:
            self._conclusions.conclude(sighting)

    def _note_closing(self, seen: Observation, before: Observation | None) -> None:
        """Note if what can't be reported is a directory that other hosts have with more rights."""
        if seen.path in self._conclusions.found.unreadable and opens(seen, before):
            self._conclusions.closed_unreadable.add(seen.path)

    def _told(
        self, path: TreePath, kind: Kind, status: os.stat_result, row: Row | None
    ) -> tuple[bytes, Observation] | None:
        """What an earlier scan has read of a path, if it is unchanged and so needn't be read again.

        The index lacks it because the tree only receives, or because the result is held for earlier changes.
        """
        told = self._options.told.get(path)
        if told is None and kind is Kind.FILE and (row is None or not row.alive or row.signature):
            told = self._options.ahead.get(path)
        return told if told is not None and told[0] == signature(status) and status.st_nlink == 1 else None

    def linked_names(self, replaced: set[TreePath], visited: set[TreePath]) -> dict[TreePath, Row]:
        """Unvisited names of the inodes that changed, deleted or ``replaced`` paths have or had, with their rows."""
        names = self._links.linked_names(self._conclusions.gone | replaced)
        return {path: row for path, row in names.items() if path not in visited and path not in self.skipped}

    def conclude_links(self) -> None:
        """Conclude what was read of names of one inode, when all of them are known."""
        for sighting in list(self._links.settle(self._conclusions.gone | self._conclusions.concluded | self.skipped)):
            self._conclusions.found.unmatched_links.add(signed_inode(sighting.signature))
            self._conclusions.conclude(sighting)
