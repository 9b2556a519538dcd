"""Tells apart equal inode numbers: each mount has numbers of its own, and so has each Btrfs subvolume or snapshot."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Hashable

from l2sync.modtree import TreePath, ancestors, parent
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.index import Index, Row

_RECHECKED = "links_by_subvolume"


class InodeSpaces:
    """The inode spaces of one scan.

    The index has no device numbers, since they change from boot to boot. A file has that of its directory now.
    """

    def __init__(self, beneath: Beneath) -> None:
        self._beneath = beneath
        self._devices: dict[TreePath, int] = {}

    def of(self, path: TreePath) -> Hashable:
        """A key that is equal for the paths of files whose inode numbers can be compared; None in a closed place."""
        if self._beneath.closed(path):
            return None
        if (device := self._devices.get(parent(path))) is None:
            device = self._devices[parent(path)] = self._device(path)
        return device

    def beside(self, path: TreePath, rows: dict[TreePath, Row]) -> dict[TreePath, Row]:
        """Those of the rows that are in the same inode space as ``path``."""
        space = self.of(path)
        return {mate: row for mate, row in rows.items() if self.of(mate) == space}

    def _device(self, path: TreePath) -> int:
        """The device of the nearest directory above that exists."""
        for above in ancestors(path):
            with contextlib.suppress(OSError), opened(self._beneath.open(above, os.O_PATH | os.O_DIRECTORY)) as fd:
                return os.fstat(fd).st_dev
        return self._beneath.home.device


def recheck_old_links(beneath: Beneath, index: Index) -> None:
    """Once for each index: have the next scan read again the hard links whose names are in several inode spaces.

    Earlier releases took the files of a subvolume and of its snapshot for one inode.
    """
    if index.meta(_RECHECKED):
        return
    spaces = InodeSpaces(beneath)
    for paths in index.link_groups():
        if len({spaces.of(path) for path in paths} - {None}) > 1:
            index.set_signatures((path, b"") for path in paths)
    index.set_meta(_RECHECKED, "1")
