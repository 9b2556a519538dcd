"""A kept version, and its place in the private directory."""

from __future__ import annotations

import msgspec

from l2sync.modtree import PRIVATE, Kind, TreePath

AREA = PRIVATE + b"/versions"


class Kept(msgspec.Struct, frozen=True, gc=False):
    """A kept version. ``kept_ns``: when it was replaced, in ns since 1970. ``cost``: bytes that it counts."""

    path: TreePath
    id: bytes
    kind: Kind
    size: int
    mtime_ns: int
    kept_ns: int
    cost: int

    @property
    def place(self) -> TreePath:
        """Its path below the root."""
        return TreePath(AREA + b"/" + self.path + b"/" + self.id)
