"""Lists the directories of a tree for a scan, without what doesn't belong to the tree."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain
from typing import TypeAlias

from l2sync.modtree import (
    COPY_MARK,
    MAX_NAME,
    PRIVATE,
    TOO_LONG,
    TreePath,
    ancestors,
    child_path,
    covers,
    has_copy_name,
    is_too_long,
    leads_to_private,
    split_path,
)
from l2sync.native.batch_loops import by_directory, read_directory
from l2sync.store.fs.copy_area import has_child, holder_of_copy, open_folder
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY, Swapped
from l2sync.store.fs.stat import Owned, owned
from l2sync.store.fs.transit import PREFIX, is_transit
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.root.marker import moved_private

from .conclusions import Conclusions

_RESERVED = f"it is not synced: file systems that ignore case treat its name as {PRIVATE.decode()}"
_SHADOWED = "a conflict copy in .l2sync/conflicts has this name: rename or remove the file in the tree"

Names: TypeAlias = Iterator[tuple[bytes, bool]]
"""Names in a directory, each with whether it is a directory."""


class Listing:
    """Opens and lists directories.

    It knows the agent's private directories, whatever their names. What it leaves out is skipped in the conclusions.
    """

    def __init__(self, beneath: Beneath, ignore: IgnoreMatcher, conclusions: Conclusions) -> None:
        self._beneath = beneath
        self._ignore = ignore
        self._conclusions = conclusions
        self._private = {system.private_inode for system in beneath.systems}
        self._moved = _moved(beneath)

    def leaves_out(self, path: TreePath) -> bool:
        """Whether the path is in a private directory, or below an ignored one."""
        if self._beneath.leads_to_private(path) or any(covers(place, path) for place in self._moved):
            return True
        return self._ignore.any_above(path) or (path.find(PREFIX) >= 0 and self._in_transit(path))

    def without_left_out(self, paths: Iterable[TreePath]) -> set[TreePath]:
        """The paths of which `leaves_out` is false. It is asked once for the ordinary names of a directory."""
        kept = set[TreePath]()
        for above, names in by_directory(sorted(paths)):
            prefix = above + b"/" if above else b""
            some = [TreePath(prefix + name) for name in names]
            if not above or self._moved or not self._beneath.plain or PREFIX in b"/".join(names):
                kept.update(path for path in some if not self.leaves_out(path))
            elif not self.leaves_out(some[0]):
                kept.update(some)
        return kept

    def _in_transit(self, path: TreePath) -> bool:
        """Whether the path is a transit directory, or in one."""
        for place in (path, *ancestors(path)):
            child = split_path(place)[1] if place else b""
            if child.startswith(PREFIX):
                with contextlib.suppress(OSError), opened(self._beneath.open(place, os.O_PATH | os.O_NOFOLLOW)) as fd:
                    if is_transit(child, os.fstat(fd)):
                        self._conclusions.found.transits.add(place)
                        return True
        return False

    def is_private(self, status: os.stat_result) -> bool:
        """Whether this is the agent's private directory, whatever its name."""
        return status.st_ino in self._private and self._beneath.is_private(status)

    def open(self, path: TreePath, seen: Owned) -> int:
        """Open a directory, if it is still the one that was checked as ``seen``. Raises OSError; Swapped if it isn't.

        Else files of a closed directory would be reported as being in one that others may enter.
        """
        fd = self._beneath.open(path, DIRECTORY)
        status = os.fstat(fd)
        if owned(status) != seen or self.is_private(status):
            os.close(fd)
            raise Swapped(os.fsdecode(path))
        return fd

    def names(self, path: TreePath, fd: int) -> Names:
        """The names in an open directory, with those of its conflict copies in the copy area. Raises OSError."""
        if (folder := open_folder(self._beneath.system(path), fd)) is None:
            return names_in(fd)
        copies = {name for name, directory in names_in(folder) if has_copy_name(name) and not directory}
        return chain(((name, False) for name in copies), (one for one in names_in(fd) if one[0] not in copies))

    def holder(self, copy: TreePath, directory: int) -> int:
        """The open directory that holds a conflict copy of ``directory`` on disk.

        If both the copy area and the tree have the name, the file in the tree is left out.
        """
        _, name = split_path(copy)
        try:
            holder = holder_of_copy(self._beneath.system(copy), directory, name)
            if holder != directory and has_child(directory, name):
                self._conclusions.leave_out(copy, _SHADOWED)
        except OSError as error:
            self._conclusions.note_error(copy, error)
            return directory
        return holder

    def ordinary_files(self, path: TreePath, names: Iterable[tuple[bytes, bool]]) -> dict[TreePath, bytes]:
        """The paths and names of a directory's children that are no directories, and that no rule on names concerns."""
        prefix = path + b"/" if path else b""
        if not self._beneath.plain or is_too_long(prefix + b"_"):
            return {}
        files = {
            TreePath(prefix + name): name
            for name, directory in names
            if not directory and len(name) <= MAX_NAME and name.find(COPY_MARK) < 0
        }
        if files and (not prefix or self._ignore.has_rules_for(next(iter(files)), files.values())):
            kept = (child for child in files if not (self._ignore(child, False) or leads_to_private(child)))
            return {child: files[child] for child in kept}
        return files

    def children(self, path: TreePath, fd: int, names: Names) -> Iterator[tuple[TreePath, os.stat_result]]:
        """The children of an open directory that have these names, with their status. Raises OSError."""
        prefix = path + b"/" if path else b""
        for name, directory in names:
            child = TreePath(prefix + name)
            try:
                # Before the ignore rules: a user's file may wait in it.
                if directory and name.startswith(PREFIX) and is_transit(name, _lstat(name, fd)):
                    self._conclusions.found.transits.add(child)
                    self._conclusions.skip(child)
                    continue
                if self._ignore(child, directory):
                    continue  # it counts as absent: what the index has there may be of a kind that is not ignored
                if is_too_long(child):
                    self._conclusions.leave_out(child, TOO_LONG)
                    continue
                if not prefix and leads_to_private(child):
                    if _lstat(name, fd).st_ino in self._private:
                        self._conclusions.skip(child)
                    else:
                        self._conclusions.leave_out(child, _RESERVED)
                    continue
                top = None if self._beneath.plain else self._beneath.top_status(child)
                status = top or _lstat(name, self.holder(child, fd) if has_copy_name(name) else fd)
                replaced = stat.S_ISDIR(status.st_mode) != directory  # since its name was read
                if self.is_private(status) or (replaced and self._ignore(child, not directory)):
                    self._conclusions.skip(child)
                    continue
            except OSError as error:
                self._conclusions.note_error(child, error)
                continue
            yield child, status


def names_in(fd: int) -> Names:
    """The names in an open directory. Raises OSError."""
    return chain.from_iterable(_listings(fd))


def _listings(fd: int) -> Iterator[list[tuple[bytes, bool]]]:
    with opened(os.dup(fd)) as own:  # the caller may close its descriptor before this generator ends
        try:
            yield from iter(partial(read_directory, own), [])
        finally:
            os.lseek(own, 0, os.SEEK_SET)


def _lstat(name: bytes, directory: int) -> os.stat_result:
    return os.stat(name, dir_fd=directory, follow_symlinks=False)


def _moved(beneath: Beneath) -> list[TreePath]:
    """Paths of private directories that a user has renamed, and that could not be put back."""
    found = ((system.top, moved_private(system)) for system in beneath.systems)
    return [child_path(top, name) for top, name in found if name is not None]
