"""The way into a tree, for each operation: only if its root, its file systems and its index can be used now."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager

from l2sync.modtree import PRIVATE, MalformedEntry, TreePath

from .batches import Batches
from .fs.tree_root import Beneath
from .fs.writers import WriterTest
from .history.mounted_files import MountedFiles
from .ignore.matcher import IgnoredDirectories
from .index.index import Index
from .recovery.upgrade_from_030 import UpgradeFrom030
from .root.mounts import Mounts
from .root.privileges import Privileges
from .root.root_guard import Paused, RootGuard
from .scan.mapped_writes import content_check
from .staging.swap import Swapper

_OUR_FAULT = (sqlite3.ProgrammingError, sqlite3.IntegrityError, sqlite3.NotSupportedError)


class TreeAccess:
    """Checks the tree before each operation, and turns errors that concern the whole tree into Paused."""

    def __init__(
        self,
        index: Index,
        guard: RootGuard,
        mounts: Mounts,
        trust: Privileges,
        ignored: IgnoredDirectories,
        batches: Batches,
        copies_aside: bool,
        writers: WriterTest,
        upgrade: UpgradeFrom030,
    ) -> None:
        self._index = index
        self._guard = guard
        self._mounts = mounts
        self._trust = trust
        self._ignored = ignored
        self._batches = batches
        self._copies_aside = copies_aside
        self._writers = writers
        self._upgrade = upgrade
        self.mounted = MountedFiles(index)
        self._recovered = False
        self._index_failed = False
        self._held: Beneath | None = None
        """The root, while `held` lasts."""
        self.notes: tuple[str, ...] = ()
        """Warnings about the index."""

    @contextmanager
    def trusted(self) -> Iterator[Beneath]:
        """The root of the tree, for one operation. Raises Paused if the tree can't be used, also in the block."""
        with self.index_errors():
            beneath = self._held
            try:
                if beneath is not None:
                    yield beneath
                    return
                beneath = self._guard.check()
                with self.entered(beneath):
                    if not self._recovered:
                        self.recover(beneath)
                    yield beneath
            except OSError as error:
                raise Paused(self._guard.reason(error) or f"the tree cannot be used: {error}") from error

    @contextmanager
    def replacing(self) -> Iterator[Swapper]:
        """As `trusted`, for an operation that may replace or remove files. Yields what does that."""
        with self.trusted() as beneath, self.mounted.replacing(beneath) as diversion:
            yield Swapper(beneath, content_check(beneath, self._index), diversion)

    @contextmanager
    def swapping(self) -> Iterator[Swapper]:
        """As `replacing`, for an operation that only adds or moves files. It skips the search for mounts."""
        with self.trusted() as beneath:
            yield Swapper(beneath, content_check(beneath, self._index))

    @contextmanager
    def held(self) -> Iterator[None]:
        """Make one operation of all in the block: `trusted` checks the tree before the first only. Raises Paused."""
        with self.trusted() as self._held:
            try:
                yield
            finally:
                self._held = None

    @contextmanager
    def entered(self, beneath: Beneath) -> Iterator[None]:
        """Hold the file systems open that are mounted within the tree and belong to it."""
        self._index.owners.begin()
        beneath.copies_aside = self._copies_aside
        self._mounts.enter(beneath)
        try:
            self._trust.look(beneath)
            self._ignored.hide(frozenset(TreePath(top + b"/" + PRIVATE) for top in self._mounts.view.crossed))
            self._upgrade.migrate(beneath)
            if self._mounts.fresh:
                self._batches.clean(beneath, self._mounts.fresh)
            with self._writers.operation(beneath):
                yield
        finally:
            self._mounts.leave(beneath)

    def recover(self, beneath: Beneath) -> None:
        """Finish or adopt what a crash interrupted. The first operation in the tree does it, and no other."""
        self._recovered = True
        self._batches.recover(Swapper(beneath, content_check(beneath, self._index)))

    @contextmanager
    def index_errors(self) -> Iterator[None]:
        """Raise Paused for errors of the index. An entry that can't be read is forgotten."""
        try:
            yield
        except MalformedEntry as error:
            if not self.mend():
                raise
            raise Paused(f"an entry of the index could not be read, and is forgotten: {error}") from error
        except sqlite3.DatabaseError as error:
            if isinstance(error, _OUR_FAULT):
                raise
            self._index_failed = True
            raise Paused(f"the index cannot be used: {error}") from error

    def check(self) -> Beneath:
        """Check the index and the root, and return the root. Raises Paused, sqlite3.Error."""
        if self._index_failed:
            self._index.reconnect()
            self._index_failed = False
        self._index.read_again()
        beneath = self._guard.check()
        self._guard.advance()
        return beneath

    def mend(self) -> int:
        """Forget the entries of the index that can't be read. They are scanned again. Returns their number."""
        count = self._index.mend()
        if count:
            self.notes += (f"{count:,} entries of its index could not be read: their paths are scanned again",)
        return count
