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
    is_copy,
    is_discarded,
    name,
    original_path,
    parent,
)

_LONG = MAX_NAME - 8
"""From this length on, in bytes, the file's name within a conflict copy's name may have been cut off."""
SMALL = 256
"""Limit in bytes of small files, such as those that mark a running process or a lock."""
_MANY = 1000
"""With more conflict copies than this in a tree, those of deleted files are not looked for."""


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


def orphans(tree: ModTree, gone: Mapping[TreePath, Entry]) -> list[TreePath]:
    """The conflict copies whose files these deletions took, and that may be removed: see `CopyCleanup`."""
    if not tree.conflicts or len(tree.conflicts) > _MANY:
        return []
    return [path for path in tree.conflicts if _may_go(tree.get(path), gone.get(original_path(path)))]


def is_orphan(tree: ModTree, copy: Entry) -> bool:
    """Whether a conflict copy's file was deleted, and the copy may be removed."""
    return _may_go(copy, tree.get(_original(tree, copy.path)))


def _may_go(copy: Entry | None, file: Entry | None) -> bool:
    """Whether a conflict copy may be removed after its file.

    It must be as small as the files that programs leave while they run (pid files, lock files, links). And it must
    have the owner of the deleted file, so that no user has another's file removed by deleting his own. A file that was
    moved, or had to give way to a directory, is still in use.
    """
    if copy is None or not is_copy(copy) or file is None or not is_discarded(file):
        return False
    return copy.size <= SMALL and copy.uid == file.uid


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
