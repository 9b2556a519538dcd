"""The files that commits have found open for writing (decision 125). The entries that wait for them are the node's."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from l2sync.modtree import TreePath, name
from l2sync.store.fs.file_handle import FileHandle
from l2sync.store.fs.in_use import has_writer
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index

from .outcomes import Blocked

_WAL = b"-wal"
_LATER_NS = 1_000_000


class _OpenFile(NamedTuple):
    blocked: Blocked
    database: dict[TreePath, os.stat_result]
    """If the path is a SQLite database with local commits in its write-ahead log, or that log: both files."""


class OpenFiles:
    """The open files of one tree, by the path that each blocks. Once closed, a file is prepared for the next commit."""

    def __init__(self, index: Index) -> None:
        self._index = index
        self.paths: dict[TreePath, _OpenFile] = {}

    def note(self, beneath: Beneath, blocked: Mapping[TreePath, Blocked]) -> None:
        """These paths are blocked from now on."""
        with Directories(beneath) as directories:
            for path, file in blocked.items():
                self.paths[path] = _OpenFile(file, _database(path, directories))

    def forget(self, paths: Iterable[TreePath]) -> None:
        """These paths have been committed."""
        for path in paths if self.paths else ():
            self.paths.pop(path, None)

    def release(self, beneath: Beneath, paths: Iterable[TreePath]) -> None:
        """Unblock those of the paths whose file has been closed."""
        if not self.paths:
            return
        closed = []
        with Directories(beneath) as directories:
            for path in self.paths.keys() & paths:
                open_file = self.paths[path]
                if not _is_open(open_file.blocked.file, directories):
                    _keep_database(self.paths.pop(path), directories)
                    closed.append(open_file.blocked.file)
                elif not open_file.database:  # the first commit may come at any time
                    self.paths[path] = _OpenFile(open_file.blocked, _database(path, directories))
        if closed:
            # A write through a mapping need not change the signature. Without one, the content is compared.
            self._index.set_signatures([(path, b"") for path in closed])


def _is_open(path: TreePath, directories: Directories) -> bool:
    try:
        return has_writer(name(path), directories.holder(path))
    except OSError:
        return False


def _database(path: TreePath, directories: Directories) -> dict[TreePath, os.stat_result]:
    main = TreePath(path.removesuffix(_WAL))
    found = {}
    for file in (TreePath(main + _WAL), main):
        status = directories.seen(file)
        if status is None or not status.st_size or not _is_open(file, directories):
            return {}
        found[file] = status
    return found


def _keep_database(file: _OpenFile, directories: Directories) -> None:
    """Make a database and its log newer than the waiting version, so that they win the conflict together.

    The other host may have checkpointed an outdated copy of the log. Its database, or its deletion of the log, would
    then undo local commits, although the file's own version says that nothing was written here since.
    """
    newer = max(time.time_ns(), file.blocked.mtime_ns + _LATER_NS)
    for path, seen in file.database.items():
        with contextlib.suppress(OSError, OverflowError), FileHandle(name(path), directories.holder(path)) as held:
            if (held.status.st_ino, held.status.st_uid) == (seen.st_ino, seen.st_uid):
                held.touch(max(newer, held.status.st_mtime_ns + _LATER_NS))
