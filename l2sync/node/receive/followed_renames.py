"""Moves what a partial host excludes after a directory that it has renamed (decision 150). Pure.

Each node moves the entries that it has, in the commit that merges the redirect. So no content is sent, and an old name
is only given up where the commit can check that the new one is in place.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from typing import NamedTuple

from msgspec.structs import replace

from l2sync.modtree import Entry, Kind, TreePath, ancestors, as_written, merge, name, parent
from l2sync.modtree.access import Access, lets_in_more
from l2sync.modtree.acl import READ, SEARCH, WRITE
from l2sync.modtree.attribute_clock import writes
from l2sync.modtree.opened_directory import as_directory, is_closed
from l2sync.modtree.order import MAX_RENAMED
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.paths import is_too_long
from l2sync.modtree.redirects import Redirect, followed, has_followed, is_vacated, redirect_of, vacated
from l2sync.modtree.rights_version import as_confined
from l2sync.node.tree.merge_plan import MergePlan
from l2sync.node.tree.shared_tree import SharedTree


class Followed(NamedTuple):
    """The entries of a commit with those that its redirects lead to, and the new name of each path that moves."""

    entries: PackedEntries
    new_names: Mapping[TreePath, TreePath]
    unfinished: Set[TreePath] = frozenset()
    """The redirects, if more than `MAX_RENAMED` entries follow them. They are left out: the rest moves later."""


def with_followed_renames(shared: SharedTree, entries: PackedEntries) -> Followed:
    """Add to the entries of a commit what follows its redirects."""
    tree = shared.tree
    redirects = {
        entry.path: redirect
        for entry in entries.exceptions
        if entry.xattrs and (redirect := redirect_of(entry)) and not _is_overridden(entry, tree.get(entry.path))
    }
    if not (tops := tree.with_children(redirects)):
        return Followed(entries, {})
    mover = _Mover(shared, {entry.path: entry for entry in entries}, redirects)
    for path in sorted({path for top in tops for path in tree.paths(top)}):
        if len(mover.derived) >= MAX_RENAMED:
            return Followed(entries.without(redirects).unpacking() + mover.derived, mover.new_names, set(redirects))
        mover.move(path)
    return Followed(entries.unpacking() + mover.derived, mover.new_names)


def keep_old_names(plan: MergePlan, new_names: Mapping[TreePath, TreePath]) -> None:
    """If a new name was taken, the old one stays until the conflict copy is made. No other node may have the file."""
    for old, new in new_names.items():
        if copies := plan.conflict_copies.get(new):
            plan.conflict_copies.setdefault(old, set()).update(copies)


def _is_overridden(theirs: Entry, mine: Entry | None) -> bool:
    """Whether this node has merged their write before, and another has replaced or beaten it."""
    return mine is not None and mine.dot != theirs.dot and _has_seen(mine, theirs)


def _has_seen(entry: Entry | None, other: Entry) -> bool:
    return entry is not None and entry.version.counter(other.dot[0]) >= other.dot[1]


class _Mover:
    """Derives the entries for the paths of one commit, which it must be given parents first."""

    def __init__(
        self, shared: SharedTree, incoming: Mapping[TreePath, Entry], redirects: Mapping[TreePath, Redirect]
    ) -> None:
        self._shared, self._incoming = shared, incoming
        self._redirects: dict[TreePath, Redirect | None] = dict(redirects)
        self._merged: dict[TreePath, Entry | None] = {}
        self.derived: list[Entry] = []
        self.new_names: dict[TreePath, TreePath] = {}

    def move(self, path: TreePath) -> None:
        """Let this node's entry of a path follow the renames above it, if it has to and can."""
        old = self._movable(path)
        if old is None or (redirect := self._redirect_over(old)) is None:
            return
        if (new := self._destination(old)) is None or self._shared.setup.exclude(new.path):
            return
        is_new = not _has_seen(self._after_merge(new.path), new)
        if old.deleted:
            # An earlier deletion keeps a node that was away from reviving the file. One beside the new name is taken
            # for the removal of a leftover.
            standing = self._shared.tree.get(new.path)
            if is_new and (standing is None or standing.deleted):
                self._add(new)
            return
        if is_new:
            if (missing := self._missing_directories(old.path, new.path, redirect)) is None:
                return
            for directory in missing:
                self._add(directory)
            self._add(new if parent(path) in self.new_names else self._confined(new, path))
        self.derived.append(vacated(old, redirect))
        self.new_names[path] = new.path

    def _movable(self, path: TreePath) -> Entry | None:
        """A path's entry, unless the disk has something else, it is withheld, or the commit may replace it."""
        shared, mine, theirs = self._shared, self._shared.tree.get(path), self._incoming.get(path)
        if mine is None or not mine.dot[1] or is_vacated(mine):
            return None
        if path in shared.local_only.known or not shared.may_send(path):
            return None
        if theirs is None or theirs.dot == mine.dot:
            return as_written(mine)
        return as_written(mine) if as_written(theirs).deleted and not _has_seen(theirs, mine) else None

    def _after_merge(self, path: TreePath) -> Entry | None:
        """What the commit leaves at a path, by the entries derived so far. A lingering directory is a tombstone."""
        if path not in self._merged:
            mine, theirs = self._shared.tree.get(path), self._incoming.get(path)
            mine = mine and as_written(mine)
            self._merged[path] = mine if theirs is None else merge(mine, as_written(theirs)).winner
        return self._merged[path]

    def _add(self, entry: Entry) -> None:
        self._merged[entry.path] = merge(self._after_merge(entry.path), entry).winner
        self.derived.append(entry)

    def _redirect_at(self, path: TreePath) -> Redirect | None:
        if path not in self._redirects:
            entry = self._after_merge(path)
            self._redirects[path] = None if entry is None else redirect_of(entry)
        return self._redirects[path]

    def _redirect_over(self, entry: Entry) -> Redirect | None:
        """The nearest redirect above an entry whose writer lacked it: by a pattern, or as it had only just followed."""
        redirects = filter(None, map(self._redirect_at, ancestors(entry.path)))
        return next((redirect for redirect in redirects if has_followed(entry) or redirect.exclude(entry.path)), None)

    def _destination(self, entry: Entry) -> Entry | None:
        """An entry after all renames, or at the first name that has had it. None: a cycle, or too long a path."""
        used = set[TreePath]()
        while (redirect := self._redirect_over(entry)) is not None:
            entry = followed(entry, redirect)
            if redirect.old in used or is_too_long(entry.path):
                return None
            if _has_seen(self._after_merge(entry.path), entry):
                break
            used.add(redirect.old)
        return entry

    def _missing_directories(self, old: TreePath, new: TreePath, redirect: Redirect) -> list[Entry] | None:
        """Tombstones for the directories above a new name that the partial host had deleted, or had not seen.

        They linger while something is in them. None if the renamed directory is unknown, or a file is in the way.
        """
        missing = list[Entry]()
        for source, target in zip(ancestors(old), ancestors(new), strict=False):
            if self._after_merge(target) is not None:
                break
            directory = self._shared.tree.get(source)
            if directory is None or source == redirect.old or name(source) != name(target):
                return None
            missing.append(replace(followed(vacated(as_written(directory), redirect), redirect), path=target))
        above = filter(None, map(self._after_merge, ancestors(new)))
        return missing if all(entry.kind in (Kind.DIR, Kind.TOMBSTONE) for entry in above) else None

    def _confined(self, entry: Entry, old: TreePath) -> Entry:
        """A followed entry without the access that a directory above its old name withheld, and none above the new."""
        closed = [above for above in map(self._shared.tree.get, ancestors(old)) if above and is_closed(above)]
        if not closed or entry.kind is Kind.LINK or self._has_earlier_version(entry):
            return entry
        directories = map(as_directory, filter(None, map(self._after_merge, ancestors(entry.path))))
        way = frozenset((Access.of(directory), SEARCH) for directory in directories)
        for directory in closed:
            reach = way | {(Access.of(entry), READ | WRITE | SEARCH)}
            if lets_in_more(reach, (Access.of(directory), SEARCH), (entry.uid,)):
                entry = as_confined(entry, directory)
        return entry

    def _has_earlier_version(self, entry: Entry) -> bool:
        """Whether another node has moved the path, and so has confined it. Users may have opened it since."""
        there = self._after_merge(entry.path)
        return there is not None and any(there.version.counter(replica) for replica, _ in writes(entry.version))
