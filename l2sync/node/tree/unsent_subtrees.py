"""The directories that were made here, until all that is known of their content has been sent (decision 168)."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from l2sync.modtree import Entry, Kind, TreePath, ancestors
from l2sync.modtree.opened_directory import opens
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.modtree.subtree_parts import Part


@dataclass(slots=True)
class UnsentSubtrees:
    """The new directories of a tree, and the unit that is being sent. It is true while one is.

    It only decides what receivers commit together. Nothing is lost if it is wrong.
    """

    unsent: set[TreePath] = field(default_factory=set)
    """The new directories that are in no batch yet."""
    sent: dict[TreePath, Entry] = field(default_factory=dict)
    """Those in the parts of the unit."""
    next_part: Part = field(default_factory=lambda: Part(0, 0))
    awaited: frozenset[TreePath] = frozenset()
    """`Observed.deferred`: paths of which a scan has yet to report, such as links and files that are being hashed."""
    is_due: bool = False
    """Whether the unit ends before any other batch."""

    def __bool__(self) -> bool:
        return self.next_part.position > 0

    def are_inside(self, paths: Iterable[TreePath]) -> Iterable[bool]:
        """For each path: whether it is a new directory, or in one."""
        unsent, sent = self.unsent, self.sent
        return (
            (above := path.rpartition(b"/")[0]) in sent or above in unsent or path in unsent or path in sent
            for path in paths
        )

    def holds(self, path: TreePath) -> bool:
        """Whether receivers have no place for a path before the unit ends."""
        return path in self.sent or not self.sent.keys().isdisjoint(ancestors(path))

    def is_opened_by(self, entries: PackedEntries) -> bool:
        """Whether an entry opens a directory of the unit. Receivers first have to compare what is in that."""
        return any(opens(self.sent.get(entry.path), entry) for entry in entries.exceptions if entry.path in self.sent)

    def add_part(self, entries: PackedEntries) -> Part:
        """Make a batch the next part. The first one begins a unit."""
        self.sent |= {entry.path: entry for entry in entries.exceptions if entry.kind is Kind.DIR}
        part = self.next_part
        self.next_part = part._replace(position=part.position + 1)
        return part

    def end(self) -> Part:
        """End the unit. Returns its last part."""
        last = self.next_part._replace(is_last=True)
        self.sent, self.next_part, self.is_due = {}, Part(last.unit + 1, 0), False
        return last
