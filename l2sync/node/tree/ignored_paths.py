"""The paths of a tree that this node ignores, and its placeholders for those that peers have (decision 161)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence, Set

from l2sync.base.display_path import display_path
from l2sync.modtree import (
    Entry,
    Kind,
    ModTree,
    TreePath,
    as_written,
    covers,
    directories_above,
    moved_aside,
    name,
    parent,
)
from l2sync.modtree.exclude_rules import IGNORE_FILE
from l2sync.modtree.ignore_rules import NO_RULES, IgnoreRules
from l2sync.modtree.merge import supersedes
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.padded_tree import PaddedTree

_MAX_NAMED = 5
_NONE = frozenset[TreePath]()


class IgnoredPaths:
    """What one tree ignores.

    Invariant: the tree has no entry of an ignored path once `take_due` was obeyed. A peer's entry there is kept as a
    *placeholder*: in memory, in a copy of the tree that serves only comparisons. A placeholder is never sent. It is
    dropped if a peer turns out to differ from it, so it lasts only while a node that has the path confirms it.
    """

    def __init__(self, tree: ModTree) -> None:
        self.rules = NO_RULES
        self.unchecked: set[TreePath] = set()
        """Paths whose entries may be ignored."""
        self.arrived_files: set[TreePath] = set()
        """Ignore files that commits have changed, and whose scan is yet to be asked for."""
        self.changes = 0
        """How often placeholders may have been added or dropped."""
        self._tree = tree
        self._padded: PaddedTree | None = None
        self._are_rules_outdated = self._have_rules_changed = False

    # --- rules ------------------------------------------------------------------------------------

    def set_rules(self, rules: IgnoreRules) -> bool:
        """Take the rules that a scan has found in force. Returns whether they have changed."""
        changed = rules.differences(self.rules)
        self.rules, self._are_rules_outdated = rules, rules.is_provisional
        for top in changed:
            self.unchecked.update(rules.candidates_in(self._tree, top))
        self._have_rules_changed |= bool(changed)
        if changed or rules.is_provisional:
            self._drop_placeholders()
        return bool(changed)

    def note_scanned(self, paths: Sequence[TreePath]) -> bool:
        """These paths have got new versions. Their scan may be older than the rules.

        Returns whether they come with a change of the rules, which peers may have yet to make.
        """
        self.unchecked |= self.rules.candidates(paths)
        have_changed, self._have_rules_changed = self._have_rules_changed, False
        return have_changed or bool(_ignore_files(paths))

    def note_committed(self, paths: Sequence[TreePath]) -> None:
        """A commit has changed these paths.

        An ignore file among them may end a rule. Until it is read, no placeholder lets peers think that nothing lacks.
        """
        if not self.rules:
            return
        self.unchecked |= self.rules.candidates(paths)
        if files := _ignore_files(paths):
            self.arrived_files.update(files)
            self._are_rules_outdated = True
            self._drop_placeholders()

    def note_leftovers(self, paths: Collection[TreePath]) -> None:
        """A commit, whose entries the tree has by now, has let these directories linger for their ignored files."""
        self._pad().add_leftovers(paths)

    def note_emptied(self, path: TreePath) -> None:
        """A deleted directory may have lost its last ignored file. The next comparison tries its removal again."""
        if path in self.leftovers:
            self._pad().discard_leftover(path)

    def take_due(self) -> list[TreePath]:
        """The ignored paths among the ``unchecked`` ones. The caller takes them out of the tree."""
        entries, self.unchecked = filter(None, map(self._tree.get, self.unchecked)), set()
        return sorted(entry.path for entry in entries if self.rules.covers(entry.path, entry.kind))

    def why(self, path: TreePath) -> str | None:
        """The pattern that ignores a path, as the kind of file that peers have there; None if none does."""
        entry = self.compared.get(path)
        pattern = self.rules.why(path, Kind.TOMBSTONE if entry is None else entry.kind)
        return None if pattern is None else pattern.decode(errors="backslashreplace")

    # --- incoming entries -------------------------------------------------------------------------

    def without_ignored(self, entries: PackedEntries, host: str) -> PackedEntries:
        """The entries that are to be merged with the tree. The ignored ones become placeholders instead.

        If ``host``, which is this one, has put a file in place of a directory whose ignored content peers have, an
        entry is added by which the file gives way. They would else wait for that content's deletion for ever.
        """
        entries = entries.without(self._outdated_tombstones(entries))
        self._drop_placeholders(entries.paths)
        entries += self._in_the_way(entries)
        if not (candidates := self.rules.candidates(entries.paths)):
            return entries
        listed = entries.select([path in candidates for path in entries.paths])
        paths = {entry.path for entry in listed if self.ignores(entry)}
        ignored = entries.select([path in paths for path in entries.paths])
        self._add_placeholders(ignored)
        above = filter(None, map(self._tree.get, sorted(directories_above(ignored.alive().paths))))
        files = [entry for entry in above if entry.kind not in (Kind.DIR, Kind.TOMBSTONE) and entry.host == host]
        return entries.without(paths) + [moved_aside(file) for file in files]

    def ignores(self, theirs: Entry) -> bool:
        """Whether a peer's entry is not to be merged with the tree."""
        return self.rules.covers(theirs.path, theirs.kind) and not self._meets_own(theirs)

    def _outdated_tombstones(self, entries: PackedEntries) -> set[TreePath]:
        """The paths of the tombstones that a placeholder supersedes.

        A rule for directories lets them pass, so hosts that have it would keep taking each other's placeholders away.
        """
        if not (placeholders := self.placeholders):
            return set()
        deleted = placeholders & ({*entries.paths} - {*entries.alive().paths})
        tombstones = entries.select([path in deleted for path in entries.paths])
        pairs = ((self.compared.get(entry.path), entry) for entry in tombstones)
        return {theirs.path for placeholder, theirs in pairs if placeholder and supersedes(placeholder, theirs)}

    def _in_the_way(self, entries: PackedEntries) -> list[Entry]:
        """The deletions of the `leftovers` below files among these entries. Else the files would wait in silence."""
        if not (leftovers := self.leftovers) or not (above := directories_above(leftovers).intersection(entries.paths)):
            return []
        listed = entries.select([path in above for path in entries.paths])
        files = [entry.path for entry in listed if entry.kind not in (Kind.DIR, Kind.TOMBSTONE)]
        below = (path for path in sorted(leftovers - {*entries.paths}) if any(covers(file, path) for file in files))
        return [as_written(entry) for entry in map(self._tree.get, below) if entry is not None]

    def _meets_own(self, theirs: Entry) -> bool:
        """Whether the path has a living or a later entry here, as it can if a rule is only for one kind of file."""
        mine = self._tree.get(theirs.path)
        return mine is not None and (not mine.deleted or supersedes(mine, theirs))

    def _add_placeholders(self, entries: PackedEntries) -> None:
        if entries and not self._are_rules_outdated:
            self._pad().add(entries)

    def _pad(self) -> PaddedTree:
        if self._padded is None:
            self._padded = PaddedTree(self._tree)
        self.changes += 1
        return self._padded

    def _drop_placeholders(self, paths: Iterable[TreePath] | None = None) -> None:
        if self._padded is not None:
            self._padded.discard(self._padded.placeholders if paths is None else paths)
            self.changes += 1

    # --- comparisons ------------------------------------------------------------------------------

    @property
    def compared(self) -> ModTree:
        """The tree with its placeholders. It must not be changed, and is outdated once the tree is."""
        if self._padded is None:
            return self._tree
        self._padded.refresh()
        return self._padded

    @property
    def placeholders(self) -> Set[TreePath]:
        """The paths that have a placeholder. `compared` has their entries."""
        return tree.placeholders if isinstance(tree := self.compared, PaddedTree) else _NONE

    def sendable(self, paths: list[TreePath]) -> list[TreePath]:
        """A peer lacks what `compared` has at these paths: drop their placeholders. Returns the tree's own paths."""
        if self._padded is None:
            return paths
        self._drop_placeholders(paths)
        return [path for path in paths if path in self._tree]

    def as_compared(self, entries: PackedEntries) -> PackedEntries:
        """The tree's entries as peers are to get them: the `leftovers` as tombstones."""
        if not (leftovers := self.leftovers) or leftovers.isdisjoint(entries.paths):
            return entries
        return PackedEntries.of([as_written(entry) if entry.path in leftovers else entry for entry in entries])

    def in_step(self) -> None:
        """All peers have the same digest: free the copy if it isn't needed. Building it again may take seconds."""
        if self._padded is not None and not (self.placeholders or self.leftovers):
            self._padded.close()
            self._padded = None

    # --- for users --------------------------------------------------------------------------------

    @property
    def leftovers(self) -> Set[TreePath]:
        """The deleted directories that linger here only for their ignored files."""
        return tree.leftovers if isinstance(tree := self.compared, PaddedTree) else _NONE

    def warnings(self) -> tuple[str, ...]:
        """A sentence that names the topmost `leftovers`, if there are any."""
        leftovers = self.leftovers
        if not (paths := sorted(path for path in leftovers if parent(path) not in leftovers)):
            return ()
        more = f" and {len(paths) - _MAX_NAMED:,} more" if len(paths) > _MAX_NAMED else ""
        names = ", ".join(map(display_path, paths[:_MAX_NAMED])) + more
        return (f"{names}: deleted on another host, and kept here for its ignored files; remove it if they can go",)


def _ignore_files(paths: Sequence[TreePath]) -> list[TreePath]:
    """Those of the paths that have the name of an ignore file."""
    return [path for path in paths if name(path) == IGNORE_FILE] if IGNORE_FILE in b"\0".join(paths) else []
