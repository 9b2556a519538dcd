"""The order in which a node sends its ordinary changes, and how they are cut into batches."""

from __future__ import annotations

from collections.abc import Iterator

from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    TreePath,
    covers,
)
from l2sync.modtree.packed_entries import Item, PackedEntries, as_entry
from l2sync.modtree.tree import entries_at
from l2sync.node.tree.shared_tree import SharedTree

from .pointer_batches import MAX_CHUNK_LISTS


def choose(shared: SharedTree, most_entries: int, most_bytes: int) -> tuple[PackedEntries, bool]:
    """Take the next entries to send out of ``shared.unsent``. The second value: are all of them new changes made here?

    Parents come first, so that receivers can make directories before their content. An entry that is no directory any
    more comes after everything that was in it. Files that `PathFailures.withholds` are left out, and sent when
    they can be read again. Changes for which pointers wait go before all newer ones.
    """
    taken, own, size, lists, last = dict[TreePath, Item](), dict[TreePath, bool](), 0, 0, ROOT
    named = shared.unsent.named
    awaited = [path for path in shared.unsent.pointers.blockers if path in named]
    for path, item, needed, chunks in _candidates(shared, sorted(awaited or named)[: most_entries + 1]):
        if path not in named:
            continue
        if item is not None and (isinstance(item, bytes) or not shared.path_failures.withholds(item)):
            before = None if isinstance(item, bytes) else shared.delta_bases.came_from(item)
            is_known = before is not None or (named[path] and shared.delta_bases.has(chunks[:-4]))
            needed, lists = 0 if is_known else needed, lists + len(chunks)
            if taken and (len(taken) >= most_entries or size + needed > most_bytes or lists > MAX_CHUNK_LISTS):
                break
            taken[path], own[path] = item, named[path]
            size += needed
            if before is not None and (gone := _deleted(shared, before)) is not None:
                # Receivers can move the inode if both paths are in one batch. Else they copy the file.
                taken[before], own[before] = gone, named.pop(before)
        del named[path]
        last = path
    replacing = (path for path in shared.tree.with_children(taken) if as_entry(taken[path]).kind is not Kind.DIR)
    early = [path for path in replacing if _is_early(shared, path, last)]
    if len(early) < len(taken):  # if all are early, they are sent all the same: receivers can handle any order
        for path in early:
            named[path] = own.pop(path)
            del taken[path]
    return PackedEntries.of(taken.values()), all(own.values())


def _candidates(shared: SharedTree, paths: list[TreePath]) -> Iterator[tuple[TreePath, Item | None, int, bytes]]:
    """Each path with its entry, its size as a file, and its chunks. A batch may end early, so they come in steps."""
    at, step = 0, 4
    while some := paths[at : at + step]:
        found = entries_at(shared.tree, some)
        found = found.unpacking() if shared.path_failures.unreadable else shared.delta_bases.unpacking_copies(found)
        rows = zip(found.paths, found.items, found.sizes, found.chunks, strict=True)
        if len(found) == len(some):
            yield from rows
        else:
            known = {row[0]: row for row in rows}
            yield from (known.get(path, (path, None, 0, b"")) for path in some)
        at, step = at + step, 4 * step


def _is_early(shared: SharedTree, path: TreePath, last: TreePath) -> bool:
    """Whether something below a path is still to be sent after everything up to ``last``."""
    if last >= path + b"0":  # "0" is the byte after the slash
        return False
    return any(covers(path, other) for other in shared.unsent.named)


def _deleted(shared: SharedTree, path: TreePath) -> Entry | None:
    entry = shared.tree.get(path) if path in shared.unsent.named else None
    return entry if entry is not None and entry.deleted else None
