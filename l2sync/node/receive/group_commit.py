"""Group commit: a disk that is behind puts several small batches of one origin in place at once.

The cost of a small commit hardly depends on its size. One by one, batches can come faster than they are committed.
"""

from __future__ import annotations

from collections.abc import Sequence

from l2sync.modtree import Entry, Kind, Order, TreePath
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.tree.merge_plan import is_news
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.transfer import chunk_table

from .incoming_batch import IncomingBatch
from .incoming_state import ContentState

MIN_GROUP = 3
"""Fewer batches of an origin are no backlog, and are committed one by one."""


def group_of(first: IncomingBatch, ready: Sequence[IncomingBatch]) -> list[IncomingBatch]:
    """The batches that can be committed with ``first``. ``ready``: those that could be committed next, in order."""
    group, files, closed = list[IncomingBatch](), dict[TreePath, Entry](), dict[TreePath, Entry]()
    for batch in (first, *(other for other in ready if other is not first and other.key[0] == first.key[0])):
        if not _has_only_files(batch) or (batch is first and batch.content is not ContentState.IN_MEMORY):
            break
        if any(closed.get(entry.path, entry) != entry for entry in batch.closed):
            break
        older = (
            (files[entry.path], entry) for entry in batch.relevant.unpacking_at(files).exceptions if entry.path in files
        )
        if any(old != new and old.version.compare(new.version) is not Order.BEFORE for old, new in older):
            break
        if batch.content is ContentState.IN_MEMORY:
            group.append(batch)
            files.update((entry.path, entry) for entry in batch.relevant)
            closed.update((entry.path, entry) for entry in batch.closed)
    return group[1:] if len(group) >= MIN_GROUP else []


def _has_only_files(batch: IncomingBatch) -> bool:
    """Whether a batch brings only ordinary files, whose order doesn't matter, and none of them is left out."""
    if batch.failed or batch.unstaged or batch.standing or batch.has_pointers or batch.was_paused:
        return False
    others = (entry for entry in batch.relevant.exceptions if entry.kind is not Kind.FILE or entry.link_group)
    return True not in batch.relevant.deleted and all(_is_known_directory(batch.shared, entry) for entry in others)


def _is_known_directory(shared: SharedTree, entry: Entry) -> bool:
    """Whether an earlier batch has brought this directory. Each batch repeats the closed ones above its files."""
    if entry.kind is not Kind.DIR:
        return False
    return not is_news(shared.tree.get(entry.path), entry) or shared.pending.find(entry) is not None


def absorb(first: IncomingBatch, others: Sequence[IncomingBatch]) -> None:
    """Give ``first`` the newest version of each path in the group, with its content."""
    group = first, *others
    content = {batch.chunks[index]: data for batch in group for index, data in batch.unstored}
    first.group = {batch.number: frozenset(entry.path for entry in batch.relevant) for batch in group}
    first.relevant = PackedEntries.of({entry.path: entry for batch in group for entry in batch.relevant}.values())
    first.closed = tuple({entry.path: entry for batch in group for entry in batch.closed}.values())
    first.maybe_missed = any(batch.maybe_missed for batch in group)
    first.table = chunk_table(first.relevant)
    first.chunks = tuple(first.table.chunks)
    first.unstored = [(index, content[chunk]) for index, chunk in enumerate(first.chunks) if chunk in content]
