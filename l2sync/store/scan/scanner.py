"""Compares the tree with the index. Where stat shows a difference, the content is read."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Container, Iterable, Iterator, Set
from contextlib import suppress
from itertools import compress, islice
from typing import NamedTuple

from l2sync.modtree import (
    ROOT,
    Kind,
    TreePath,
    ancestors,
    directories_above,
    has_copy_name,
    parent,
)
from l2sync.native import lstat_signatures, read_signatures
from l2sync.native.batch_loops import are_missing, by_directory
from l2sync.native.entries_twin import MAX_SMALL_FILE
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import Swapped
from l2sync.store.fs.stat import SPECIAL, Owned, kind_of, owned, signature, signed_inode, signed_size
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.index.index import Index, Row

from .changed_paths import ChangedPaths
from .conclusions import Conclusions
from .listing import Listing, Names
from .missing_set import MissingSet
from .moved_directories import FoundMove
from .scan_options import ScanOptions
from .scan_result import ScanResult
from .small_file_reader import SmallFileReader

AT_ONCE = 1000
"""Number of a directory's children that are compared with the index at a time."""
_MANY = 16
"""From this number of children on, the rows of the new ones are read together."""
_MOST_ROWS = 1000
"""The most rows of the index that are read ahead."""
MOST_SEARCHED = 100_000
"""If a scan of some paths visits more than this, a scan of the whole tree takes less memory."""


class _Unlisted(NamedTuple):
    """A directory that a walk has yet to list. ``names``: those that are left, if its listing has begun."""

    path: TreePath
    seen: Owned
    names: Names | None = None


class Scanner:
    """One scan of one tree: `whole` or `some` runs it, once.

    It chooses the paths to be compared with the index, and finds those that are missing.
    """

    def __init__(
        self,
        beneath: Beneath,
        index: Index,
        ignore: IgnoreMatcher,
        options: ScanOptions,
        attributes_only: Container[TreePath] = (),
    ) -> None:
        """``attributes_only``: directories that are not listed if the index knows them, unless they were opened."""
        self._attributes_only = attributes_only
        self._beneath = beneath
        self._index = index
        self._ignore = ignore
        self._options = options
        self._conclusions = Conclusions(beneath, index, ignore, options)
        self._listing = Listing(beneath, ignore, self._conclusions)
        self._changes = ChangedPaths(beneath, index, options, self._conclusions)
        self._small_files = SmallFileReader(beneath, options, self._conclusions)
        self._known: dict[TreePath, bytes] = {}
        """Signatures in the index of the paths that are being compared."""
        self._whole_tree_lookup: Callable[[list[TreePath]], dict[TreePath, bytes]] | None = None
        """Reads signatures, in a scan of the whole tree. The sets below would take too much memory there."""
        self._visited: set[TreePath] = set()
        self._emptied: set[TreePath] = set()
        """Paths below which everything that the index knows was found to be gone."""
        self._listed: set[TreePath] = set()
        self._directories: dict[TreePath, Owned] = {}
        """Directories that were visited, with their owner and mode."""
        self._reached: set[TreePath] = set()
        """Directories that were opened and scanned from the root down, each in the one above."""
        self._rows: dict[TreePath, Row] | None = None
        """The index's rows of the paths in `_ahead`, once one of them is needed."""
        self._ahead: set[TreePath] = set()
        """Paths whose rows are read together. Each row is used once, because the index may change meanwhile."""
        self._kind_changed: set[TreePath] = set()
        """Paths whose kind has changed."""
        self._index_empty_here = False
        """Whether the index has nothing below the directory that is being listed."""
        self._searched: set[TreePath] = set()
        """Opened directories, and directories in them, whose content was scanned completely."""
        self._moved: set[TreePath] = set()
        """The new paths of the directories that are reported as moved."""

    def whole(self) -> ScanResult:
        """Scan the whole tree."""
        roll = MissingSet(self._index)
        self._whole_tree_lookup = roll.known
        self._known = roll.known([ROOT])
        root = os.fstat(self._beneath.fd)
        self.compare(ROOT, root)
        self._walk(ROOT, owned(root))
        for path in list(roll.missing()):
            if self._conclusions.cannot_tell(path) or self._is_ignored(path) or self._beneath.out_of_sight(path):
                self._conclusions.note_blind(path)
            else:
                self._missing(path)
        return self._done()

    def some(self, paths: Iterable[TreePath]) -> ScanResult:
        """Scan these paths, the attributes of the directories above them, and what is new or missing below them."""
        with Directories(self._beneath, fixed=True) as directories:
            self._scan_paths(paths, directories)
            self._scan_linked_names(directories)
        return self._done()

    def _scan_paths(self, paths: Iterable[TreePath], directories: Directories) -> set[TreePath]:
        """Returns the paths that were to be scanned."""
        self._conclusions.found.too_little |= self._beneath.has_unscanned_copy
        wanted = set(paths)
        known = self._signatures(wanted)
        orphans = self._orphans(wanted - known.keys())
        wanted = self._listing.without_left_out(wanted.union(orphans))
        listed = {path for path in wanted if path not in self._attributes_only}
        tops = {path for path in wanted if not path or path.rpartition(b"/")[0] not in listed}
        known |= self._signatures(directories_above(tops).union(orphans))
        self._known = {path: known[path] for path in known.keys() & (tops | directories_above(tops))}
        ordered = sorted(wanted)
        siblings: dict[TreePath, list[bytes]] = {}
        named = tops.difference([path for path, sig in self._known.items() if not signed_inode(sig)])
        for directory, names in by_directory(filter(named.__contains__, ordered)):
            siblings.setdefault(TreePath(directory), []).extend(filter(None, names))
        unchecked, absent = dict(siblings), set[TreePath]()
        for at, path in enumerate(ordered):
            if at % _MOST_ROWS == 0:
                self._ahead, self._rows = tops.intersection(ordered[at : at + _MOST_ROWS]), None
            if path in absent or (path in self._visited and path not in self._directories) or self._covered(path):
                continue
            if path not in self._visited and (above := parent(path)) in self._directories:
                self._compare_siblings(above, siblings, directories)
            if path not in self._visited:
                if path not in tops:  # its directory was listed without it: it is gone, or the directory is
                    self._know(path)
                self._scan_named(path, directories)
                if above in self._reached:
                    self._compare_siblings(above, siblings, directories)
                if path in self._emptied and above in self._directories and len(unchecked.get(above, ())) >= _MANY:
                    with suppress(OSError):
                        absent |= self._vanished_files(above, directories.get(above), unchecked.pop(above))
            elif self._is_unlisted(path):
                self._look_into(path, path in self._known, self._directories[path])
        self._search_opened()
        return wanted

    def _compare_siblings(self, path: TreePath, named: dict[TreePath, list[bytes]], directories: Directories) -> None:
        """Compare the named files of a scanned directory together, once."""
        if len(names := named.pop(path, [])) > 1:
            with suppress(OSError):  # each of them meets the same error, and reports it
                self._reach(path, directories)
                self._compare_files(path, directories.get(path), [(name, False) for name in names], read_signatures)

    def _skip_moves(self, moves: Iterable[FoundMove]) -> None:
        """Leave out the old and new paths of moved directories. Call it before the scan, and `_report_moves` after."""
        for move in moves:
            self._moved.add(move.seen.path)
            self._visited.update((move.seen.path, move.seen.source))

    def _report_moves(self, moves: Iterable[FoundMove], directories: Directories) -> bool:
        """Report moved directories. False if anything above one is unusual: repeat the scan without moves then."""
        for seen, signatures in moves:
            self._conclusions.conclude_new({seen.path: (signatures[0], seen)})
            try:
                self._reach(parent(seen.path), directories)
            except OSError:
                return False
            if self._conclusions.opened or not self._conclusions.gone.isdisjoint(
                (seen.source, *ancestors(seen.source))
            ):
                return False
        return True

    def _orphans(self, paths: set[TreePath]) -> list[TreePath]:
        """The living paths below these, which have no row, as after a commit whose new directory a user has changed.

        Such a directory is walked, and a walk finds nothing missing.
        """
        return [below for path in self._index.with_alive_below(paths - {ROOT}) for below in self._index.alive(path)]

    def _signatures(self, paths: Iterable[TreePath]) -> dict[TreePath, bytes]:
        return {path: sig for path, _, sig in self._index.signatures(paths)}

    def _covered(self, path: TreePath) -> bool:
        """Whether the path will be scanned together with a directory above it."""
        return False

    def _scan_linked_names(self, directories: Directories) -> None:
        """Scan the other hard links of what was scanned, or is gone, since a change of one changes all."""
        while mates := self._changes.linked_names(self._kind_changed, self._visited):
            for path, row in sorted(mates.items()):
                is_directory = (status := directories.seen(path)) is not None and stat.S_ISDIR(status.st_mode)
                if is_directory or directories.is_gone(path) or self._listing.leaves_out(path):
                    self._changes.skipped.add(path)
                    continue
                self._known[path] = row.signature
                self._visited.add(path)
                self._scan_named(path, directories)
            self._search_opened()

    def _search_opened(self) -> None:
        """Scan all that is in opened directories, to report what was deleted there together with them.

        Else other hosts would keep a deleted file until the next scan, and show it to the people who are let in now.
        """
        waiting = sorted(self._conclusions.opened - self._searched, reverse=True)
        while waiting:
            path = waiting.pop()
            if path in self._searched or (seen := self._directories.get(path)) is None:
                continue
            if len(self._visited) > MOST_SEARCHED:
                self._conclusions.found.too_little = True
                self._conclusions.conceal(path)  # opened directories wait for the scan of the whole tree
                return
            self._searched.add(path)
            if path not in self._listed:
                self._compare(path, seen)
            waiting += self._index.children(path).keys() & self._directories.keys()

    # --- single paths -----------------------------------------------------------------------------

    def _scan_named(self, path: TreePath, directories: Directories) -> None:
        try:
            if (status := directories.stat(path)) is None:
                self._vanished(path, directories)
                return
            if self._listing.is_private(status):
                self._conclusions.skip(path)
                return
            if path != ROOT:
                self._reach(parent(path), directories)
            directory = self._beneath.fd if path == ROOT else directories.get(parent(path))
        except OSError as error:
            self._conclusions.note_error(path, error)
            return
        if path != ROOT and self._ignore(path, kind_of(status) is Kind.DIR):
            if path in self._known and not self._ignores_missing(path):  # it has replaced a kind that is synced
                self._missing(path)
                self._gone_below(path)
            return
        was_there = path in self._known
        was_directory = was_there and not signed_inode(self._known[path])
        self.compare(path, status, directory)
        if kind_of(status) is Kind.DIR:
            if not self._cannot_report(path):
                self._look_into(path, was_there, owned(status))
        elif was_directory:
            self._gone_below(path)

    def _reach(self, path: TreePath, directories: Directories) -> None:
        """Scan a directory and all above it, each as it was opened in the one above. Raises OSError, Swapped."""
        if path in self._reached:
            return
        for above in sorted((path, *ancestors(path)), key=len):
            if above in self._reached:
                continue
            status = os.fstat(directories.get(above))
            if above not in self._visited:
                self.compare(above, status)
            if self._directories.get(above) != owned(status) or above in self._conclusions.found.unsettled:
                raise Swapped(os.fsdecode(above))
            if above in self._conclusions.closed_unreadable:
                raise OSError(errno.EIO, "a directory above it has new permissions, and can't be read")
            self._reached.add(above)

    def _vanished(self, path: TreePath, directories: Directories) -> None:
        """Report a missing path.

        If directories above it are gone too, the topmost one is reported with all that was in it.
        """
        top = path
        while top != ROOT:
            above = parent(top)
            status = directories.stat(above)
            if status is not None and kind_of(status) is Kind.DIR:
                if above not in self._visited:
                    self._know(above)
                    self.compare(above, status)
                break
            top = above
        if self._ignores_missing(top):
            return
        self._know(top)
        if (status := directories.stat(top)) is not None:
            if top not in self._visited:
                self._scan_named(top, directories)  # something else stands there now
            if kind_of(status) is not Kind.DIR:
                self._gone_below(top)
            return
        if top in self._known:
            self._missing(top)
        self._gone_below(top)

    def _vanished_files(self, path: TreePath, fd: int, names: list[bytes]) -> set[TreePath]:
        """As `_vanished`, for those children of a scanned directory that are missing, and had nothing below them.

        Returns their paths. The index has none of these children as a directory.
        """
        files = self._listing.ordinary_files(path, [(name, False) for name in names])
        absent = set(compress(files, are_missing(fd, list(files.values())))) - self._visited
        absent -= self._index.with_alive_below(absent)
        for child in absent & self._known.keys():
            self._missing(child)
        return absent

    def _gone_below(self, path: TreePath) -> None:
        if path in self._emptied:  # thousands of short-lived files may be reported for one directory that is gone
            return
        self._emptied.add(path)
        for below in self._index.alive(path):
            if below not in self._visited:
                self._missing(below)

    def _know(self, path: TreePath) -> None:
        row = self._index.row(path)
        if row is not None and row.alive:
            self._known[path] = row.signature

    def _look_into(self, path: TreePath, was_there: bool, seen: Owned) -> None:
        """Walk a new directory. Of a known one, compare the children."""
        if not was_there:
            self._walk(path, seen)
        elif path not in self._attributes_only:
            self._compare(path, seen)

    def _compare(self, path: TreePath, seen: Owned) -> None:
        """Compare what is directly in a known directory, and walk new directories in it."""
        children = self._index.children(path)
        self._known.update(children)
        self._walk(path, seen, into=lambda child, own: self._enters(child, children, own))
        for child in children:
            if child in self._kind_changed:
                self._gone_below(child)
            elif not (child in self._visited or self._conclusions.cannot_tell(child) or self._ignores_missing(child)):
                self._missing(child)
                self._gone_below(child)
            elif self._is_unlisted(child) and self._conclusions.reported_otherwise(child):
                self._compare(child, self._directories[child])

    def _is_unlisted(self, path: TreePath) -> bool:
        return path in self._directories and path not in self._listed

    def _enters(self, child: TreePath, known: Container[TreePath], seen: Owned) -> bool:
        """Whether a directory is walked now that was found in a known one. A walk finds nothing missing."""
        return child not in known or child in self._kind_changed

    # --- walking ----------------------------------------------------------------------------------

    def _walk(self, top: TreePath, seen: Owned, into: Callable[[TreePath, Owned], bool] | None = None) -> None:
        for _ in self._walking(top, seen, into):
            pass

    def _walking(
        self, top: TreePath, seen: Owned, into: Callable[[TreePath, Owned], bool] | None = None
    ) -> Iterator[TreePath]:
        """Scan all below a directory that was checked as ``seen``. Yields each directory after its listing, or a part.

        ``into``: says of each directory whether to enter it; None: enter all.
        """
        waiting: list[_Unlisted] = [] if self._cannot_report(top) else [_Unlisted(top, seen)]
        while waiting:
            directory = waiting.pop()
            if self._whole_tree_lookup is None:
                self._listed.add(directory.path)
            try:
                fd = self._listing.open(directory.path, directory.seen)
            except OSError as error:
                self._conclusions.note_error(directory.path, error)
                if directory.path in self._conclusions.found.unsettled:
                    self._conclusions.withdraw(directory.path)
                continue
            try:
                self._list(directory, fd, into, waiting)
            except OSError as error:
                self._conclusions.note_error(directory.path, error)
            finally:
                self._index_empty_here = False
                os.close(fd)
            yield directory.path

    def _list(
        self, directory: _Unlisted, fd: int, into: Callable[[TreePath, Owned], bool] | None, waiting: list[_Unlisted]
    ) -> None:
        """Compare the children of an open directory. Raises OSError.

        Directories to be entered are added to ``waiting``. So is this one, with its other names, if a portion is full:
        no descriptor stays open between portions, and the directory is checked again.
        """
        path = directory.path
        meets_rules = directory.names is None and path != ROOT and self._ignore.meet(path, fd)
        if meets_rules and self._whole_tree_lookup is None and path in self._known:
            self._conclusions.found.too_little = True
        self._index_empty_here = self._nothing_known_in(path)
        names = self._listing.names(path, fd) if directory.names is None else directory.names
        while listed := self._next(names):
            others = self._compare_files(path, fd, listed, lstat_signatures)
            some = list(self._listing.children(path, fd, iter(others))) if others else []
            self._read_ahead([child for child, _ in some])
            for child, status in some:
                if child not in self._visited:
                    self.compare(child, status, fd)
                elif child in self._directories and self._directories[child] != owned(status):
                    self._conclusions.note_error(child, Swapped(os.fsdecode(child)))
                if not stat.S_ISDIR(status.st_mode) or self._cannot_report(child):
                    continue
                if into is None or into(child, owned(status)):
                    waiting.append(_Unlisted(child, owned(status)))
            if len(listed) == AT_ONCE and self._portion_is_full():
                waiting.append(directory._replace(names=directory.names or iter(list(names))))
                return

    def _compare_files(
        self, path: TreePath, fd: int, names: list[tuple[bytes, bool]], sign: Callable[[int, list[bytes]], list[bytes]]
    ) -> list[tuple[bytes, bool]]:
        """Compare the unchanged and the small files among an open directory's children. Returns all others.

        ``sign`` reads signatures. It may ask mounted file systems only if the mounts have just been read.
        """
        options, files = self._options, self._listing.ordinary_files(path, names)
        for special in filter(None, (self._visited, options.told.keys(), options.ahead.keys(), options.deferred)):
            for child in list(filter(special.__contains__, files)):
                del files[child]
        done, unread, rows = list[TreePath](), files, dict[TreePath, Row]()
        if files and not self._index_empty_here:
            signatures = zip(files, sign(fd, list(files.values())), strict=True)
            present = {child: sig for child, sig in signatures if signed_inode(sig)}
            known = self._known if self._whole_tree_lookup is None else self._whole_tree_lookup(list(present))
            done = [child for child, sig in present.items() if known.get(child) == sig]
            small = (child for child, sig in present.items() if signed_size(sig) <= MAX_SMALL_FILE)
            unread = {child: files[child] for child in small if known.get(child) != present[child]}
            rows = {child: row for child, row in self._rows_of(unread.keys()).items() if row.alive}
        done += self._small_files.read(fd, unread, rows) if unread else ()
        if self._whole_tree_lookup is None:
            self._visited.update(done)
        if len(done) == len(names):
            return []
        compared = {files[child] for child in done}
        return [one for one in names if one[0] not in compared]

    def _read_ahead(self, paths: list[TreePath]) -> None:
        """Prepare the comparison of a directory's next children with the index."""
        if self._whole_tree_lookup is not None:
            self._known = self._whole_tree_lookup(paths) if paths and not self._index_empty_here else {}
        if len(paths) >= _MANY and not self._index_empty_here:
            self._ahead, self._rows = {path for path in paths if path not in self._known}, None

    def _portion_is_full(self) -> bool:
        """Whether a walk is to yield now, even in the middle of a directory."""
        return False

    def _cannot_report(self, directory: TreePath) -> bool:
        """Whether a directory can't be reported now.

        Then what is in it can't be either: other hosts would have no place for it, or one that is open to others.
        """
        if directory in self._moved:
            return True
        if directory in self._conclusions.found.unsettled or directory in self._conclusions.closed_unreadable:
            return True
        return directory in self._conclusions.found.unreadable and directory not in self._known and directory != ROOT

    def _next(self, names: Names) -> list[tuple[bytes, bool]]:
        if (renew := self._beneath.renew) is not None:
            renew()  # a file system that was mounted since must not be read (decision 50)
        return list(islice(names, AT_ONCE))

    def _nothing_known_in(self, directory: TreePath) -> bool:
        """Whether the index is known to have nothing below a directory, tombstones included."""
        return False

    # --- comparing --------------------------------------------------------------------------------

    def compare(self, path: TreePath, status: os.stat_result, directory: int = -1) -> None:
        """Compare one path with the index, and read it if its signature differs."""
        kind = kind_of(status, self._options.special)
        if self._whole_tree_lookup is None:
            self._visited.add(path)
            if kind is Kind.DIR:
                self._directories[path] = owned(status)
        if kind is not Kind.DIR and not self._beneath.plain and self._beneath.holds_closed(path):
            return  # a file system that is closed was mounted below the directory that stood here
        if kind is None:
            if path in self._known and not self._left_alone(path):
                self._missing(path)
                self._kind_changed.add(path)
            return
        if has_copy_name(path) and directory >= 0:
            directory = self._listing.holder(path, directory)
        known = self._known.get(path)
        if known and known == signature(status) and not self._conclusions.reported_otherwise(path):
            return
        row = None if self._index_empty_here else self._row(path)
        if row is not None and row.alive and row.kind is not kind:
            self._kind_changed.add(path)
        self._changes.read(path, kind, status, directory, row)

    def _row(self, path: TreePath) -> Row | None:
        return self._rows_of({path}).get(path) if path in self._ahead else self._index.row(path)

    def _rows_of(self, paths: Set[TreePath]) -> dict[TreePath, Row]:
        """The index's rows of some paths. Those of the next paths are read at once, which takes far less time."""
        if not paths or not self._ahead.issuperset(paths):
            return self._index.rows(paths)
        if self._rows is None:
            self._rows = self._index.rows(self._ahead)
        self._ahead.difference_update(paths)
        return {path: row for path in paths if (row := self._rows.get(path)) is not None}

    def _left_alone(self, path: TreePath) -> bool:
        """Whether the path is a FIFO or device that was kept in sync before the options changed.

        It isn't reported as deleted.
        """
        row = self._index.row(path)
        return row is not None and row.kind in SPECIAL and not self._options.special

    def _missing(self, path: TreePath) -> None:
        self._visited.add(path)
        self._conclusions.missing(path)

    def _is_ignored(self, path: TreePath) -> bool:
        """Whether a missing path is ignored. Its deletion is then reported only if its directory is gone."""
        places = [place for place in (path, *ancestors(path)) if place != ROOT]
        return any(self._ignores_missing(place) and parent(place) not in self._conclusions.gone for place in places)

    def _ignores_missing(self, path: TreePath) -> bool:
        """Whether a missing path is ignored as what the index has there: a pattern may match only directories."""
        as_file, as_directory = self._ignore(path, False), self._ignore(path, True)
        row = self._index.row(path) if as_file != as_directory else None
        return as_file or as_directory if row is None else self._ignore(path, row.kind is Kind.DIR)

    def _done(self) -> ScanResult:
        self._changes.conclude_links()
        return self._conclusions.reportable()
