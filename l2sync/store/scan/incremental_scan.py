"""Scans new directories in portions, so that a tree of any size need not be held in memory, or waited for, at once.

A moved file must be reported together with its old path, else it would be sent as a new one. So portions are only made
if nothing is missing (decision 43).
"""

from __future__ import annotations

import os
from collections.abc import Container, Generator, Iterable, Iterator, Sequence, Set

from l2sync.modtree import ROOT, TreePath, ancestors
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import Owned, owned
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.index import Index

from .link_spool import links_last
from .moved_directories import FoundMove
from .scan_options import ScanOptions
from .scan_result import ScanResult, packed_files
from .scanned_content import MAX_BYTES
from .scanner import Scanner

PORTION = 2000
"""Number of observations after which a portion ends. It may have up to 1,000 more, or fewer with much content."""
_Portions = Generator[ScanResult, None, ScanResult]


class IncrementalScan:
    """A scan that returns its result in portions. Each portion must be in the index before the next is asked for."""

    def __init__(
        self,
        beneath: Beneath,
        index: Index,
        ignore: IgnoreMatcher,
        options: ScanOptions,
        paths: Iterable[TreePath] | None,
        known_inside: Container[TreePath] = (),
        moves: Sequence[FoundMove] = (),
    ) -> None:
        """``paths``: new directories among them are scanned in portions; None: a tree of which the index knows nothing.

        ``known_inside``: directories whose attributes are compared, but not their content. ``moves``: moved
        directories, of which ``paths`` has nothing.
        """
        self._index, self._ignore, self._options = index, ignore, options
        self._beneath = beneath
        self._paths = None if paths is None else frozenset(paths)
        self._known_inside, self._moves = known_inside, moves
        self._portions: _Portions | None = None
        self._some: _Some | None = None

    @property
    def has_unusual_move(self) -> bool:
        """Whether the result of the first portion is void, and the paths have to be scanned without ``moves``."""
        return self._some is not None and self._some.has_unusual_move

    def portion(self, beneath: Beneath) -> tuple[ScanResult, bool]:
        """The next portion, and whether there is more. If the root was opened anew, the scan starts again."""
        if self._portions is None or beneath is not self._beneath:
            self._beneath = beneath
            self._portions = links_last(self._begin(beneath), beneath, PORTION)
        try:
            return next(self._portions), True
        except StopIteration as end:
            return end.value, False

    def _begin(self, beneath: Beneath) -> _Portions:
        if self._paths is None:
            return _First(beneath, self._index, self._ignore, self._options).run()
        self._some = _Some(beneath, self._index, self._ignore, self._options, self._known_inside)
        self._known_inside = ()
        return self._some.run(self._paths, self._moves)


class _Portioned(Scanner):
    _in_portions = False
    """Whether the walk that is under way may return portions."""

    _unknown: bytes | None = None
    """A prefix that no path in the index has, as of this portion."""

    def _portion_is_full(self) -> bool:
        found = self._conclusions.found
        is_many = len(found.observations) + len(packed_files(found)) >= PORTION
        return self._in_portions and (is_many or self._conclusions.kept_bytes >= MAX_BYTES // 4)

    def _walk_in_portions(self, top: TreePath, seen: Owned) -> Iterator[ScanResult]:
        for _ in self._walking(top, seen):
            if self._options.interlude is not None:
                self._options.interlude()
            if self._portion_is_full():
                self._ahead, self._unknown = set(), None  # the index changes between portions
                yield self._conclusions.take_portion()

    def _nothing_known_in(self, directory: TreePath) -> bool:
        if self._unknown is None or not directory.startswith(self._unknown):
            self._unknown = None if self._index.any_below(directory) else directory and directory + b"/"
        return self._unknown is not None


class _First(_Portioned):
    def run(self) -> _Portions:
        self._whole_tree_lookup = self._signatures  # the index is empty, so nothing can be missing
        self._known = self._signatures([ROOT])
        root = os.fstat(self._beneath.fd)
        self.compare(ROOT, root)
        self._in_portions = True
        yield from self._walk_in_portions(ROOT, owned(root))
        self._done()
        return self._conclusions.take_portion()


class _Some(_Portioned):
    _later: dict[TreePath, Owned]
    """New directories. They are scanned after everything else."""
    has_unusual_move = False

    def run(self, paths: Set[TreePath], moves: Sequence[FoundMove]) -> _Portions:
        self._later = {}
        self._skip_moves(moves)
        with Directories(self._beneath, fixed=True) as directories:
            paths = self._scan_paths(paths, directories)
            self.has_unusual_move = not self._report_moves(moves, directories)
        self._in_portions = not (self._conclusions.gone or self._kind_changed or moves)
        for top, seen in self._later.items():
            yield from self._walk_in_portions(top, seen)
        self._in_portions = False
        # A walk finds nothing missing, and the index may have living rows below a deleted directory, as in a hold.
        missed = self._signatures(path for path in paths if path not in self._visited and self._covered(path))
        self._later = {}
        with Directories(self._beneath, fixed=True) as directories:
            self._scan_paths(missed, directories)
            self._scan_linked_names(directories)
        self._done()
        return self._conclusions.take_portion()

    def _covered(self, path: TreePath) -> bool:
        return any(above in self._later for above in ancestors(path)) if self._later else False

    def _look_into(self, path: TreePath, was_there: bool, seen: Owned) -> None:
        if was_there:
            super()._look_into(path, was_there, seen)
        else:
            self._later[path] = seen

    def _enters(self, child: TreePath, known: Container[TreePath], seen: Owned) -> bool:
        if child not in known:
            self._later[child] = seen
        return child in known and child in self._kind_changed
