"""Finds files that a restore doesn't know of, before it opens their directory: ignored ones, or those being written."""

from __future__ import annotations

import errno
import os
import stat

from l2sync.modtree import PRIVATE, TreePath, child_path
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.stat import signature, without_ctime
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index


def unindexed_file(beneath: Beneath, index: Index, top: TreePath, since_ns: int) -> TreePath | None:
    """A path below a directory that has changed since a time, and isn't as the index has it; None if there is none."""
    waiting = [top]
    while waiting:
        known = index.children(directory := waiting.pop())
        try:
            with opened(beneath.open(directory, DIRECTORY)) as fd, os.scandir(fd) as listing:
                children = [(os.fsencode(one.name), one.stat(follow_symlinks=False)) for one in listing]
        except OSError as error:
            if directory == top and error.errno == errno.ENOENT and index.entry(top) is None:
                return None
            return directory
        for child, status in children:
            if (path := child_path(directory, child)) == PRIVATE:
                continue
            if status.st_ctime_ns >= since_ns and not _is_indexed(status, known.get(path)):
                return path
            if stat.S_ISDIR(status.st_mode):
                waiting.append(path)
    return None


def _is_indexed(status: os.stat_result, known: bytes | None) -> bool:
    if known is None or stat.S_ISDIR(status.st_mode):
        return known is not None
    return without_ctime(known) == without_ctime(signature(status))
