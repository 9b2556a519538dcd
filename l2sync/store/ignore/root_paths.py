"""The absolute paths by which a pattern may name a tree's root by mistake."""

from __future__ import annotations

import os


def root_paths(root: str | os.PathLike[str]) -> tuple[str, ...]:
    """The root as it is configured, and without links. A path that also exists in the tree is left out.

    So `/data/cache/` counts as meant in a tree at `/data` that has a directory `data`.
    """
    paths = dict.fromkeys((os.path.normpath(root), os.path.realpath(root)))
    return tuple(path for path in paths if not os.path.lexists(f"{os.fspath(root)}{path}"))
