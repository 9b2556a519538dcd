"""Remembers what recent commits have put in place, so that these files need not be compared with the index again.

The kernel reports the agent's own changes like a user's. So each changed path is checked by stat: here against the
signature that it had right after the commit, which is also the one in the index.
"""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Iterable, Mapping, Set
from typing import NamedTuple

from l2sync.modtree import Kind, TreePath, name, parent
from l2sync.native import lstat_signatures
from l2sync.native.batch_loops import by_directory
from l2sync.store.fs.copy_area import open_folder
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import signature
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.index import Row
from l2sync.store.index.index_rows import SignedEntries

from .stat_sweep import signatures_in

_MOST = 10_000
"""Number of paths that are remembered. The oldest commits are forgotten first."""


class Unchanged(NamedTuple):
    """Paths that need not be compared with the index."""

    paths: set[TreePath]
    inside: set[TreePath]
    """Directories whose attributes must be compared, but not their content. The caller may not have named them."""


class RecentCommits:
    """Signatures of what the last commits have put in place, and the names in the directories that they have made."""

    def __init__(self) -> None:
        self._signatures: dict[TreePath, bytes] = {}
        self._names: dict[TreePath, set[TreePath]] = {}
        """All children of each directory that a commit has made, and in which no scan has found anything else."""
        self._folders: set[TreePath] = set()
        """The directories among these paths. Their signature says nothing about what is in them."""
        self._commits: deque[list[TreePath]] = deque()
        self._held = 0

    def __len__(self) -> int:
        return len(self._signatures)

    def note(self, records: SignedEntries, known: Mapping[TreePath, Row]) -> None:
        """Add a commit's entries with their signatures. ``known``: what the index had before."""
        entries = records.entries
        self.forget(entries.paths)
        for path in [entry.path for entry in entries.exceptions if entry.kind is Kind.DIR]:
            self._folders.add(path)
            if path and ((row := known.get(path)) is None or not row.alive):
                self._names[path] = set()
        self._signatures.update(zip(entries.paths, records.signatures, strict=True))
        for path in entries.deleted_paths():
            self._signatures.pop(path, None)
            self._names.get(parent(path), set()).discard(path)
        paths, at = entries.alive().paths, 0
        for above, names in by_directory(paths):
            self._names.get(TreePath(above), set()).update(paths[at : (at := at + len(names))])
        self._commits.append(paths)
        self._held += len(paths)
        while self._held > _MOST:
            gone = self._commits.popleft()
            self._held -= len(gone)
            self.forget(gone)

    def clear(self) -> None:
        """Forget everything: a scan of the whole tree may bring the index more than commits have put in place."""
        self._signatures.clear()
        self._names.clear()
        self._folders.clear()
        self._commits.clear()
        self._held = 0

    def looked_at(self, paths: Iterable[TreePath]) -> None:
        """Forget the names in these directories, since a scan may find other ones there."""
        for path in paths if self._names else ():
            self._names.pop(path, None)
            if path:
                self._names.pop(parent(path), None)

    def unchanged(
        self, paths: set[TreePath], beneath: Beneath, attributes_only: Set[TreePath] = frozenset()
    ) -> Unchanged:
        """Find the paths that are as a commit has left them. The directories in ``attributes_only`` are not listed."""
        found, tops = Unchanged(set(), paths.intersection(attributes_only)), set[TreePath]()
        if not len(self) or not beneath.plain:
            return found
        with Directories(beneath) as directories:
            for path in self._names.keys() & paths - attributes_only:
                tops.update(self._check_inside(path, beneath.system(path), directories, found), [parent(path)])
            in_directory: dict[TreePath, list[TreePath]] = {}
            for path in self._signatures.keys() & paths - found.paths - self._folders:
                in_directory.setdefault(parent(path), []).append(path)
            for above, some in in_directory.items():
                if same := self._same_in(above, some, directories):
                    found.paths.update(same)
                    tops.add(above)  # a change in the directory changes its signature
            found.inside.update(top for top in tops - paths if not self._same(top, directories))
        return found

    def _check_inside(self, path: TreePath, system: System, tree: Directories, found: Unchanged) -> list[TreePath]:
        """Add a directory and the files directly in it to ``found``, if these and all names are as commits left them.

        Returns its subdirectories with another signature. A later commit that writes in one changes its ctime.
        """
        try:
            if open_folder(system, fd := tree.get(path)) is not None:
                return []  # the commit may have adopted a renamed directory, whose conflict copies no listing shows
            children, own = signatures_in(path, fd), signature(os.fstat(fd))
        except OSError:
            return []
        changed = [child for child, sig in children.items() if not sig or sig != self._signatures.get(child)]
        if self._names[path] != children.keys() or not self._folders.issuperset(changed):
            return []
        found.paths.update(children.keys() - self._folders)
        (found.paths if own == self._signatures.get(path) else found.inside).add(path)
        return changed

    def _same_in(self, directory: TreePath, paths: list[TreePath], directories: Directories) -> list[TreePath]:
        """Those of a directory's children that are as a commit has left them."""
        try:
            found = lstat_signatures(directories.get(directory), [name(path) for path in paths])
        except OSError:
            return []
        return [path for path, sig in zip(paths, found, strict=True) if sig and sig == self._signatures.get(path)]

    def _same(self, path: TreePath, directories: Directories) -> bool:
        sig = self._signatures.get(path)
        return bool(sig) and directories.unchanged(path, sig or b"") is not None

    def forget(self, paths: Iterable[TreePath]) -> None:
        """Call it when the index gets other entries for these paths."""
        for path in self._signatures.keys() & paths if self._signatures else ():
            del self._signatures[path]
            self._names.pop(path, None)
            self._folders.discard(path)
