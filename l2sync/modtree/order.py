"""The rule of order: no pointer becomes visible before a change that was made before it (decision 121).

A *pointer* is a symbolic link or a renamed path: it makes other files visible. Deletions are ordered with the pointers,
because they remove what the pointer before them led to. All other changes go first, in any order.

The origin sorts its observations by `changes_in_order`, and numbers its writes in that order. From then on, every host
reads the order from the dots: `write_order`.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import NamedTuple, Protocol

from .entry import Entry, Kind, Observation
from .paths import TreePath, ancestors, directories_above, link_targets
from .repeats import write_order
from .tree import ModTree

MAX_RENAMED = 20_000
"""The most entries in a batch with a renamed directory. Up to this size, the directory appears in one commit."""
_FIRST = (False, (0, 0))


class Moment(NamedTuple):
    """When a path got or lost its name.

    ``heard``: a time by which the watcher had reported all earlier changes (monotonic, ns). ``number``: the position of
    its event among all events; 0 if there was none. ``made``: the time itself, as far as it is known (monotonic, ns).
    """

    heard: int
    number: int
    made: int


class Change(NamedTuple):
    """An observation. ``moment`` is None if its order doesn't matter.

    ``rank`` orders the content of a renamed directory, which has one moment: files, then pointers, then deletions.
    """

    seen: Observation
    moment: Moment | None = None
    renamed: bool = False
    rank: int = 0


def changes_in_order(changes: Iterable[Change]) -> Iterator[Change]:
    """Ordinary changes, parents first; then pointers and deletions by their events, or else by their ctimes."""
    ordinary, reported, unreported = list[Change](), list[tuple[Moment, Change]](), list[tuple[Moment, Change]]()
    for change in changes:
        if change.moment is None:
            ordinary.append(change)
        else:
            (reported if change.moment.number else unreported).append((change.moment, change))
    reported.sort(key=lambda one: (one[0].number, one[1].rank, one[1].seen.path))
    unreported.sort(key=lambda one: (one[0].made, one[1].rank, one[1].seen.path))
    yield from sorted(ordinary, key=lambda change: change.seen.path)
    yield from (change for _, change in heapq.merge(unreported, reported, key=lambda one: one[0].made))


class Uncommitted(Protocol):
    """The pointers of a node that its peers have not committed yet."""

    @property
    def pending(self) -> bool:
        """Whether there are any."""

    def covers(self, path: TreePath) -> bool:
        """Whether one is at or above a path."""


def follows_pointer(seen: Observation, pointers: Uncommitted) -> bool:
    """Whether a write must not overtake an uncommitted pointer, and so is marked as one.

    A deletion may remove what the former version of a link points to. A link needs no mark.
    """
    return pointers.pending and seen.kind is not Kind.LINK and (seen.deleted or pointers.covers(seen.path))


def must_follow(entry: Entry) -> bool:
    """Whether a receiver holds an entry back with any older change that it holds back."""
    return entry.is_pointer or entry.deleted


def is_ordered(tree: ModTree, entry: Entry) -> bool:
    """Whether a node that catches up gets an entry with the pointers.

    Deletions are ordered, too. So is what replaces a directory, since it can't be committed before those below it.
    """
    return must_follow(entry) or (entry.kind is not Kind.DIR and tree.has_children(entry.path))


def paths_in_order(tree: ModTree, queued: Mapping[TreePath, bool]) -> list[TreePath]:
    """Sort pointers as they were made. Counters of different lineages can't be compared: those with links come last.

    ``queued``: for each path, whether it is a new local change. Another file in place of a directory follows only the
    paths above and below it. It may have been written again after a link to it was made.
    """
    entries = list(filter(None, map(tree.get, queued)))
    with_links = {write_order(entry)[0] for entry in entries if entry.kind is Kind.LINK}
    turns = {entry.path: ((at := write_order(entry))[0] in with_links, at) for entry in entries}
    files = (entry.path for entry in entries if entry.kind is Kind.FILE and not entry.is_pointer)
    early = {path: _FIRST for path in files if not queued[path] and tree.has_children(path)}
    for path, turn in turns.items() if early else ():
        for above in ancestors(path):
            if above in early:
                early[above] = max(early[above], turn)
            if path in early and above in turns:
                early[path] = max(early[path], turns[above])
    return sorted(turns, key=lambda path: (early.get(path, turns[path]), path in early, path))


def before_renamed_directory(batch: dict[TreePath, Entry], path: TreePath) -> dict[TreePath, Entry]:
    """The start of an ordered batch that has no room for ``path``, without the renamed directory that contains that.

    The directory then appears in one step, by the next batch. If the batch begins with it, it has to be divided.
    """
    above = set(ancestors(path))
    renamed = (at for at, entry in enumerate(batch.values()) if entry.path in above and entry.is_pointer)
    return dict(islice(batch.items(), next(renamed, 0) or None))


def links_to(paths: Iterable[TreePath], seen: Iterable[Observation]) -> list[Observation]:
    """The symbolic links that lead to one of the paths, to a directory above one, or likewise to an earlier result.

    ``paths`` is only read if there are links.
    """
    links, found = [one for one in seen if one.kind is Kind.LINK], list[Observation]()
    places = set(paths if links else ())
    places |= directories_above(places)
    for link in links:
        if not places.isdisjoint(link_targets(link.path, link.target)):
            places.update((link.path, *ancestors(link.path)))
            found.append(link)
    return found
