"""Cuts a group of pointers into batches, each with what it needs to be applied (decision 121)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from l2sync.modtree import Entry, Kind, TreePath, ancestors, directories_above, parent
from l2sync.modtree.moves import Move
from l2sync.modtree.order import MAX_RENAMED, before_renamed_directory
from l2sync.node.tree.shared_tree import SharedTree

MAX_CHUNK_LISTS = 4 << 20
"""Limit in bytes of all chunk lists in a batch of several entries. Receivers use about ten times as much memory."""
_LockOver = Callable[[Entry], object]


def choose_pointers(
    shared: SharedTree, max_entries: int, max_bytes: int, lock_over: _LockOver
) -> tuple[list[Entry], bool] | Move:
    """Take the next batch from the front of the current group. The second value: are all of them new changes made here?

    ``lock_over`` returns the user's lock on an entry, or None. All entries of a batch have the same.
    A move is a batch of its own. If it is next, it is returned, and left in the queue.
    """
    group = shared.unsent.pointers.group
    taken, skipped, locks = dict[TreePath, Entry](), list[TreePath](), list[object]()
    size = lists = 0
    renames = False
    for path, entry in _with_prerequisites(shared, lock_over):
        if shared.unsent.pointers.moves and (move := shared.unsent.pointers.move_at(path)) is not None:
            if not taken:
                return move
            break
        if entry is None or shared.path_failures.withholds(entry):
            skipped.append(path)
            continue
        if entry.kind is not Kind.DIR:
            locks = [*locks[:1], lock_over(entry)]
        if entry.kind is Kind.FILE and shared.delta_bases.came_from(entry) is None:
            size += entry.size
        lists += len(entry.chunks)
        full = len(taken) >= MAX_RENAMED if renames else len(taken) >= max_entries or size > max_bytes
        if taken and (full or lists > MAX_CHUNK_LISTS or (locks and locks[0] is not locks[-1])):
            taken = before_renamed_directory(taken, path)
            break
        taken[path] = entry
        renames = renames or entry.moved or (entry.kind is Kind.DIR and entry.is_pointer)
    fresh = [group.pop(path) for path in taken]
    for path in skipped:
        del group[path]
    # A later write in a renamed directory has moved that to the next group. Its content needs it now.
    for path in directories_above({path for path, entry in taken.items() if not entry.deleted}):
        entry = shared.tree.get(path) if path in shared.unsent.pointers.waiting else None
        if entry is not None and entry.kind is Kind.DIR and not shared.path_failures.withholds(entry):
            taken[path] = entry
    return [taken[path] for path in sorted(taken)], all(fresh)


def _with_prerequisites(shared: SharedTree, lock_over: _LockOver) -> Iterator[tuple[TreePath, Entry | None]]:
    """The group in order, but each path after the directories above it, and after the content that it replaces.

    The old name of a moved file follows its new name, so that receivers still have the content. It waits no longer
    than for the next link outside a renamed directory. Under another lock it waits that long, or it would divide one.
    """
    tree, group, seen = shared.tree, shared.unsent.pointers.group, set[TreePath]()
    old_names = dict[TreePath, Entry]()

    def once(paths: Iterable[TreePath]) -> Iterator[tuple[TreePath, Entry | None]]:
        for path in paths:
            if path in group and path not in seen:
                seen.add(path)
                yield path, old_names.pop(path, None) or tree.get(path)

    def is_in_renamed_directory(path: TreePath) -> bool:
        is_unsent = (above := parent(path)) in seen or above in shared.unsent.pointers.waiting
        return is_unsent and (directory := tree.get(above)) is not None and directory.is_pointer

    for path in group:
        entry = tree.get(path)
        if entry is not None and entry.moved and len(old_names) < MAX_RENAMED:
            if path not in seen:
                old_names[path] = entry
            continue
        if entry is not None and entry.kind is Kind.LINK and not is_in_renamed_directory(path):
            yield from once(sorted(old_names, reverse=True))
        if entry is not None and not entry.deleted:
            yield from once(reversed([above for above in ancestors(path) if above in group]))
        if entry is not None and entry.kind is not Kind.DIR and tree.has_children(path):
            yield from once(reversed(tree.paths(path)))
        yield from once((path,))
        if entry is not None and (before := shared.delta_bases.came_from(entry)) in old_names:
            yield from once((before,) if lock_over(old_names[before]) is lock_over(entry) else ())
    yield from once(sorted(old_names, reverse=True))
