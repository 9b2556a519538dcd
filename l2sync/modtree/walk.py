"""Walks through a tree in order, in parts. Between two parts, only the last path has to be remembered."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from .paths import ROOT, TreePath, child_path
from .tree import ModTree


def steps(path: TreePath) -> list[bytes]:
    """The sort key of paths in a walk: a directory comes right before everything in it."""
    return path.split(b"/") if path else []


def paths_after(tree: ModTree, last: TreePath, most: int) -> list[TreePath]:
    """Return the next paths with an entry after ``last``, at most ``most``. There are fewer only at the tree's end."""
    return list(islice(walk_after(tree, last), most))


def walk_after(tree: ModTree, last: TreePath) -> Iterator[TreePath]:
    """Iterate over all paths with an entry after ``last``, in order. Paths that change meanwhile may be missed."""
    place, changes = ROOT, tree.changes
    waiting: list[tuple[TreePath, Iterator[bytes]]] = []
    """The directories above the current path, each with the children that are still to be visited."""
    for step in steps(last):
        waiting.append((place, tree.children_after(place, step)))
        place = child_path(place, step)
    waiting.append((place, tree.children_after(place)))
    while waiting:
        directory, names = waiting[-1]
        child = next(names, None)
        if child is None:
            waiting.pop()
            continue
        path = child_path(directory, child)
        # A child with nothing below it has an entry, unless that was removed since the names were listed.
        if (changes == tree.changes and not tree.has_children(path)) or path in tree:
            yield path
        if tree.has_children(path):
            waiting.append((path, tree.children_after(path)))
