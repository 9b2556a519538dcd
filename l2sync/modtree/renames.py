"""Recognises the renames for which the kernel has reported no pair of events.

By inode: that makes the new name a pointer, or a write if it replaces a file of equal state. By content, across scans:
a path that vanished is not lost if the same thing appears elsewhere, even as a copy.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence
from itertools import islice, takewhile
from typing import TypeAlias, TypeVar

from .entry import FILE, MOVED, Entry, Observation
from .packed_entries import PackedEntries, as_entry
from .packed_observations import PackedObservations
from .paths import ROOT, TreePath, name, parent
from .tree import ModTree

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")
_REMEMBERED = 1 << 16
"""Limit of the arrivals, losses and departed files that are remembered, each. Beyond it some moves count as losses."""
_WHILE = 10_000_000_000
"""ns for which an arrival or a loss is remembered."""


Identity: TypeAlias = tuple[int, int, int | None]
"""What a rename leaves as it is: inode, size and mtime. The inode alone may belong to a new file by now."""


def renamed_by_inode(
    gone: Mapping[TreePath, Identity], found: Mapping[Identity, TreePath], is_new: Callable[[TreePath], bool]
) -> set[TreePath]:
    """The found paths that hold what a deleted path held. Of a renamed directory, only the directory is named."""
    renamed = set[TreePath]()
    for old, identity in gone.items():
        if (new := found.get(identity)) is None:
            continue
        while name(old) == name(new) and parent(old) in gone and parent(new) != ROOT and is_new(parent(new)):
            old, new = parent(old), parent(new)
            if new in renamed:
                break
        renamed.add(new)
    return renamed


def moved_content(tree: ModTree, seen: Iterable[Observation]) -> set[bytes]:
    """The chunk lists of the files that have vanished by a move. A write of one of them is the move's other half."""
    gone = (tree.get(one.path) for one in seen if one.size & MOVED and one.deleted)
    return {old.chunks for old in gone if old is not None and old.chunks}


def are_copies(tree: ModTree, seen: Collection[Observation], gone: Container[TreePath], limit: int) -> bool:
    """Whether all are deleted paths, and fewer than ``limit`` lack an equal entry of the same name elsewhere.

    A directory swap leaves those if no watcher sees it: the old release gets the name that the one before it had.
    ``gone``: paths of the tree that have vanished. This goes through the whole tree.
    """
    if not all((tree.get(one.path) or one).deleted for one in seen):
        return False
    living = (one for one in tree.entries(ROOT) if not one.deleted and one.path not in gone)
    present = {(name(one.path), one.mtime_ns, likeness(one)) for one in living}
    return sum((name(one.path), one.mtime_ns, likeness(one)) not in present for one in seen) < limit


class RenameTargets:
    """Recognises a rename onto a file of equal state.

    It changes nothing at its target, but has to be a write there. Else it would be a mere deletion of its source, and
    two hosts that rename in opposite directions would delete both names.
    """

    def __init__(self) -> None:
        self._departed: set[Identity] = set()
        """The files that were deleted while other paths could not be scanned, until they turn up."""

    def is_target(self, identity: Identity, at_sources: Iterable[Identity | None]) -> bool:
        """Whether a file has come from another path. ``at_sources``: what is now where the index has that file.

        The inode doesn't tell whether it has left such a path: a restore from a backup shuffles inodes.
        """
        return identity in self._departed or any(now is None or now[1:] != identity[1:] for now in at_sources)

    def scanned(self, gone: Collection[Identity], found: Iterable[Identity], complete: bool) -> None:
        """A scan has ended. ``complete``: no path is left to a later one."""
        if complete or len(self._departed) + len(gone) > _REMEMBERED:
            self._departed.clear()
        if not complete:
            self._departed.update(islice(gone, _REMEMBERED))
        if self._departed:
            self._departed.difference_update(found)


class Moves:
    """Recent arrivals in a tree, and losses that wait to be judged.

    Invariant: one arrival accounts for one loss. Of several that look the same, it is the one with the same name.
    """

    def __init__(self) -> None:
        self._come = _Places()
        self._gone = _Places()

    def look(self, now: int, goes_on: bool) -> None:
        """A scan has ended, or a part of it (``goes_on``): then the next part may show where things were moved to."""
        for places in (self._come, self._gone):
            places.now = now
            if not goes_on:
                places.expire(now - _WHILE)

    def stand(self, paths: Iterable[TreePath]) -> None:
        """These paths exist, so they are not lost."""
        self._gone.forget(paths)

    def came(self, seen: Collection[Observation]) -> list[TreePath]:
        """These observations are new paths. Returns the paths that they were moved from, as far as those are known."""
        taken = self._gone.take(seen)
        self._come.add(PackedObservations.of(seen).without(taken))
        return list(taken.values())

    def went(self, *gone: Mapping[TreePath, Observation]) -> Collection[TreePath]:
        """These paths have vanished. Returns those that were moved, and gives earlier arguments the first choice.

        An arrival that has vanished again accounts for no loss.
        """
        for some in gone:
            self._come.forget(some)
        moved = set[TreePath]()
        for some in gone:
            moved.update(self._come.take(some.values()))
        return moved

    def watch_for(self, gone: Iterable[Observation]) -> None:
        """These losses wait to be judged. They may still turn out to be moves."""
        self._gone.add(gone)

    def settle(self) -> None:
        """The losses were judged: forget them."""
        self._gone = _Places()


class _Places:
    """Paths, found by what is or was there; each with the time (ns) when it was recorded."""

    def __init__(self) -> None:
        self.now = 0
        self._noted: dict[TreePath, tuple[int, int]] = {}
        self._alike: dict[int, dict[bytes, dict[TreePath, None]]] = {}
        """By what identifies the thing, then by name: the paths."""
        self._unsorted = deque[tuple[Sequence[Observation], int]]()
        """Later additions, with their times. Mostly nothing is looked for before they expire."""
        self._unsorted_count = 0

    def add(self, seen: Iterable[Observation]) -> None:
        if some := PackedObservations.of(seen)[: max(0, _REMEMBERED - len(self._noted) - self._unsorted_count)]:
            self._unsorted.append((some, self.now))
            self._unsorted_count += len(some)

    def _sort(self) -> None:
        unsorted, self._unsorted, self._unsorted_count = self._unsorted, deque(), 0
        for some, added_at in unsorted:
            for one in some:
                self._remove((one.path,))
                face = likeness(one)
                self._noted[one.path] = face, added_at
                self._alike.setdefault(face, {}).setdefault(name(one.path), {})[one.path] = None

    def take(self, wanted: Collection[Observation]) -> dict[TreePath, TreePath]:
        """For each thing that is known at another path: that path. It is then forgotten."""
        found: dict[TreePath, TreePath] = {}
        if wanted and self._unsorted:
            self._sort()
        wanted = list(wanted) if self._noted else ()
        for by_name in True, False:
            for one in wanted:
                alike = self._alike.get(likeness(one)) if one.path not in found else None
                if alike:
                    paths = alike.get(name(one.path) if by_name else _last(alike))
                    if paths:
                        found[one.path] = _last(paths)
                        self.forget((found[one.path],))
        return found

    def forget(self, paths: Iterable[TreePath]) -> None:
        if self._unsorted and (paths := list(paths)):
            self._sort()
        self._remove(paths)

    def _remove(self, paths: Iterable[TreePath]) -> None:
        for path in paths if self._noted else ():
            if (noted := self._noted.pop(path, None)) is None:
                continue
            alike = self._alike[noted[0]]
            del alike[name(path)][path]
            if not alike[name(path)]:
                del alike[name(path)]
            if not alike:
                del self._alike[noted[0]]

    def expire(self, before: int) -> None:
        while self._unsorted and self._unsorted[0][1] < before:
            self._unsorted_count -= len(self._unsorted.popleft()[0])
        self._remove([path for path, _ in takewhile(lambda noted: noted[1][1] < before, self._noted.items())])


def _last(some: dict[_Key, _Value]) -> _Key:
    """The last key. It is found at once even after many deletions, which the first one is not."""
    key, value = some.popitem()
    some[key] = value
    return key


def likenesses(entries: PackedEntries) -> list[int]:
    """The `likeness` of each entry."""
    pairs = zip(entries.items, entries.chunks, strict=True)
    return [hash((FILE, chunks, b"")) if chunks else likeness(as_entry(item)) for item, chunks in pairs]


def likeness(one: Observation | Entry) -> int:
    """What identifies a thing after a move: its content; or, without content, its time, which a move doesn't change."""
    if one.chunks or one.target:
        return hash((one.kind, one.chunks, one.target))
    return hash((one.kind, one.mtime_ns, one.rdev))
