"""Lists the kept versions of this host, and the hosts whose changes are unknown."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping
from pathlib import Path

from l2sync.agent.runtime.tree_executor import TreeExecutor
from l2sync.base.display_path import display_path
from l2sync.modtree import TreePath
from l2sync.schema.requests import KeptVersion
from l2sync.schema.status import Status
from l2sync.store.history.kept_states import Absent


def kept_versions(
    tree_executors: Mapping[str, TreeExecutor],
    roots: Mapping[str, Path],
    place: tuple[str, TreePath] | None,
    since: float = 0,
) -> list[KeptVersion]:
    """Return the kept versions, oldest first. It may run in any thread. Raises OSError.

    ``place``: only those of one tree, at and below one path. ``since``: only those replaced after this time (s since
    1970).
    """
    found = []
    for tree, tree_executor in tree_executors.items():
        if place is None or place[0] == tree:
            for kept in tree_executor.store.history.versions(place[1] if place is not None else None):
                if kept.kept_ns < since * 1e9:
                    continue
                kind, name = kept.kind.name.lower(), os.fsdecode(kept.id)
                where = tree, str(roots[tree]), display_path(kept.path), kept.path
                found.append(KeptVersion(*where, name, kind, kept.size, kept.mtime_ns, kept.kept_ns))
    return sorted(found, key=lambda one: one.kept_ns)


def absent_hosts(status: Status, tree: str) -> Absent:
    """The hosts that are away or don't sync a tree now."""
    away = {one.name: one.since for one in status.attendance.away if tree in one.trees or not one.trees}
    return away | {other.node: time.time() for one in status.trees if one.name == tree for other in one.excluded}
