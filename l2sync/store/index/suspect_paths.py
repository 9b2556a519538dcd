"""The paths that were unread when a stale rejoin ended (decision 18), in the table ``meta``.

Earlier releases ignore the row.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from l2sync.modtree import TreePath

from .database import Database

_KEY = "suspect"
_PATH = re.compile(r"/((?:[0-9a-f]{2})*)")


def read_suspect_paths(index: Database) -> frozenset[TreePath]:
    """The stored paths."""
    return frozenset(TreePath(bytes.fromhex(one)) for one in _PATH.findall(index.meta(_KEY) or ""))


def write_suspect_paths(index: Database, paths: Iterable[TreePath]) -> None:
    """Replace all stored paths."""
    if (value := "".join(f"/{path.hex()}" for path in sorted(paths))) != (index.meta(_KEY) or ""):
        index.set_meta(_KEY, value)
