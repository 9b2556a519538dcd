"""The directories that a commit writes in.

They keep their times, and are durable before the index records the commit.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Container, Mapping

from l2sync.modtree import Entry, TreePath, ancestors, has_copy_name, parent
from l2sync.store.fs.file_handle import set_time
from l2sync.store.fs.fsync import sync_directories
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import Swapped
from l2sync.store.fs.stat import owner_of, signature, signed_mtime, without_ctime
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.xattrs import access_list
from l2sync.store.index.index import Row
from l2sync.store.staging.checked_directories import Checked, CheckedDirectories

_FEW = 4
"""Up to this number, directories are synced one by one. Above it, syncing the whole file system is faster."""

FOR_ALL = 0o005
"""Mode bits that let everybody list and enter a directory: nothing in it is hidden."""


class TouchedDirectories:
    """Remembers each directory that a commit writes in, with the time to give it back afterwards (None: leave the
    time).
    """

    def __init__(
        self,
        beneath: Beneath,
        directories: Directories,
        rows: Mapping[TreePath, Row],
        judged: Container[TreePath],
        wanted: Mapping[TreePath, Entry],
        note: Callable[[OSError], object],
    ) -> None:
        self._beneath = beneath
        self._directories = directories
        self._rows = rows
        self._judged = judged
        """Directories that the commit itself makes or changes. Their owners need no check."""
        self._wanted = wanted
        """All directories that the commit was to make or change, also those that failed."""
        self._note = note
        self._times: dict[TreePath, int | None] = {}
        self._checked = CheckedDirectories(directories, rows.get, judged.__contains__)
        self._closed: set[TreePath] = set()
        self.needs_full_sync = False
        """Whether the whole file system must be synced: attributes of files have changed, or a file that a user made is
        taken over (decision 32).
        """

    def enter(self, path: TreePath) -> Checked:
        """Open a directory to write in it, and remember its time. Raises OSError.

        Raises Swapped if this directory, or one above it, is not as the index has it, or could not be narrowed.
        """
        directory = self._checked.enter(path)
        if path not in self._times:
            self.check_closed(path)
            row, status = self._rows.get(path), os.fstat(directory)
            now = without_ctime(signature(status))  # a changed ctime alone only means that files came or went
            known = row is not None and row.alive and without_ctime(row.signature) == now
            self._times[path] = signed_mtime(row.signature) if row is not None and known else None
        return directory

    def enter_for(self, path: TreePath) -> Checked:
        """As `enter`, for the directory in which the name of the file ``path`` is on disk, or is to be."""
        directory = self.enter(parent(path))
        if not has_copy_name(path):
            return directory
        holder = self._checked.enter_for(path)
        if holder != directory:
            self.needs_full_sync = True  # `sync` knows only the directories of the tree
        return holder

    def check_closed(self, path: TreePath) -> None:
        """Raise Swapped if the commit has failed to narrow this directory, or one above it."""
        checked = []
        for above in (path, *ancestors(path)) if self._wanted else ():
            if above in self._closed:
                break
            if above in self._wanted and above not in self._judged:
                status = os.fstat(self._directories.get(above))
                if not _as_wanted(self._wanted[above], self._rows.get(above), status):
                    raise Swapped(os.fsdecode(above))
            checked.append(above)
        self._closed.update(checked)

    def note(self, path: TreePath) -> None:
        """Remember a directory whose attributes the commit has set. Its time stays."""
        self._times.setdefault(path, None)

    def restore(self, finished: Container[TreePath]) -> None:
        """Give the directories their old times back, except those that the batch itself changes (``finished``)."""
        for path, mtime in self._times.items():
            if mtime is None or path in finished:
                continue
            try:
                set_time(self._directories.get(path), mtime)
            except OSError as error:
                self._note(error)

    def sync_each(self) -> bool:
        """Make all changes durable if they are few. Returns False if the whole file system has to be synced instead.

        Else, after a power failure, the old files would look like a user's change. Raises OSError.
        """
        if not self.needs_full_sync and len(self._times) <= _FEW:
            return sync_directories(self._times, self._directories)
        if self._beneath.has_fuse:  # `sync_tree` would miss those that don't have their names yet
            sync_directories(self._times, self._directories)
        return False


def _as_wanted(wanted: Entry, row: Row | None, status: os.stat_result) -> bool:
    """Whether a directory that could not get its new attributes is as closed as the new ones ask."""
    if wanted.mode & FOR_ALL == FOR_ALL:
        return True
    same = row is not None and access_list(row.entry()) == access_list(wanted)
    return same and (wanted.mode, wanted.uid, wanted.gid) == owner_of(status)
