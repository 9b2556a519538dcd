"""The settings of a node, and the state in which it is given each tree."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum, IntEnum
from typing import Literal, NamedTuple, TypeAlias

from l2sync.base.time_units import MS, SECOND
from l2sync.frames import NO_OPTIONS, TreeOption
from l2sync.modtree import ModTree, TreePath
from l2sync.modtree.exclude_rules import NOTHING, ExcludeRules

BatchKey: TypeAlias = tuple[int, int]
"""The name of a batch in the whole cluster: the origin's session, and the batch's number in that session."""

Direction: TypeAlias = Literal["both", "receive", "send"]


class Duty(IntEnum):
    """The rank of an effect among those of one call: lower ones are carried out first, equal ones in their order.

    The state is durable before others hear of it. They hear of it before this host spends time on its disk.
    """

    PERSIST = 0
    SEND = 1
    DISK = 2
    NOTIFY = 3


class JoinMark(Enum):
    """Why a tree waits for its first merge with the cluster's (decision 72)."""

    EXPECTED = "expected"
    """The cluster has the tree: this host was invited, or has seen it there."""
    POSSIBLE = "possible"
    """The tree is new here, and no node has been online to say whether the cluster has it."""


class JoinRecord(NamedTuple):
    """What a first merge needs after a restart, besides its `JoinMark`."""

    inherited: tuple[tuple[int, int], ...]
    """The writes that the index had before the join, as of another cluster: each replica's highest dot."""
    uncompared: tuple[TreePath, ...] = ()
    """Once the tree has joined: the paths that were left out, because they could not be updated."""


class KeptBack(NamedTuple):
    """Deletions that are held for a user's decision.

    ``sent`` others belong to the same mass deletion and were announced before the rest was held. ``of``: how many
    entries the tree had. ``since``: when the deletion began, in seconds since 1970.
    """

    sent: int
    of: int
    since: int


@dataclass(frozen=True, slots=True)
class TreeSetup:
    """A tree at the start of a node, as its index holds it: the replica, its counter, and every known entry."""

    name: str
    path: str
    replica: int
    counter: int
    known: ModTree = field(default_factory=ModTree)
    max_delete_percent: int = 50
    """A deletion of a larger share of the entries is held; 100: none ever is."""
    brake_least: int = 20
    """A deletion of fewer entries is never held."""
    brake_grace: int = 60 * SECOND
    """How long (ns) a mass deletion waits before a user is asked: the files may come back."""
    spares: Callable[[TreePath, bool], bool] | None = None
    """Whether the deletion guard ignores the loss of a path. The second argument says whether it was a directory."""
    tombstone_days: int = 90
    """Days after which deletions are forgotten."""
    last_in_sync_s: int | None = None
    """When this tree was last in sync with the other nodes, in seconds since 1970."""
    lost: bool = False
    """Whether this node had synced the tree before, and its index was lost."""
    direction: Direction = "both"
    """Whether changes are sent to others ("send"), taken from them ("receive"), or both."""
    outage: str | None = None
    """Why the tree has stopped, with its index unread, until `ReloadIndex`; None if it works."""
    kept: KeptBack | None = None
    """The deletions that were held when the last run ended."""
    options: TreeOption = NO_OPTIONS
    """The options on which nodes must agree. The tree is synced only with nodes that have the same."""
    positions: Mapping[int, int] = field(default_factory=dict)
    """The positions that the index holds: sequence numbers by history."""
    join: JoinMark | None = None
    """Set if the tree has yet to join the cluster's."""
    join_record: JoinRecord | None = None
    """Set from the first scan of a joining tree until all of its paths are compared."""
    last_final: tuple[int, int] | None = None
    """The dot of the last `RecordLastFinal`."""
    max_conflicts: int | None = None
    """How many conflict copies of one owner a path keeps; None: all."""
    suspect: frozenset[TreePath] = frozenset()
    """Paths that were unread when the rejoin after a loss of state ended. It resumes for what is found there."""
    exclude: ExcludeRules = NOTHING
    """The paths that this host does without. ``known`` has none of them."""


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """Bounds and waiting times of one node; times in ns, sizes in bytes."""

    batch_entries: int = 1000
    batch_bytes: int = 64 << 20
    batches_in_flight: int = 2
    push_bytes: int = 1 << 20
    """New content up to this size is sent along with its entries, before any receiver asks, unless they are many."""
    small_bytes: int = 64 << 10
    """A batch with few entries, and no more content than this, is staged and committed in one wake-up."""
    read_ahead: int = 8 << 20
    reconcile_settle: int = 300 * MS
    """Root digests must differ for this long, with no batch under way, before trees are compared."""
    reconcile_every: int = SECOND
    gather: int = 20 * MS
    """How long entries that a comparison found are collected before they become a batch."""
    stage_timeout: int = 5 * SECOND
    """A batch no longer waits for a receiver that has made no progress for this long."""
    remote_wait: int = SECOND
    """How long a batch that others have waits for receivers on other segments."""
    late_timeout: int = 30 * SECOND
    """How long a batch stays open for receivers that were left behind."""
    store_backlog: int = 32 << 20
    """If more received bytes than this wait for the disk, a receiver reports no progress."""
    most_told: int = 96 << 20
    """Bytes of memory that the entries in all open batches of one peer may take."""
    most_held: int = 128 << 20
    """Bytes of incomplete data that all batches of one peer may hold, besides two of its largest chunks."""
    most_rate: int | None = None
    """Limit of the data that this node sends, in bytes per second; None: no limit."""
    copies_each: int = 60 * SECOND
    """How often conflict copies are checked, and for how long a copy must equal its file before it is removed."""
    retry_first: int = 5 * SECOND
    retry_most: int = 300 * SECOND
