"""Groups the changes in an undo log into deployments. It does no I/O."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from l2sync.modtree import Kind, TreePath, original_path, parent
from l2sync.modtree.codec import KIND_AT
from l2sync.schema.history import Deployment
from l2sync.store.index.undo_log import After, LogRow, Record, RowKind, existed

PAUSE_MS = 2000
"""A longer pause ends a deployment. The time that the changes after it may have taken to arrive is added."""
_BYTES_PER_MS = 10_000
_MAX_PAUSE_MS = 60_000
_MAX_PATHS = 5


@dataclass(slots=True)
class _Group:
    """A deployment, followed backwards. ``reach_ms``: the earliest time of a row that would belong to it."""

    last_ms: int
    first_ms: int = 0
    reach_ms: int = 0
    after: dict[TreePath, int] = field(default_factory=dict)
    existed: dict[TreePath, bool] = field(default_factory=dict)
    directories: set[TreePath] = field(default_factory=set)

    def add(self, path: TreePath, image: bytes, after: int) -> None:
        self.after.setdefault(path, after)
        self.existed[path] = existed(image)
        if len(image) > KIND_AT and image[KIND_AT] == Kind.DIR:
            self.directories.add(path)

    def summary(self, tree: str, author: str) -> Deployment | None:
        """None if it has only made temporary files."""
        counts = dict.fromkeys(("added", "changed", "deleted", "moved"), 0)
        paths = [path for path, after in self.after.items() if after == After.ALIVE or self.existed[path]]
        for path in paths:
            counts[("changed", "deleted", "moved")[self.after[path]] if self.existed[path] else "added"] += 1
        if not paths:
            return None
        moved = min(counts["moved"], counts["added"])
        counts.update(added=counts["added"] - moved, deleted=counts["deleted"] + counts["moved"] - moved, moved=moved)
        top = TreePath(posixpath.commonpath(paths))
        top = parent(top) if top and len(paths) == 1 and top not in self.directories else top
        return Deployment(tree, author, self.first_ms, self.last_ms, top, counts, tuple(sorted(paths)[:_MAX_PATHS]))


def deployments(rows: Iterable[LogRow], tree: str, top: TreePath, since_ms: float) -> Iterator[Deployment]:
    """The deployments at and below a path that ended since a time. Rows and results come newest first.

    Raises ValueError at a damaged row.
    """
    groups = dict[str, _Group]()
    for row in rows:
        for host, group in list(groups.items()):
            if row.at_ms < group.reach_ms or row.kind == RowKind.BOUNDARY:
                yield from filter(None, [groups.pop(host).summary(tree, host)])
        if row.at_ms < since_ms and not groups:
            return
        _add(groups, row.record(), row.at_ms, top, may_begin=row.at_ms >= since_ms)
    yield from filter(None, (group.summary(tree, host) for host, group in groups.items()))


def _add(groups: dict[str, _Group], record: Record, at_ms: int, top: TreePath, may_begin: bool) -> None:
    prefix = top + b"/" if top else b""
    reach_ms = at_ms - min(PAUSE_MS + len(record.paths) + record.size // _BYTES_PER_MS, _MAX_PAUSE_MS)
    for path, image, after, host in zip(record.paths, record.before, record.after, record.hosts, strict=True):
        if after == After.SAME_DIRECTORY or not (path.startswith(prefix) or path == top):
            continue
        if original_path(path) != path:  # nobody has deployed a conflict copy
            continue
        if (group := groups.get(host)) is None:
            if not may_begin:
                continue
            group = groups[host] = _Group(at_ms, reach_ms=reach_ms)
        group.first_ms, group.reach_ms = at_ms, min(reach_ms, group.reach_ms)
        group.add(path, image, after)
