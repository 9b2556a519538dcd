"""The plan of a commit: which paths must change so that a batch is merged into this node's tree. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush
from typing import NamedTuple, cast

from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    ModTree,
    Resolution,
    Target,
    TreePath,
    as_written,
    child_path,
    copy_of,
    is_moved_aside,
    lingering,
    merge,
    moved_aside,
    parent,
)
from l2sync.modtree.merge import supersedes
from l2sync.modtree.packed_entries import NO_ENTRIES, PackedEntries
from l2sync.modtree.packed_merge import Comparison, Relation, compare_with, merge_concurrent
from l2sync.modtree.paths import parents

_DIR = Kind.DIR


class MergeRule(NamedTuple):
    """How a tree's entries are merged with another node's. The default is the winner rule."""

    one: Callable[[Entry | None, Entry], Resolution] = merge
    packed: Callable[[Sequence[bytes], PackedEntries], list[bytes] | None] = merge_concurrent
    """The same for packed files that are `Relation.CONCURRENT`. It returns None if they have to be unpacked."""
    unpacks: frozenset[Relation] = frozenset()
    """The relations for which ``one`` may have another outcome than the winner rule, and must be asked."""
    blind: frozenset[TreePath] = frozenset()
    """The directories that are replaced by a host which excludes some of their content."""


WINNER_RULE = MergeRule()


def is_news(mine: Entry | None, theirs: Entry) -> bool:
    """Whether their entry says anything that ours does not include already."""
    if mine is None:
        return True
    # Merges in another order can give one version two authors. The winner rule decides between them (decision 28).
    return not supersedes(mine, theirs) and mine != theirs


@dataclass(slots=True)
class MergePlan:
    """The targets of a commit by path, as a layer over the tree. The tree stays as it is until the disk has committed.

    ``below`` holds, for each directory, the children that have targets or lead to one.
    """

    tree: ModTree
    yields: bool = False
    """Whether directories and deletions without a version give way even to what has no version on the other nodes.

    That is so in a receive-only tree. It doesn't send such entries, so nobody else could take them over.
    """
    rule: MergeRule = WINNER_RULE
    targets: dict[TreePath, Entry] = field(default_factory=dict)
    below: dict[TreePath, set[TreePath]] = field(default_factory=dict)
    conflict_copies: dict[TreePath, set[TreePath]] = field(default_factory=dict)
    """For each path, the conflict copies of what its target replaces, or of a version that loses to it."""
    gave_way: set[TreePath] = field(default_factory=set)
    """Targets that other nodes may not know: files that gave way to a directory, their copies, and kept rights."""
    files: PackedEntries = NO_ENTRIES
    """Packed files in living directories, and packed deletions. They depend on no target, and are not ``targets``."""
    expected: Sequence[bytes | None] = ()
    """The packed entry that the tree has at the path of each of the ``files``, if any."""
    postponed: set[TreePath] = field(default_factory=set)
    """Entries that are left out because the directory that they replace still has content."""

    _standing: dict[TreePath, Entry | None] = field(default_factory=dict)
    _deleted: set[TreePath] = field(default_factory=set)
    """The paths of the deletions among the ``files``."""

    def view(self, path: TreePath) -> Entry | None:
        return self.targets.get(path) or self.standing(path)

    def standing(self, path: TreePath) -> Entry | None:
        """The tree's entry at a path. It is looked up once."""
        if path in self._standing:
            return self._standing[path]
        entry = self._standing[path] = self.tree.get(path)
        return entry

    def take(self, theirs: Entry) -> None:
        """Merge one entry of another node. Conflict copies of the version that loses become targets too.

        If something is at a conflict copy's path already, the two are merged in turn. The copy's name contains its
        version, so only a file that a user has put there can be in the way. Each such file is met once, so this ends.
        """
        if theirs.path not in self.targets and self.standing(theirs.path) is None:
            self._set_target(as_written(theirs))
            return
        waiting = [theirs]
        while waiting:
            theirs = waiting.pop()
            mine = self.view(theirs.path)
            if not is_news(mine, theirs):
                continue
            ours = as_written(mine) if mine is not None and self._counts(mine) else None
            result = self.rule.one(ours, as_written(theirs))
            self._set_target(result.winner)
            copies = result.copies
            if mine is not None and is_moved_aside(mine, theirs):
                # The node that moved it aside has the copy, too, but may be offline before any other has fetched it.
                copies = (*copies, copy_of(mine))
            if copies:
                self.conflict_copies.setdefault(theirs.path, set()).update(copy.path for copy in copies)
                waiting += copies

    def take_packed(self, compared: Comparison) -> None:
        """Merge packed entries, after all others. Each must say something new."""
        paths = compared.entries.paths
        unusual = {path for path in parents(paths) if not _is_living_directory(self.view(path))}
        if unusual or not self.below.keys().isdisjoint(paths):
            unknown = {path for path in unusual if self.standing(path) is None}
            pairs = zip(paths, compared.entries.deleted, strict=True)
            compared = compared.unpacking(
                [path in self.below or parent(path) in (unknown if deleted else unusual) for path, deleted in pairs]
            )
        for entry in compared.entries.exceptions:
            self.take(entry)
        compared = compared.packed()
        if Relation.CONCURRENT in compared.relations:
            compared = self._resolve(compared)
        self.files, self.expected = compared.entries, compared.before
        self._deleted = set(self.files.deleted_paths())
        if not self.below.keys().isdisjoint(self.files.paths):
            self.unpack()

    def _resolve(self, compared: Comparison) -> Comparison:
        """Replace the concurrent entries by their winners. Those that can't stay packed become targets."""
        mask = compared.having((Relation.CONCURRENT,))
        concurrent = compared.select(mask)
        if (winners := self.rule.packed(cast(list[bytes], concurrent.before), concurrent.entries)) is None:
            for entry in concurrent.entries:
                self.take(entry)
            return compared.select([not one for one in mask])
        each, items = iter(winners), zip(compared.entries.items, mask, strict=True)
        compared = Comparison.of(
            PackedEntries.of([next(each) if one else item for item, one in items]), compared.before
        )
        for entry in compared.entries.exceptions:
            self._set_target(entry)
        return compared.packed()

    def unpack(self) -> None:
        """Move the packed ``files`` to the ``targets``, for a rule that has to see them all."""
        files, self.files, self.expected = self.files, NO_ENTRIES, ()
        self._deleted = set()
        for entry in files:
            self._set_target(entry)

    def _counts(self, mine: Entry) -> bool:
        """Whether our entry can win, or leave a conflict copy."""
        return not self.yields or bool(mine.version.dots) or mine.kind not in (Kind.DIR, Kind.TOMBSTONE)

    def _spare(self, path: TreePath, copy: Entry) -> None:
        self.conflict_copies.setdefault(path, set()).add(copy.path)
        self.take(copy)

    def settle(self) -> None:
        """Make sure that whatever exists has a directory above it, and that deleted directories go when they are empty.

        So a deletion that arrives in parts, in any order, ends as it was meant, and no node makes a version for it
        (decision 63).
        """
        places = parents(self._deleted).union(self.below)
        places.update(self.tree.with_children(self.targets))
        places.update(path for path, entry in self.targets.items() if entry.kind is _DIR and entry.lingers)
        waiting = [(-len(path), path) for path in places]
        heapify(waiting)  # longest paths first: the content of a directory is settled before the directory
        last = None
        while waiting:
            path = heappop(waiting)[1]
            if path != last and self._settle(path) and path != ROOT:
                heappush(waiting, (-len(parent(path)), parent(path)))
            last = path

    def _settle(self, path: TreePath) -> bool:
        """Make a path what the things below it need. Returns whether the directory above may be affected."""
        if (entry := self.view(path)) is None:
            return True
        if entry.kind is Kind.DIR and not entry.lingers:
            return False
        lives = self._has_living_children(path)
        if lives == entry.lingers:
            return False
        if not lives:
            self._set_target(as_written(entry))
        elif entry.deleted:
            self._set_target(lingering(entry))
        else:
            self._give_way(path, entry)
        return True

    def _give_way(self, path: TreePath, entry: Entry) -> None:
        """Something exists below a path that is no directory now.

        If the directory was there before, it stays for the time being: either the deletions of its content are on
        their way, or the node that sent the entry will hear of that content. Else both are kept.
        """
        before = self.standing(path)
        if before is not None and before.kind is Kind.DIR and path not in self.rule.blind:
            del self.targets[path]
            self.postponed.add(path)
            self.below[parent(path)].discard(path)
            return
        copy = copy_of(entry)
        self._spare(path, copy)
        self._set_target(lingering(moved_aside(entry)))
        # Both together: whoever hears that the file had to go would else remove it, and get the copy later or never.
        self.gave_way |= {path, copy.path}

    def _has_living_children(self, path: TreePath) -> bool:
        if any(self._lives(child) for child in self.below.get(path, ())):
            return True
        return any(self._lives(child_path(path, name)) for name in self.tree.undeleted_children(path))

    def _lives(self, path: TreePath) -> bool:
        """Whether something exists at a path; or below it, if the path itself is unknown."""
        if path in self._deleted:
            return False
        entry = self.view(path)
        return self._has_living_children(path) if entry is None else not entry.deleted

    def _set_target(self, entry: Entry) -> None:
        self.targets[entry.path] = entry
        path = entry.path
        while path:
            child, path = path, parent(path)
            if path in self.below:
                self.below[path].add(child)
            else:
                self.below[path] = {child}
            if path in self.targets or self.standing(path) is not None:
                break

    def as_targets(self) -> list[Target]:
        """The targets that differ from the tree, parents first."""
        return [
            Target(self.targets[path], known)
            for path in sorted(self.targets)
            if (known := self.standing(path)) != self.targets[path]
        ]


def make_plan(
    tree: ModTree,
    entries: Iterable[Entry],
    yields: bool = False,
    rule: MergeRule = WINNER_RULE,
    compared: Comparison | None = None,
) -> MergePlan:
    """Plan the merge of a batch's entries into this node's tree. ``yields``: see `MergePlan`.

    ``compared``: a comparison with the tree as it is now, without stale entries. It is used if it has these entries.
    """
    plan = MergePlan(tree, yields, rule)
    if compared is None or compared.entries is not entries:
        compared = compare_with(tree, entries).without_stale()
    if rule.unpacks:
        compared = compared.unpacking(compared.having(rule.unpacks))
    for entry in compared.entries.exceptions:
        plan.take(entry)
    if compared.entries.has_packed:
        plan.take_packed(compared.packed())
    plan.settle()
    return plan


def _is_living_directory(entry: Entry | None) -> bool:
    return entry is not None and entry.kind is _DIR and not entry.lingers
