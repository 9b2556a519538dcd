"""Keeps excluded paths out of the index (decision 150).

A deletion is made of a row whose file is missing. Without the row, no release can make one, whatever its settings.
"""

from __future__ import annotations

from l2sync.modtree import TreePath, directories_above
from l2sync.modtree.exclude_rules import ExcludeRules
from l2sync.store.index.index import Index
from l2sync.store.index.positions import drop_positions

_ROWS_AT_ONCE = 10_000


def forget_excluded(index: Index, exclude: ExcludeRules) -> None:
    """Delete the rows of excluded paths, durably. Their files stay. Raises sqlite3.Error, ValueError."""
    if not exclude:
        return
    drop_positions(index)
    paths: list[TreePath] = [path for (path,) in index.execute("SELECT path FROM entry") if exclude(path)]
    index.forget(path for path in directories_above(paths) if _lingers_for_nothing(index, path, exclude))
    paths.sort(reverse=True)  # children first, so that a crash leaves no row without its directory
    for at in range(0, len(paths), _ROWS_AT_ONCE):
        index.forget(paths[at : at + _ROWS_AT_ONCE])


def _lingers_for_nothing(index: Index, path: TreePath, exclude: ExcludeRules) -> bool:
    """Whether a deleted directory remains only for excluded paths. No commit would end that, so it is scanned anew."""
    if exclude(path) or not _lingers(index, path):
        return False
    return all(exclude(below) or _lingers(index, below) for below in index.alive(path))


def _lingers(index: Index, path: TreePath) -> bool:
    return (entry := index.entry(path)) is not None and entry.lingers
