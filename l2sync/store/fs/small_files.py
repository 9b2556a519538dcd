"""Reads many small files of a tree, a directory at a time."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice

from l2sync.modtree import TreePath
from l2sync.native.batch_loops import by_directory, read_files

from .open_directories import Directories


def read_small_files(directories: Directories, wanted: Sequence[tuple[TreePath, bytes]]) -> list[bytes | None]:
    """Read the first chunk of files, each given by its path and that chunk's record. None if anything is wrong."""
    found, records = list[bytes | None](), (record for _, record in wanted)
    for above, names in by_directory([path for path, _ in wanted]):
        files = list(zip(names, islice(records, len(names)), strict=True))
        try:
            found += read_files(directories.get(TreePath(above)), files)
        except OSError:
            found += [None] * len(files)
    return found
