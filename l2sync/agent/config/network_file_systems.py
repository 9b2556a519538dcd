"""Warns of trees on network file systems, where the kernel does not report the changes of other clients."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from l2sync.modtree import ancestors
from l2sync.store.fs.mount_table import mount_points, network_type

from .errors import Fault
from .file import Config, TreeSection

_REMEDY = "run the agent on the file server, or change the tree on this host only, or lower rescan_s"


def network_faults(config: Config, key: str, tree: TreeSection) -> Iterator[Fault]:
    """A warning for the tree's root, and for each mount that belongs to the tree, if it is a network file system."""
    root = Path(tree.path)
    for place in (root, *(crossed_mounts(root) if tree.cross_mounts else ())):
        with contextlib.suppress(OSError):
            if (kind := network_type(place)) is not None:
                reason = (
                    f"{place} is on a network file system ({kind}): what its other clients change is found only by "
                    "the periodic scan, and a file that they have open may be replaced"
                )
                yield Fault(config.file, key, reason, _REMEDY, fatal=False)


def crossed_mounts(root: Path) -> list[Path]:
    """The mount points below the root. Those that a user's program serves are never entered, so they are left out."""
    try:
        points, of_users = mount_points(root)
    except OSError:
        return []
    return [root / os.fsdecode(point) for point in points if of_users.keys().isdisjoint((point, *ancestors(point)))]
