"""The interface of `Quorum`: its effects, the state that must be durable, and what the replicated state must offer.

The driver passes messages, requests and the time to :class:`l2sync.consensus.Quorum`. It then takes the effects and
carries them out **in order**. It passes no further message before the last effect is carried out, because what follows
a `Persist` relies on it. Requests of this host may be passed meanwhile.

Several messages may be passed before the effects are taken. They then cost one `Persist`, so one fsync (group commit).
A master's proposal is sent before its own `Persist`, so that all disks write at the same time. The master's own vote
counts only after its `Persist`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol, TypeAlias

import msgspec

from l2sync.base.time_units import MS

from .messages import Entry, Envelope, Fault, Member, Snapshot, Staged


@dataclass(frozen=True, slots=True)
class QuorumSettings:
    """Time-outs (ns) and bounds of a member."""

    heartbeat_interval: int = 400 * MS
    """The interval at which a master sends an accept to every member, also if there is nothing to decide."""
    commit_delay: int = 25 * MS
    """How long a master waits for the next value, which tells that the last one is decided, before it tells that."""
    awaited_delay: int = 2 * MS
    """The same if users of other hosts may wait for what was decided."""
    election_timeout: int = 1000 * MS
    """A member that has heard no master for this long starts an election. Up to half of it is added at random."""
    retry_interval: int = 300 * MS
    """The interval at which an unanswered request is sent again."""
    lease_margin: int = 200 * MS
    """The master ends a lease this much later than the holder does, and 1 % of its time: clocks differ in speed."""
    max_changes: int = 1024
    """The most changes in one entry of the log."""
    max_bytes: int = 1 << 20
    """The bytes of changes in one entry, and of entries in one message, roughly."""
    max_waiting: int = 16384
    """The most requests that wait at a master."""
    max_waiting_bytes: int = 64 << 20
    """The most bytes of these requests."""
    part_bytes: int = 1 << 20
    """The bytes of a state in one message."""
    log_entries: int = 1024
    """The entries that are kept for members that were away. A member that lacks older ones gets a snapshot."""
    log_bytes: int = 2 << 20
    """If the kept entries have more bytes than this, fewer are kept.

    For a state with more bytes than this, both bounds are larger in proportion. So a snapshot does not cost more than
    the entries that it replaces, and a member that gets a large state finds the later entries.
    """
    may_lead: bool = True
    """Whether the member may become master. A witness may not: it votes, and sends nothing but answers."""


class Ballot(msgspec.Struct, frozen=True):
    """What a member has promised and accepted. A member that forgets it may vote twice."""

    me: Member
    group: int = 0
    """The quorum's random number; 0: this host is a member of none."""
    cluster: str = ""
    instance: int = 0
    """The latest instance in which this member has voted. It accepts nothing of an earlier one."""
    master: Member | None = None
    """The member that got the vote, or the master of the instance."""
    staged: Staged | None = None


@dataclass(frozen=True, slots=True)
class Persist:
    """Write this in one transaction before the next effect is carried out."""

    ballot: Ballot
    """It replaces the ballot that was written before."""
    entries: tuple[Entry, ...] = ()
    """They follow the entries that were written before."""
    snapshot: Snapshot | None = None
    """If given, it replaces the snapshot that was written before."""
    first: int = 0
    """Entries before this sequence are deleted."""
    replaces_log: bool = False
    """All entries that were written before are deleted."""
    durable: bool = True
    """Whether it must survive a crash. If not, no fsync is needed. A durable one makes all earlier ones durable."""
    discarded: DurableState | None = None
    """The state that this write destroys, and that no other member may have. Save a copy of it first."""


class DurableState(msgspec.Struct, frozen=True):
    """What a member has written, to be passed to `Quorum` at the next start. It must never be an older copy.

    If the store finds that it is damaged, missing or older than it should be, pass None instead. The host then gets
    another incarnation, so it is another member: it has no vote until the quorum has added it again, and no vote from
    the lost log counts for it.
    """

    ballot: Ballot
    snapshot: Snapshot = Snapshot()
    entries: tuple[Entry, ...] = ()

    def after(self, told: Persist) -> DurableState:
        """The state after this was written."""
        entries = (() if told.replaces_log else self.entries) + told.entries
        if told.first and entries and entries[0].sequence < told.first:
            entries = tuple(entry for entry in entries if entry.sequence >= told.first)
        return DurableState(told.ballot, told.snapshot or self.snapshot, entries)


@dataclass(frozen=True, slots=True)
class Send:
    """Carry this to an address. It may be lost, duplicated, delayed or reordered."""

    address: str
    envelope: Envelope


@dataclass(frozen=True, slots=True)
class Answer:
    """The end of a request: its result, or the fault.

    ``unsure``: the change may have been made, or may yet be made, although no majority has answered.
    """

    request: int
    result: bytes = b""
    fault: Fault = Fault.NONE
    unsure: bool = False


Effect: TypeAlias = Persist | Send | Answer


class StateMachine(Protocol):
    """The state that the log drives. The same changes in the same order give the same state and results everywhere.

    `apply` and `read` must not raise, whatever they are given: other hosts sent it.

    Members may run different versions. So changes that earlier ones don't know are refused, until all members know
    them. Then the master has `upgrade` made, and no host of an earlier version becomes a member any more.
    """

    VERSION: int
    """The latest version of the changes that this code knows."""

    @property
    def version(self) -> int:
        """The version in force: all members know its changes."""

    def upgrade(self) -> bytes | None:
        """The change that puts the next version in force; None: nobody needs it, or there is none."""

    def apply(self, change: bytes) -> bytes:
        """Make a change; returns its result. It is kept for a while, and passed to `answer`."""

    def answer(self, result: bytes) -> bytes:
        """The answer to the client whose change had this result. So what is kept may be shorter than the answer."""

    def read(self, question: bytes) -> bytes:
        """Answer a question from the current state."""

    def snapshot(self) -> bytes:
        """The whole state."""

    def install(self, state: bytes) -> None:
        """Replace the whole state; empty: the initial one.

        Raises msgspec.DecodeError if the state can't be decoded. Then nothing is replaced.
        """

    def is_awaited(self) -> bool:
        """Whether the last changes have done something for which users of other hosts may wait."""

    def leases(self) -> Mapping[int, int]:
        """All leases, oldest first: their numbers, which only grow, and their times (ns)."""

    def renewed_by(self, question: bytes) -> int | None:
        """The lease that this question renews."""

    def ending(self, lease: int) -> bytes:
        """The change that ends a lease. Made twice, it does nothing the second time."""


@dataclass(frozen=True, slots=True)
class QuorumStatus:
    """The quorum as one member sees it."""

    cluster: str
    role: str
    """``master``, ``member``, or ``none``."""
    instance: int
    master: str | None
    """The address of the master, if it was heard within the election time-out."""
    decided: int
    """The sequence of the last entry that this member knows to be decided: the commit point."""
    members: tuple[Member, ...]
    awaited: tuple[str, ...]
    here: tuple[str, ...]
    """The addresses of members that were heard within two election time-outs, this one included."""
    known: Mapping[str, int]
    """At the master: the commit point of each member."""
    here_surely: bool = False
    """Whether ``here`` has all members that the master hears. Without a master, nobody hears all."""
    incompatible: tuple[str, ...] = ()
    """At the master: foreign members that answer heartbeats, but can't decode changes. They are not ``here``."""
    outdated: tuple[str, ...] = ()
    """At the master: awaited hosts that have answered, but are not added, because they can't decode the state."""

    @property
    def needed(self) -> int:
        """How many members are a majority."""
        return len(self.members) // 2 + 1
