"""Finds running databases in a tree, so that the status can warn of them."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from itertools import islice

from l2sync.base.display_path import display_path
from l2sync.modtree import TreePath, name, parent

from .fs.in_use import has_writer
from .fs.open_directories import Directories
from .fs.tree_root import Beneath
from .ignore.matcher import IgnoreMatcher
from .index.index import Index

_SQLITE = (b"-wal", b"-shm", b"-journal")
"""Suffixes of the files beside a SQLite database."""
_POSTMASTER = b"postmaster.pid"
"""It exists while the server runs, but isn't kept open."""
_ENGINES = {
    _POSTMASTER: "PostgreSQL",
    b"ibdata1": "InnoDB",
    b"aria_log_control": "MariaDB",
    b"WiredTiger.lock": "MongoDB",
    b"lock.mdb": "LMDB",
    b"LOCK": "LevelDB or RocksDB",
    b"write.lock": "Lucene",
}
"""By the name of a file that the engine has open for writing in its data directory."""
_ENDINGS = (*_SQLITE, *_ENGINES)
MAX_CANDIDATES = 256
"""Limit of the files that are tested. The one that was scanned longest ago is dropped first."""
_MAX_NAMED = 3


class LiveDatabases:
    """The running databases of one tree. Only files with a telling name are tested, so other entries cost no call."""

    def __init__(self, index: Index, ignore: IgnoreMatcher) -> None:
        self._index = index
        self._ignore = ignore
        self._candidates: dict[TreePath, None] = {}
        self._loaded = False
        self.warnings: tuple[str, ...] = ()
        """As `check` has found them last. Any thread."""

    def note(self, paths: Iterable[TreePath]) -> bool:
        """Take note of scanned paths. Returns whether `check` has new files to test."""
        new = False
        for path in [path for path in paths if path.endswith(_ENDINGS)]:
            if path.endswith(_SQLITE) or name(path) in _ENGINES:
                new |= path not in self._candidates
                self._candidates.pop(path, None)
                self._candidates[path] = None
        for path in list(islice(self._candidates, max(0, len(self._candidates) - MAX_CANDIDATES))):
            del self._candidates[path]
        return new

    def check(self, beneath: Beneath) -> None:
        """Test the candidates, and set ``warnings``."""
        if not self._loaded:
            self.note(self._index.ending_in(_ENDINGS))
            self._loaded = True
        live = set[str]()
        with Directories(beneath) as directories:
            for path in list(self._candidates):
                with contextlib.suppress(OSError):
                    if directories.stat(path) is None:
                        del self._candidates[path]
                    elif self._is_live(path, directories):
                        live.add(_describe(path))
        self.warnings = (_warning(sorted(live)),) if live else ()

    def _is_live(self, path: TreePath, directories: Directories) -> bool:
        if self._ignore(path, False) or self._ignore.any_above(path):
            return False
        return name(path) == _POSTMASTER or has_writer(name(path), directories.holder(path))


def _describe(path: TreePath) -> str:
    if (engine := _ENGINES.get(name(path))) is not None:
        return f"{display_path(parent(path)) or '.'} ({engine})"
    return f"{display_path(path.rpartition(b'-')[0])} (SQLite)"


def _warning(live: list[str]) -> str:
    more = f" and {len(live) - _MAX_NAMED:,} more" if len(live) > _MAX_NAMED else ""
    advice = "copies on other hosts may be inconsistent, so don't open them; ignore these files, and sync a dump"
    return f"live database: {', '.join(live[:_MAX_NAMED])}{more}: {advice}"
