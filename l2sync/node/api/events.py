"""Events of the trees' disks, as the driver reports them to a node."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from l2sync.base.commit_outcome import Outcome
from l2sync.base.in_use import IN_USE
from l2sync.modtree import Entry, Kind, ModTree, Observation, TreePath
from l2sync.modtree.ignore_rules import IgnoreRules

from .settings import BatchKey, KeptBack


@dataclass(frozen=True, slots=True)
class Observed:
    """What a scan found different from the index. ``whole``: the scan covered the whole tree.

    ``more``: this is a part of a first scan; the next part follows when `ContinueScan` asks for it.
    ``unreadable``: all paths that can't be read now, whichever scan found them, with the reason.
    """

    tree: str
    observations: Sequence[Observation]
    whole: bool = False
    unreadable: Mapping[TreePath, str] = field(default_factory=dict)
    more: bool = False
    looked: tuple[TreePath, ...] | None = None
    """The paths that the scan was asked for, if it has reported everything that it found there."""
    number: int = 0
    """The number of the `Rescan` that this answers. That scan began after all disk work asked for before."""
    unwatched: frozenset[TreePath] = frozenset()
    """Paths that vanished while ignored or unreadable. They don't count as deleted by a user (decision 73)."""
    renamed: frozenset[TreePath] = frozenset()
    """The observed paths that got their name by a rename within the tree, and those below a renamed directory."""
    rewritten: frozenset[TreePath] = frozenset()
    """The observed paths that get a new version even if their state is unchanged: a file was renamed onto each."""
    deferred: frozenset[TreePath] = frozenset()
    """All paths that a scan has met, and whose results are yet to come, except files that wait for a close."""
    new_names: Mapping[TreePath, TreePath] = field(default_factory=dict)
    """In a partial tree: the new name of each renamed directory, until the index has the end of its old one."""


@dataclass(frozen=True, slots=True)
class RulesInForce:
    """The ignore rules by which a scan has judged. It precedes that scan's `Observed`.

    It comes at least if they have changed, and if the scan was of the whole tree or of an ignore file.
    """

    tree: str
    rules: IgnoreRules


@dataclass(frozen=True, slots=True)
class Prepared:
    """Answer to `Prepare`: indexes of the missing chunks, and the paths that can't be staged, with the reason."""

    tree: str
    key: BatchKey
    missing: tuple[int, ...]
    failed: Mapping[TreePath, str]


@dataclass(frozen=True, slots=True)
class Stored:
    """Answer to `Store`: ``size`` bytes were written and are no longer held in memory. The commit waits for it."""

    tree: str
    key: BatchKey
    size: int


@dataclass(frozen=True, slots=True)
class Committed:
    """Answer to `Commit`.

    ``applied`` is in place now. ``changed`` was not touched, since a user has changed it meanwhile. ``failed`` has the
    reason for each path that could not be put in place.
    """

    tree: str
    key: BatchKey
    applied: Sequence[Entry]
    changed: tuple[TreePath, ...]
    failed: Mapping[TreePath, str]
    leftovers: tuple[TreePath, ...] = ()
    """The directories that were to be deleted, and that ``applied`` has as lingering, for their ignored files."""
    outcomes: Mapping[TreePath, Outcome] = field(default_factory=dict)
    """Why each target is not in place. See `outcome`."""

    def outcome(self, path: TreePath) -> Outcome:
        """Why a target is not in place. A driver need not give ``outcomes``: the other fields then tell."""
        if path in self.outcomes:
            return self.outcomes[path]
        if path in self.failed:
            return Outcome.IN_USE if self.failed[path] == IN_USE else Outcome.FAILED
        return Outcome.CHANGED


@dataclass(frozen=True, slots=True)
class Adopted:
    """A scan found entries in place that a failed commit had put there (decision 82).

    The commit was cut short and had reported that all of it failed. The entries are in the index by now.
    """

    tree: str
    applied: tuple[Entry, ...]


@dataclass(frozen=True, slots=True)
class ChunksRead:
    """Answer to `ReadChunks`: index and bytes of each chunk; None if the file no longer has it."""

    tree: str
    key: BatchKey
    chunks: tuple[tuple[int, bytes | None], ...]


@dataclass(frozen=True, slots=True)
class DiskLook:
    """What is at a path now. ``kind`` is None for kinds that are not kept in sync; ``what`` names them."""

    kind: Kind | None
    mode: int
    uid: int
    gid: int
    size: int
    mtime_ns: int
    what: str = ""
    named_ids: tuple[int, int] | None = None
    """With owners by name: the ids that stand for the names of ``uid`` and ``gid`` in entries."""


@dataclass(frozen=True, slots=True)
class Explained:
    """Answer to `Explain`: the pattern that ignores the path or one above it, what is there, or an error."""

    tree: str
    token: int
    ignored: str | None = None
    look: DiskLook | None = None
    error: str | None = None
    unfinished: str | None = None
    """Set if a file at or below the path waits until its writer closes it: the words that follow "It is"."""
    mounted: tuple[str, ...] = ()
    """The same, if the path or its replaced file is bind-mounted."""


@dataclass(frozen=True, slots=True)
class ScansDone:
    """Answer to `AwaitScans`, with its ``asked_at``."""

    tree: str
    asked_at: int


@dataclass(frozen=True, slots=True)
class WritersChecked:
    """Answer to `CheckWriters`: the paths whose files have been closed."""

    tree: str
    closed: tuple[TreePath, ...]


@dataclass(frozen=True, slots=True)
class TakenUp:
    """Answer to `ReloadIndex`: what the index holds, as in `TreeSetup`; or, in ``error``, why it can't be read."""

    tree: str
    known: ModTree = field(default_factory=ModTree)
    replica: int = 0
    counter: int = 0
    last_in_sync_s: int | None = None
    lost: bool = False
    error: str | None = None
    kept: KeptBack | None = None
    positions: Mapping[int, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class PositionsStored:
    """Answer to `StorePositions`, with its ``epoch``. ``positions`` is None if they could not be stored."""

    tree: str
    epoch: int
    positions: Mapping[int, int] | None


@dataclass(frozen=True, slots=True)
class GaveBack:
    """Answer to `GiveBack`: the paths that could not be restored."""

    tree: str
    token: int
    missing: tuple[TreePath, ...]
    note: str = ""
    """For the user: why kept versions were refused, or came back with fewer permissions."""


@dataclass(frozen=True, slots=True)
class TreePaused:
    """The tree can't be used now: its root is gone, its disk is full or read-only. Nothing is read or written there."""

    tree: str
    reason: str
    held: bool = False
    """Whether only a user's decision ends the pause: the tree is empty, or is not the one that the index knows."""
    until: int | None = None
    """Set if a user has paused the tree: the end of the pause in seconds since 1970, or 0 if it has none."""


@dataclass(frozen=True, slots=True)
class TreeResumed:
    """The cause of the pause is gone. ``lost``: the check that is possible only now shows that the index was lost."""

    tree: str
    lost: bool = False


@dataclass(frozen=True, slots=True)
class SpaceFreed:
    """A file that was refused for lack of space would fit now."""

    tree: str


class FileGroup(NamedTuple):
    """Neighbouring ``files`` with their ``total_size``, and the path, size and mtime of the last one."""

    path: TreePath
    size: int
    mtime_ns: int
    files: int
    total_size: int


@dataclass(frozen=True, slots=True)
class ScanForecast:
    """The files that a long scan covers, by stat alone. It holds until the next one, or the scan has ``ended``."""

    tree: str
    groups: Sequence[FileGroup] = ()
    complete: bool = True
    ended: bool = False


DiskEvent: TypeAlias = (
    Observed
    | RulesInForce
    | Prepared
    | Stored
    | Committed
    | Adopted
    | ChunksRead
    | Explained
    | WritersChecked
    | ScansDone
    | GaveBack
    | TakenUp
    | PositionsStored
    | TreePaused
    | TreeResumed
    | SpaceFreed
    | ScanForecast
)
