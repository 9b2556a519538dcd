"""Resolves a conflict, as the user's own change: one version gets the path, or all become separate files."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial

from l2sync.base.display_path import display_path
from l2sync.modtree import Entry, Kind, TreePath, name, parent, settled_path
from l2sync.store.fs.holdings import is_already
from l2sync.store.fs.in_use import InUse, has_writer
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import same_attributes, signature
from l2sync.store.index.index import Index
from l2sync.store.staging.checked_directories import Checked, CheckedDirectories, NotAsIndexed
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Keep, Raced, Swapper

from .versions import Keeping

_LABEL = "resolve"
_MOST_TRIES = 100


class CannotResolve(Exception):
    """The conflict could not be resolved, and all is as before. The text says why."""


@dataclass(slots=True)
class Settled:
    """The result.

    ``changed``: paths that have changed. ``kept``: number of losing versions that were kept. ``left``: number of those
    that stay conflict copies.
    """

    changed: list[TreePath] = field(default_factory=list)
    kept: int = 0
    left: int = 0


class Resolver:
    """Resolves conflicts of one tree. Each is resolved completely or not at all, except after a crash.

    ``keeping``: keeps the losing versions; None: they are removed. ``brief``: keep them only if the versions belong to
    several users.
    """

    def __init__(
        self, swapper: Swapper, index: Index, keeping: Keeping | None, author: str, brief: bool = False
    ) -> None:
        self._swapper, self._index = swapper, index
        self._beneath, self._keeping, self._author, self._brief = swapper.beneath, keeping, author, brief

    def keep_one(self, path: TreePath, winner: Entry, standing: Entry | None, copies: Sequence[Entry]) -> Settled:
        """Put the winner at the path, and remove all other versions. The winner is the standing version or a copy.

        Raises CannotResolve, OSError.
        """
        if standing is not None and standing.kind is Kind.DIR and winner is not standing:
            raise CannotResolve("there is a directory now: move it away first, or keep both")
        done, batch = Settled(), StagedBatch(self._beneath, _LABEL)
        try:
            with Directories(self._beneath, fixed=True) as directories:
                replaced = [standing] if standing is not None and winner is not standing else []
                seen = {one.path: self._seen(one, directories) for one in (*copies, *replaced)}
                owners = {status.st_uid for status in (*seen.values(), directories.stat(path)) if status is not None}
                directory = self._enter(parent(path), directories)
                keep = self._keep(path, done) if not self._brief or len(owners) > 1 else None
                expected = seen.get(path)
                if winner is not standing:
                    if expected is None and directories.stat(path) is not None:
                        raise CannotResolve("there is a new file now: see l2sync conflicts -l")
                    _check_owner(directory, expected, seen[winner.path])
                current = partial(self._current, seen, directories)
                losers = [copy for copy in copies if copy is not winner]
                with _aside(self._swapper, batch, directories, losers, current) as others:
                    if winner is not standing:
                        expected = None if standing is None else current(standing)
                        holder = directories.holder(winner.path)
                        self._swapper.move(
                            name(winner.path), holder, name(path), directory, expected, keep, batch.at(path)
                        )
                        done.changed += [path, winner.path]
                with ExitStack() as undoing:
                    for copy, holder, spare, area in others:
                        try:
                            self._swapper.dispose(spare, area, seen[copy.path], keep)
                            done.changed.append(copy.path)
                        except OSError:  # it can't be kept, for want of space for instance: it stays a conflict copy
                            undoing.callback(self._swapper.put_back, spare, area, name(copy.path), holder)
                            done.left += 1
                os.fsync(directory)
            if self._keeping is not None:
                self._keeping.sync()
        except Raced, InUse:
            raise CannotResolve("it is being changed at this moment: try again") from None
        finally:
            batch.close()
        return done

    def keep_all(self, copies: Iterable[Entry]) -> Settled:
        """Rename the copies to names of ordinary files. Raises CannotResolve, OSError."""
        done = Settled()
        with Directories(self._beneath, fixed=True) as directories:
            for copy in copies:
                self._seen(copy, directories)
                done.changed += [copy.path, self._rename(copy.path, directories)]
        return done

    def _rename(self, copy: TreePath, directories: Directories) -> TreePath:
        holder, directory = directories.holder(copy), self._enter(parent(copy), directories)
        for number in range(1, _MOST_TRIES):
            path = settled_path(copy, number)
            try:
                self._swapper.move(name(copy), holder, name(path), directory, None)
            except Raced:
                continue
            os.fsync(directory)
            return path
        raise CannotResolve("there are too many files of that name")

    def _enter(self, path: TreePath, directories: Directories) -> Checked:
        try:
            return CheckedDirectories(directories, self._index.row).enter(path)
        except NotAsIndexed as error:
            raise CannotResolve(error.strerror) from None

    def _seen(self, entry: Entry, directories: Directories) -> os.stat_result:
        """The status of what stands there. Raises CannotResolve if it isn't the version that the user was shown."""
        status = directories.stat(entry.path)
        if status is None or not self._holds(entry, status, directories):
            raise CannotResolve("it has changed meanwhile: see l2sync conflicts -l")
        if has_writer(name(entry.path), directories.holder(entry.path)):
            raise CannotResolve(f"{display_path(entry.path)} is open for writing: try again when it is closed")
        return status

    def _holds(self, entry: Entry, status: os.stat_result, directories: Directories) -> bool:
        if not same_attributes(entry, status, directories.system(entry.path)):
            return False
        if entry.kind is not Kind.FILE or ((row := self._index.row(entry.path)) and row.signature == signature(status)):
            return True
        return is_already(entry, status, directories)

    def _current(self, seen: Mapping[TreePath, os.stat_result], directories: Directories, one: Entry) -> os.stat_result:
        """As `_seen`, for one of those that were ``seen``. The move of a hard link sets the ctime of all its names."""
        return self._seen(one, directories) if seen[one.path].st_nlink > 1 else seen[one.path]

    def _keep(self, path: TreePath, done: Settled) -> Keep | None:
        if self._keeping is None:
            return None
        mover = self._keeping.of(path, self._author)

        def keep(child: bytes, directory: int) -> bool:
            kept = mover(child, directory)
            done.kept += kept
            return kept

        return keep


@contextmanager
def _aside(
    swapper: Swapper,
    batch: StagedBatch,
    directories: Directories,
    copies: Iterable[Entry],
    current: Callable[[Entry], os.stat_result],
) -> Iterator[list[tuple[Entry, int, bytes, int]]]:
    """Move the copies to the staging area. They are moved back if that or the body fails."""
    moved: list[tuple[Entry, int, bytes, int]] = []
    try:
        for copy in copies:
            holder, spare, area = directories.holder(copy.path), batch.fresh_name(), batch.at(copy.path)
            swapper.set_aside(name(copy.path), holder, spare, area, current(copy))
            moved.append((copy, holder, spare, area))
        yield moved
    except BaseException:
        with ExitStack() as undoing:  # an error at one must not leave the others to be removed
            for copy, holder, spare, area in moved:
                undoing.callback(swapper.put_back, spare, area, name(copy.path), holder)
        raise


def _check_owner(directory: int, standing: os.stat_result | None, winner: os.stat_result) -> None:
    """Raise CannotResolve if the winner would replace another user's file in a sticky directory: its owner could not do
    that.
    """
    above = os.fstat(directory)
    if standing is None or not above.st_mode & stat.S_ISVTX:
        return
    if winner.st_uid not in (0, standing.st_uid, above.st_uid):
        raise CannotResolve(
            "it belongs to another user, and the directory has the sticky bit: keep both, or move it yourself"
        )
