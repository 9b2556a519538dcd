"""What a scan is asked for, and what it returns. A scan keeps no record of the paths that it has deferred."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import NamedTuple

from l2sync.modtree import Entry, Observation, TreePath

from .scan_result import Deferral, Logs, ScanResult


@dataclass(frozen=True, slots=True)
class ScanRequest:
    """The order for a scan, or for its next part (``continues``). ``paths``: None for the whole tree."""

    paths: Set[TreePath] | None
    continues: bool = False
    in_parts: bool = True
    """Whether new directories may be returned in parts."""
    at_once: bool = False
    """Whether somebody waits for the result. Then large files are reported even while they are being written."""
    attributes_only: Set[TreePath] = frozenset()
    """The directories among the paths that need not be listed."""
    deferred: Mapping[TreePath, Deferral] = field(default_factory=dict)
    """The last outcome of each path that earlier scans have deferred. A scan defers none for ever."""
    logs: Logs = field(default_factory=dict)
    """Those of the last `ScanReport`."""
    being_sent: Sequence[Sequence[Entry]] = ()
    """The entries of the batches that a peer has yet to commit."""
    discarded: Set[TreePath] = frozenset()
    """Paths whose last result the node did not get. It may have one that the index lacks, so any state is reported."""
    renamed: Set[TreePath] = frozenset()
    """The paths that have got their names by a rename. A directory among them may be a `MovedDirectory`."""
    interlude: Callable[[], None] | None = None
    """Called after each new directory of a scan in parts. It may use `TreeStore.read_chunks`."""


class ScanReport(NamedTuple):
    """The outcome of a scan, or of a part of one (``more``). Paths that it doesn't name are as the index has them."""

    observations: Sequence[Observation]
    """What differs from the index, in its portable form: parents first, and durable on disk."""
    more: bool
    deferred: Mapping[TreePath, Deferral]
    """The paths that need another scan. One may be observed, too, if it has changed since it was read."""
    unreadable: Mapping[TreePath, str]
    """All paths that can't be read, whichever scan has met them, with the reason."""
    unwatched: frozenset[TreePath]
    """Missing paths that were ignored or unreadable before. Nobody saw a user delete them (decision 73)."""
    details: ScanResult
    logs: Logs = MappingProxyType({})
    """All known logs, whichever scan has met them."""
    retracted: frozenset[TreePath] = frozenset()
    """Old names that an earlier scan has reported, and that turn out to wait for their new names: see `old_names`."""
    new_names: Mapping[TreePath, TreePath] = MappingProxyType({})
    """See `Observed.new_names`."""
