"""The order in which a node sends its ordinary changes, and how they are cut into batches."""

from __future__ import annotations

from heapq import nsmallest

from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    TreePath,
    covers,
)
from l2sync.node.tree.shared_tree import SharedTree

from .pointer_batches import MAX_CHUNK_LISTS


def choose(shared: SharedTree, most_entries: int, most_bytes: int) -> tuple[list[Entry], bool]:
    """Take the next entries to send out of ``shared.unsent``. The second value: are all of them new changes made here?

    Parents come first, so that receivers can make directories before their content. An entry that is no directory any
    more comes after everything that was in it. Files that `PathFailures.withholds` are left out, and sent when
    they can be read again. Changes for which pointers wait go before all newer ones.
    """
    taken, own, size, lists, last = dict[TreePath, Entry](), dict[TreePath, bool](), 0, 0, ROOT
    awaited = [path for path in shared.unsent.pointers.blockers if path in shared.unsent.named]
    cached = shared.unsent.cache.valid(shared.tree)
    for path in nsmallest(most_entries + 1, awaited or shared.unsent.named):
        if path not in shared.unsent.named:
            continue
        entry = cached.pop(path, None) or shared.tree.get(path)
        if entry is not None and not shared.path_failures.withholds(entry):
            before = shared.delta_bases.came_from(entry)
            needed = entry.size if entry.kind is Kind.FILE and before is None else 0
            lists += len(entry.chunks)
            if taken and (len(taken) >= most_entries or size + needed > most_bytes or lists > MAX_CHUNK_LISTS):
                break
            taken[path], own[path] = entry, shared.unsent.named[path]
            size += needed
            if before is not None and (gone := _deleted(shared, before)) is not None:
                # Receivers can move the inode if both paths are in one batch. Else they copy the file.
                taken[before], own[before] = gone, shared.unsent.named.pop(before)
        del shared.unsent.named[path]
        last = path
    early = [path for path, entry in taken.items() if entry.kind is not Kind.DIR and _is_early(shared, path, last)]
    if len(early) < len(taken):  # if all are early, they are sent all the same: receivers can handle any order
        for path in early:
            shared.unsent.named[path] = own.pop(path)
            del taken[path]
    return list(taken.values()), all(own.values())


def _is_early(shared: SharedTree, path: TreePath, last: TreePath) -> bool:
    """Whether something below a path is still to be sent after everything up to ``last``."""
    if last >= path + b"0" or not shared.tree.has_children(path):  # "0" is the byte after the slash
        return False
    return any(covers(path, other) for other in shared.unsent.named)


def _deleted(shared: SharedTree, path: TreePath) -> Entry | None:
    entry = shared.tree.get(path) if path in shared.unsent.named else None
    return entry if entry is not None and entry.deleted else None
