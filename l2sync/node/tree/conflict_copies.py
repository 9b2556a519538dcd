"""Finds the conflict copies of a tree, and the file that each belongs to."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from l2sync.modtree import (
    MAX_NAME,
    Entry,
    ModTree,
    TreePath,
    child_path,
    is_conflict_copy,
    name,
    original_path,
    parent,
)

_LONG = MAX_NAME - 8
"""From this length on, in bytes, the file's name within a conflict copy's name may have been cut off."""
MANY_COPIES = 10
"""A path with so many conflict copies is crowded, even if `max_conflicts` allows more."""
_REST_NS = 30_000
"""For each copy that was grouped, the result serves so long. That is about ten times what it takes."""


class Conflict(NamedTuple):
    """A file with its conflict copies. ``standing`` is the file's entry; None if it does not exist any more."""

    path: TreePath
    standing: Entry | None
    copies: tuple[Entry, ...]


def conflicts_in(tree: ModTree) -> list[Conflict]:
    """All conflicts of a tree, by path."""
    found: dict[TreePath, list[Entry]] = {}
    for path in sorted(tree.conflicts):
        if (copy := tree.get(path)) is not None:
            found.setdefault(_original(tree, path), []).append(copy)
    return [Conflict(path, _standing(tree, path), tuple(copies)) for path, copies in sorted(found.items())]


class CrowdedPaths:
    """A cache of the paths of one tree that have many conflict copies. ``changed_at``: the tree's last change (ns)."""

    def __init__(self) -> None:
        self._found: dict[TreePath, list[TreePath]] = {}
        self._made_of = (-1, 0)
        self._least = self._rests_until = 0

    def is_current(self, tree: ModTree, changed_at: int) -> bool:
        return self._made_of == (changed_at, len(tree.conflicts))

    def of(self, tree: ModTree, changed_at: int, least: int, now: int) -> Mapping[TreePath, list[TreePath]]:
        """The paths with at least so many copies, each with these. In a tree with thousands, it may be seconds old."""
        if len(tree.conflicts) < least:
            return {}
        if least != self._least or (now >= self._rests_until and not self.is_current(tree, changed_at)):
            groups: dict[TreePath, list[TreePath]] = {}
            for copy in tree.conflicts:
                groups.setdefault(original_path(copy), []).append(copy)
            self._found = dict(sorted(group for group in groups.items() if len(group[1]) >= least))
            self._made_of, self._least = (changed_at, len(tree.conflicts)), least
            self._rests_until = now + _REST_NS * len(tree.conflicts)
        return self._found


def standing_beside(tree: ModTree, copy: TreePath) -> Entry | None:
    """The entry of the file that this is a conflict copy of; None if the file does not exist."""
    return _standing(tree, _original(tree, copy))


def _original(tree: ModTree, copy: TreePath) -> TreePath:
    path = original_path(copy)
    if len(name(copy)) < _LONG or _standing(tree, path) is not None:
        return path
    # The name was cut off. The copy belongs to the only file here with the same beginning and extension, if any.
    stem, dot, extension = name(path).rpartition(b".")
    begins, ends = (stem, dot + extension) if stem else (name(path), b"")
    beside = (child_path(parent(copy), one) for one in tree.children(parent(copy)) if one.startswith(begins))
    alike = [one for one in beside if one.endswith(ends) and not is_conflict_copy(one) and _standing(tree, one)]
    return alike[0] if len(alike) == 1 else path


def _standing(tree: ModTree, path: TreePath) -> Entry | None:
    entry = tree.get(path)
    return None if entry is None or entry.deleted else entry
