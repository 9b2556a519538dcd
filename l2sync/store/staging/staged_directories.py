"""New directories in the staging area, nested as in the tree, so that files are written under their final names."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from contextlib import suppress

from l2sync.modtree import TreePath, name, parent
from l2sync.store.fs.transit import HIDDEN

_MAX_NAME = 3500
"""Bytes. With a file's name and the way from another batch's directory, it stays below PATH_MAX."""


class StagedDirectories:
    """The directories below that of one batch. The other parts of its unit write there, too (decision 168).

    Invariant: nothing of a user is ever moved into one, so that recovery may remove them with all their content.
    """

    def __init__(self, area: int, label: str) -> None:
        self.area = area
        self.names: dict[TreePath, bytes] = {}
        """The path of each, relative to ``area``."""
        self.is_shared = True
        """Whether another batch may begin to write here."""
        self._prefix = b"../%b/" % label.encode()
        self._files: set[TreePath] = set()
        self._count = 0

    def make(self, paths: Iterable[TreePath]) -> None:
        """Make those of these directories that can be made. Each has to come after the one above it."""
        for path in paths:
            if path not in self.names:
                self._count += 1
                above = self.names.get(parent(path))
                staged = HIDDEN + b"tree%x" % self._count if above is None else above + b"/" + name(path)
                with suppress(OSError):
                    if len(staged) <= _MAX_NAME:
                        os.mkdir(staged, 0o700, dir_fd=self.area)
                        self.names[path] = staged

    def claim(self, paths: Iterable[TreePath]) -> list[bytes | None]:
        """The name for each file, relative to any batch's directory; None if it has no place here, or that is taken."""
        found, names, taken = list[bytes | None](), self.names, self._files
        for path in paths:
            above, _, base = path.rpartition(b"/")
            if (directory := names.get(TreePath(above))) is None or path in taken or path in names:
                found.append(None)
            else:
                taken.add(path)
                found.append(b"%b%b/%b" % (self._prefix, directory, base))
        return found

    def name_of(self, path: TreePath) -> bytes:
        """As `claim`, for a file that was moved to its place."""
        return b"%b%b/%b" % (self._prefix, self.names[parent(path)], name(path))

    def top_of(self, path: TreePath) -> TreePath:
        """The directory with whose rename this one appears."""
        return TreePath(path.rsplit(b"/", self.names[path].count(b"/"))[0])

    def remove(self) -> None:
        """Remove all directories that are left, with their content."""
        for staged in self.names.values():
            if b"/" not in staged:
                shutil.rmtree(staged, ignore_errors=True, dir_fd=self.area)
        self.names.clear()
        self._files.clear()
