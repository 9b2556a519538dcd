"""Lists files with their sizes, as du(1) does, far ahead of the scan that hashes them."""

from __future__ import annotations

import stat
from collections.abc import Iterable, Iterator
from contextlib import closing
from itertools import islice
from pathlib import Path
from typing import TypeAlias

from l2sync.modtree import ROOT, TreePath, ancestors, is_too_long
from l2sync.modtree.paths import child_path
from l2sync.native import read_signatures
from l2sync.native.batch_loops import by_directory
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY, NOT_THERE
from l2sync.store.fs.stat import signed_mode
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.ignore.matcher import IgnoreMatcher
from l2sync.store.root.mounts import View, entered

from .listing import names_in

_AT_ONCE = 1000
SignedFiles: TypeAlias = list[tuple[TreePath, bytes]]


class FileSizes:
    """One walk. It has descriptors of its own, opens no file and follows no link, so any thread may run it."""

    def __init__(self, root: Path, ignore: IgnoreMatcher, mounts: View) -> None:
        self.complete = True
        """Whether all directories could be read."""
        self._root, self._ignore, self._mounts = root, ignore, mounts

    def walk(self, tops: Iterable[TreePath]) -> Iterator[SignedFiles]:
        """The regular files at and below these paths with their signatures, in portions. Raises OSError."""
        wanted = set(tops)
        waiting: list[tuple[TreePath, list[bytes] | None]] = [(ROOT, None)]
        if ROOT not in wanted:
            waiting = []
            for above, some in by_directory(sorted(wanted)):
                first = child_path(TreePath(above), some[0])
                if wanted.isdisjoint(ancestors(first)) and not self._ignore.any_above(first):
                    waiting.append((TreePath(above), some))
        with closing(Beneath(self._root)) as beneath, entered(beneath, self._mounts):
            while waiting:
                directory, chosen = waiting.pop()
                try:
                    with opened(beneath.open(directory, DIRECTORY)) as fd:
                        names = (name for name, _ in names_in(fd)) if chosen is None else iter(chosen)
                        while some := list(islice(names, _AT_ONCE)):
                            files, directories = self._classify(directory, fd, some)
                            waiting += ((path, None) for path in directories)
                            yield files
                except OSError as error:
                    self.complete &= error.errno in NOT_THERE

    def _classify(self, directory: TreePath, fd: int, names: list[bytes]) -> tuple[SignedFiles, list[TreePath]]:
        """The files and the directories with these names that are not ignored."""
        prefix = directory and directory + b"/"
        files, directories = SignedFiles(), list[TreePath]()
        has_rules = self._ignore.has_rules_for(TreePath(prefix + names[0]), names)
        for name, signed in zip(names, read_signatures(fd, names), strict=True):
            path, mode = TreePath(prefix + name), signed_mode(signed)
            if stat.S_ISREG(mode) and not (has_rules and self._ignore(path, False)):
                files.append((path, signed))
            elif stat.S_ISDIR(mode) and not (is_too_long(path) or self._ignore(path, True)):
                directories.append(path)
        return files, directories
