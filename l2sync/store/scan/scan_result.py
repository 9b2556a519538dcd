"""The result of a scan."""

from __future__ import annotations

from collections.abc import Set
from dataclasses import dataclass, field

from l2sync.modtree import Observation, TreePath, ancestors
from l2sync.store.fs.stat import signed_ctime


@dataclass(slots=True)
class ScanResult:
    """What a scan has found. ``observations``: what differs from the index, parents first."""

    observations: list[Observation] = field(default_factory=list)
    signatures: dict[TreePath, tuple[bytes, Observation]] = field(default_factory=dict)
    """Signature of each observation. It goes to the index together with the entry that is made of the observation."""
    refreshed: list[tuple[TreePath, bytes]] = field(default_factory=list)
    """New signatures of files whose content is still the one that the index has."""
    unsettled: set[TreePath] = field(default_factory=set)
    """Paths that changed while they were scanned. They are to be scanned again soon."""
    unreadable: dict[TreePath, str] = field(default_factory=dict)
    """Paths that could not be scanned, with the reason."""
    blind: set[TreePath] = field(default_factory=set)
    """Paths in the index that a scan of the whole tree could not read, each with all below it (decision 73)."""
    too_little: bool = False
    """Whether the whole tree must be scanned instead, for instance because other files in a directory are ignored than
    before.
    """
    opened: frozenset[TreePath] = frozenset()
    """Directories that let in more people than before."""
    only_links: bool = False
    """Whether this portion has the next symbolic links by ctime, and the scan has reported everything else."""
    moved: set[TreePath] = field(default_factory=set)
    """Observed paths that were renamed, by their inodes. Of a renamed directory, only the directory is named."""
    transits: set[TreePath] = field(default_factory=set)
    """Transit directories that a crash has left, or that a snapshot has caught. They are to be removed."""
    unmatched_links: set[int] = field(default_factory=set)
    """Inode numbers of hard links whose other names are neither in this scan nor in the index."""
    _rewritten: set[TreePath] = field(default_factory=set, init=False)
    """See `rewritten_paths`. It is private because the class is exported."""

    def ctime(self, path: TreePath) -> int | None:
        """The ctime of an observed path, in ns since 1970; None for any other."""
        signed = self.signatures.get(path)
        return None if signed is None else signed_ctime(signed[0])

    def withhold(self, tops: Set[TreePath]) -> None:
        """Remove these directories, and all below them, from the result. They are to be scanned again."""
        self.unsettled |= tops
        self.observations = [seen for seen in self.observations if tops.isdisjoint((seen.path, *ancestors(seen.path)))]
        told = {seen.path for seen in self.observations}
        self.signatures = {path: seen for path, seen in self.signatures.items() if path in told}
        self._rewritten &= told


def rewritten_paths(found: ScanResult) -> set[TreePath]:
    """The observed paths that an identical file was renamed onto, as the result's own mutable set."""
    return found._rewritten  # noqa: SLF001
