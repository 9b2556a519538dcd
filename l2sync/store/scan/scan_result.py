"""The result of a scan."""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from enum import Enum, auto
from operator import attrgetter
from typing import NamedTuple, TypeAlias

from l2sync.modtree import Observation, TreePath, ancestors
from l2sync.modtree.codec import unpack_scanned
from l2sync.modtree.packed_observations import PackedObservations, Seen
from l2sync.store.fs.stat import signed_ctime

Logs: TypeAlias = Mapping[TreePath, int]
"""The paths at which an open file doesn't wait, each with the time until which that holds (monotonic, ns)."""


class Delay(Enum):
    """Why a scan has deferred a path."""

    OPEN = auto()
    """A file with new content is open for writing (decision 122)."""
    HASHING = auto()
    """A large file is being read in the background, or waits for its turn."""
    PACED = auto()
    """A large file was written a moment ago, or the scan has no room for its chunk list."""
    CHANGING = auto()
    """It changed while it was read, or met an error that is likely to pass."""
    WITHHELD = auto()
    """An opened directory, in which something is deferred."""


class Deferral(NamedTuple):
    """The outcome of a path that a scan has left to a later one. Times are monotonic, in ns.

    ``since``: when scans began to defer it; for an open file, when its new content began. An open file also has its
    ``inode``, and the time ``until`` which it waits at most.
    """

    delay: Delay
    since: int = 0
    inode: int = 0
    until: int = 0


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
    """Inode numbers of hard links, which may have names that are neither in this scan nor in the index."""
    _rewritten: set[TreePath] = field(default_factory=set, init=False)
    """See `rewritten_paths`. It is private because the class is exported."""
    _deferred: dict[TreePath, Deferral] = field(default_factory=dict, init=False)
    """See `defer`."""
    _logs: set[TreePath] = field(default_factory=set, init=False)
    """See `met_logs`."""
    _files: dict[TreePath, tuple[bytes, bytes]] = field(default_factory=dict, init=False)
    """See `packed_files`."""

    def ctime(self, path: TreePath) -> int | None:
        """The ctime of an observed path, in ns since 1970; None for any other."""
        signed = self.signatures.get(path) or self._files.get(path)
        return None if signed is None else signed_ctime(signed[0])

    def withhold(self, tops: Set[TreePath]) -> None:
        """Remove these directories, and all below them, from the result. They are to be scanned again."""
        unpack_files(self)
        for path in tops:
            defer(self, path, Deferral(Delay.WITHHELD))
        self.observations = [seen for seen in self.observations if tops.isdisjoint((seen.path, *ancestors(seen.path)))]
        told = {seen.path for seen in self.observations}
        self.signatures = {path: seen for path, seen in self.signatures.items() if path in told}
        self._rewritten &= told


def packed_files(found: ScanResult) -> dict[TreePath, tuple[bytes, bytes]]:
    """The signature and packed form of the plain files that are not among the observations, as the result's own map."""
    return found._files  # noqa: SLF001


def unpack_files(found: ScanResult) -> ScanResult:
    """Move the `packed_files` of a result to its observations, for a rule that has to see them all. Returns it."""
    if files := packed_files(found):
        found.signatures |= {path: (sig, unpack_scanned(packed)) for path, (sig, packed) in files.items()}
        found.observations += [found.signatures[path][1] for path in files]
        found.observations.sort(key=attrgetter("path"))
        files.clear()
    return found


def with_packed_files(observations: list[Observation], found: ScanResult) -> PackedObservations:
    """These observations and the `packed_files` of a result, parents first."""
    if not (files := packed_files(found)):
        return PackedObservations.of(observations)
    items: dict[TreePath, Seen] = {one.path: one for one in observations}
    items |= {path: packed for path, (_, packed) in files.items()}
    paths = sorted(items)
    return PackedObservations([items[path] for path in paths], paths)


def rewritten_paths(found: ScanResult) -> set[TreePath]:
    """The observed paths that an identical file was renamed onto, as the result's own mutable set."""
    return found._rewritten  # noqa: SLF001


def met_logs(found: ScanResult) -> set[TreePath]:
    """The changed files that were open and did not wait, as the result's own mutable set."""
    return found._logs  # noqa: SLF001


def defer(found: ScanResult, path: TreePath, deferral: Deferral) -> None:
    """Leave a path to a later scan."""
    found._deferred[path] = deferral  # noqa: SLF001
    if deferral.delay is not Delay.OPEN:
        found.unsettled.add(path)


def deferrals(found: ScanResult, before: Mapping[TreePath, Deferral], now: int) -> dict[TreePath, Deferral]:
    """The deferred paths of a result. ``before``: those of earlier scans, whose waits go on."""
    deferred = dict(found._deferred)  # noqa: SLF001
    for path in found.unsettled:
        own, last = deferred.get(path), before.get(path)
        since = now if last is None or last.delay is Delay.OPEN else last.since
        deferred[path] = Deferral(Delay.CHANGING if own is None else own.delay, since)
    return deferred
