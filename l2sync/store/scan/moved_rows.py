"""The rows of a directory that is moved as one unit, and whether the disk still agrees with them (decision 167)."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from itertools import chain

from l2sync.modtree import Kind, TreePath, has_copy_name, is_too_long
from l2sync.modtree.exclude_rules import IGNORE_FILE
from l2sync.native import lstat_signatures
from l2sync.native.batch_loops import by_directory, inspect_small, read_directory
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.stat import signature, without_ctime
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index, Row

type IsIgnored = Callable[[TreePath, bool], bool]
"""Whether a path is ignored, by whether it is a directory."""


class MovedRows:
    """The living rows at and below ``source``, which is a directory, by path. Raises sqlite3.Error."""

    def __init__(self, index: Index, source: TreePath, target: TreePath) -> None:
        self._source, self._target = source, target
        self.rows = {path: row for path, row in index.subtree(source).items() if row.kind is not Kind.TOMBSTONE}
        self.new_paths = [TreePath(target + path[len(source) :]) for path in self.rows]
        self._directories = {path: row for path, row in self.rows.items() if row.kind is Kind.DIR}
        self._names = {path: list[bytes]() for path in self._directories}
        for above, names in by_directory(path for path in self.rows if path != source):
            self._names.setdefault(TreePath(above), []).extend(names)

    def are_usual(self, is_ignored: IsIgnored, may_ignore: Callable[[TreePath, list[bytes]], bool]) -> bool:
        """Whether no rule on names or hard links concerns a row or its new path.

        ``may_ignore``: whether a pattern may match one of these names in the directory of a path.
        """
        small = inspect_small([row.packed for row in self.rows.values()])[0]
        others = [row.entry() for row, path in zip(self.rows.values(), small, strict=True) if path is None]
        if len(self._names) > len(self._directories):
            return False  # a directory has no row
        if any(entry.link_group or has_copy_name(entry.path) for entry in others):
            return False
        if has_copy_name(self._target) or any(map(is_too_long, self.new_paths)):
            return False
        for path, names in self._names.items():
            prefix = self._target + path[len(self._source) :] + b"/"
            if IGNORE_FILE in names:
                return False
            for name in names if names and may_ignore(TreePath(prefix + names[0]), names) else ():
                if is_ignored(TreePath(prefix + name), path + b"/" + name in self._directories):
                    return False
        return True

    def signatures(self, beneath: Beneath, top: TreePath, is_ignored: IsIgnored | None = None) -> list[bytes] | None:
        """The signature of each row, if the directory at ``top`` has just what they say; else None.

        A directory may have another ctime, as after its rename. ``is_ignored``: which further paths may be there.
        Nothing may be mounted within the tree. Raises OSError.
        """
        found = {path: row.signature for path, row in self.rows.items()}
        for path, row in self._directories.items():
            place, names, prefix = top + path[len(self._source) :], self._names[path], path + b"/"
            with opened(beneath.open(place, DIRECTORY)) as fd:
                found[path] = signature(os.fstat(fd))
                if found[path] != row.signature and not _has_only_new_ctime(beneath, fd, found[path], row):
                    return None
                listed = dict(chain.from_iterable(iter(partial(read_directory, fd), [])))
                for name in listed.keys() - names:
                    child = TreePath(place + b"/" + name)
                    if is_ignored is None or name == IGNORE_FILE or not is_ignored(child, listed[name]):
                        return None
                files = [name for name in names if prefix + name not in self._directories]
                if lstat_signatures(fd, files) != [found[TreePath(prefix + name)] or None for name in files]:
                    return None
        return list(found.values())


def _has_only_new_ctime(beneath: Beneath, directory: int, signed: bytes, row: Row) -> bool:
    xattrs = beneath.home.xattrs
    is_alike = without_ctime(signed) == without_ctime(row.signature)
    return is_alike and xattrs.read(directory) == xattrs.kept(row.entry().xattrs)
