"""Directories of a tree that stay open during one operation."""

from __future__ import annotations

import os
from collections import OrderedDict
from collections.abc import Iterable
from contextlib import suppress

from l2sync.modtree import ROOT, TreePath, has_copy_name, name, parent
from l2sync.native import read_signatures
from l2sync.native.batch_loops import by_directory

from .copy_area import holder_of_copy
from .descriptor import Descriptor
from .openat import DIRECTORY, NOT_THERE, Swapped, open_beneath, stat_beneath
from .stat import as_racy, signature
from .tree_root import Beneath, System

OPEN_DIRECTORIES = 128


class Directories:
    """Keeps directories open during one operation, so that a file doesn't cost a walk from the root.

    It must be short-lived, because a directory that a user moves away stays reachable by its descriptor. A descriptor
    that was handed out stays open as long as the caller holds it: see `Descriptor`. ``fixed``: after a path's directory
    was first opened or checked, the path gives the same directory, or Swapped. A limited number stays open; the others
    are recognised by device and inode.
    """

    def __init__(self, beneath: Beneath, fixed: bool = False) -> None:
        self._beneath = beneath
        self._fixed = fixed
        self._open: OrderedDict[bytes, Descriptor] = OrderedDict()
        self._inodes: dict[bytes, tuple[int, int]] = {}
        self.diverted: dict[TreePath, tuple[bytes, int]] = {}
        """Directories that are not at their paths yet: each one's name in another open directory. Needs ``fixed``."""

    def __enter__(self) -> Directories:
        return self

    def __exit__(self, *_: object) -> None:
        self._open.clear()

    def system(self, path: TreePath) -> System:
        """The file system that ``path`` is on. Raises OSError."""
        return self._beneath.system(path)

    def get(self, path: TreePath) -> int:
        """Descriptor of the directory at ``path``, open as long as the result is held. Raises OSError, Swapped."""
        if path == ROOT:
            return self._beneath.fd
        if (fd := self._open.get(path)) is not None:
            self._open.move_to_end(path)
            return fd
        if not self._fixed:
            return self._keep(path, self._beneath.open(path, DIRECTORY))
        above, missing = path, list[TreePath]()
        while above != ROOT and above not in self._open:
            missing.append(above)
            above = parent(above)
        directory: int = self._open.get(above, self._beneath.fd)
        for step in reversed(missing):
            directory = self._keep(step, self._step(step, directory))
        return directory

    def holder(self, path: TreePath, creating: bool = False) -> int:
        """Descriptor of the directory in which the name of ``path`` is on disk. Raises OSError, Swapped.

        That is its parent, except for a conflict copy in the copy area. ``creating``: a file is about to be put there.
        """
        directory = self.get(parent(path))
        if not has_copy_name(path):
            return directory
        return holder_of_copy(self.system(path), directory, name(path), creating and self._beneath.copies_aside)

    def _step(self, path: TreePath, above: int) -> int:
        """Open a directory by its name in the open directory above, whatever the path above leads to now."""
        system, rest = self._beneath.place(path)
        child, above = self.diverted.get(path) or (name(path), above)
        fd = open_beneath(above, child, DIRECTORY) if rest else system.open(rest, DIRECTORY)
        status = os.fstat(fd)
        found = status.st_dev, status.st_ino
        if self._inodes.setdefault(path, found) != found:
            os.close(fd)
            raise Swapped(os.fsdecode(path))
        return fd

    def _keep(self, path: TreePath, fd: int) -> int:
        if len(self._open) >= OPEN_DIRECTORIES:
            self._open.popitem(last=False)
        self._open[path] = kept = Descriptor(fd)
        return kept

    def hold(self, path: TreePath, status: os.stat_result) -> None:
        """Fix the directory at ``path``: it is the one that was checked as ``status``."""
        self.forget(path)
        self._inodes[path] = status.st_dev, status.st_ino

    def leads(self, path: TreePath) -> bool:
        """Whether the path still leads to the directory that `get` returns. Raises OSError, Swapped."""
        if path == ROOT:
            return True
        status = os.fstat(self.get(path))
        now = self.stat(path)
        return now is not None and (now.st_dev, now.st_ino) == (status.st_dev, status.st_ino)

    def forget(self, path: TreePath) -> None:
        """Forget the directory at ``path``, and those below it: it is gone, or is another one."""
        if self._inodes.pop(path, None) is None and self._fixed:
            return  # it was never opened, so nothing below it was
        below = path + b"/"
        for known in [one for one in self._open if one == path or one.startswith(below)]:
            del self._open[known]

    def forget_below(self, path: TreePath) -> None:
        """As `forget`, and the directories below may be other ones, too."""
        self.forget(path)
        self._inodes = {one: inode for one, inode in self._inodes.items() if not one.startswith(path + b"/")}

    def stat(self, path: TreePath) -> os.stat_result | None:
        """The status of ``path``, links not followed; None if nothing stands there. Raises OSError for other errors."""
        try:
            if (not path or not self._beneath.plain) and (status := self._beneath.top_status(path)) is not None:
                return status
            return stat_beneath(self.holder(path), name(path)) if path else os.fstat(self._beneath.fd)
        except OSError as error:
            if error.errno in NOT_THERE:
                return None
            raise

    def seen(self, path: TreePath) -> os.stat_result | None:
        """As `stat`, but None also if the path can't be read."""
        try:
            return self.stat(path)
        except OSError:
            return None

    def signatures(self, paths: Iterable[TreePath]) -> dict[TreePath, bytes]:
        """The signatures of many paths, read a directory at a time. Any path may be left out: use `stat` for those."""
        usual = sorted(path for path in paths if path and not has_copy_name(path)) if self._beneath.plain else []
        found, at = dict[TreePath, bytes](), 0
        for above, names in by_directory(usual):
            some = usual[at : (at := at + len(names))]
            with suppress(OSError):
                found.update(zip(some, read_signatures(self.get(TreePath(above)), names), strict=True))
        return {path: sig for path, sig in found.items() if sig}

    def is_gone(self, path: TreePath) -> bool:
        """Whether nothing stands at ``path``. False if it can't be read, as when a file system is mounted there."""
        try:
            return self.stat(path) is None
        except OSError:
            return False

    def unchanged(self, path: TreePath, sig: bytes) -> os.stat_result | None:
        """The status of ``path``, if it has this signature; None if not, or if it can't be read.

        A racy signature counts: a name that a commit gives the inode is racy too, so the next scan reads its content.
        The caller must go on with the inode that was checked here. If it used the name again, a user could have put
        another file there with the same attributes.
        """
        if (status := self.seen(path)) is None:
            return None
        found = signature(status)
        return status if found == sig or as_racy(found) == sig else None
