"""Recovery from a lost majority: one host continues the log as its only member (decision 128).

The new log keeps the quorum's number, and begins far beyond the old one, with the other members awaited. To them it
looks as if they were removed long ago. So the ordinary protocol makes them drop their logs, in every release.
"""

from __future__ import annotations

import msgspec

from .api import DurableState, QuorumSettings, StateMachine
from .foreign import is_foreign
from .log import Log
from .messages import Changes, Member, Number, Snapshot

BALLOT_JUMP = 1 << 20
"""More elections than a lost majority is likely to have held, and far less than `MAX_LEAP`."""
_COUNTER_JUMP = 1 << 32


class Backup(msgspec.Struct, frozen=True):
    """All that a member has, but for its identity and its vote."""

    group: int
    cluster: str
    instance: Number
    snapshot: Snapshot
    created_at: float = 0
    """When its file was written, in seconds since 1970; 0: unknown."""


def jump(counter: int, wall_time_us: int) -> int:
    """A number beyond all that a lost majority may have counted to from ``counter``.

    No quorum makes a million changes a second, so no counter overtakes the time in microseconds. Unlike a fixed step,
    that also holds against earlier recoveries that a backup knows nothing of. The step is for a clock that is behind.
    """
    return wall_time_us if wall_time_us > counter + 1 else counter + _COUNTER_JUMP


def backup_of(state: DurableState, machine: StateMachine, with_accepted: bool) -> Backup:
    """Copy a member's state, also into the new ``machine``.

    ``with_accepted``: with the changes that it has accepted for the open slot. They may have been decided and
    acknowledged just before the leader was lost.
    """
    log, ballot = Log(machine, state.snapshot, state.entries, QuorumSettings()), state.ballot
    staged = ballot.staged
    if with_accepted and staged and staged.sequence == log.decided + 1 and isinstance(staged.value, Changes):
        log.decide(staged.value)
    return Backup(ballot.group, ballot.cluster, ballot.instance, log.snapshot())


def first_snapshot(source: Snapshot, own: Log, me: Member, wall_time_us: int) -> Snapshot:
    """The snapshot with which the recovered log begins. ``own`` is the log that it replaces."""
    former = {one.address for one in (*source.members, *own.members) if not is_foreign(one)}
    awaited = tuple(sorted(former.union(source.awaited, own.awaited) - {me.address}))
    sequence = jump(max(source.sequence, own.decided), wall_time_us)
    return Snapshot(sequence, (me,), awaited, sequence - 1, source.state)
