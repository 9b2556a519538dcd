"""Multi-Paxos without I/O: a stable leader, one open log slot, pre-vote, and one membership change at a time.

Each member is acceptor, learner and potential proposer. `Quorum` is one member, and `api` its contract with the driver:
effects are carried out in order, so that a promise or an accepted value is on disk before it is reported.

Phase 1 (`election`). A member that hears no leader asks for pre-votes, which change no state. With a majority of them
it sends ``prepare`` with a higher ballot. An `acceptor` promises once in a ballot, and then accepts nothing from a
lower one. Its promise carries the chosen entries that the candidate lacks, and the value that it has accepted for the
open slot. With promises of a majority, the candidate leads. It first proposes the value with the highest ballot among
them, because that one may have been chosen.

Phase 2 (`master`). The leader sends ``accept`` for the slot after the commit index. The value is chosen when a majority
has accepted it. Commands that arrive meanwhile form the next value (group commit). Each ``accept`` also announces the
commit index, and members apply the chosen values to the `StateMachine` in order (`log`). One that lags behind the log
gets a snapshot. A client id and a request number make a retried command apply once (`client_sessions`).

Safety. Any two majorities share an acceptor, so a later ballot learns of every chosen value. Only one slot is open, so
its acceptors follow from the chosen slots before it, and the log has no holes. A `membership` change adds or removes
one member, so consecutive majorities overlap. A member that has lost its disk returns with a new incarnation, as a new
member.

Reads use a read index: the leader answers once a majority has acknowledged a heartbeat that was sent after the read
arrived. No clock decides who leads. Clocks only end the `leases` of locks, and each end is a log entry.

The wire format has its own words: ``master`` is the leader, ``instance`` the ballot, ``sequence`` the slot, ``staged``
an accepted value, ``decided`` the commit index, and a ``question`` a read. docs/consensus.md has timings and limits.
"""

from .api import (
    Answer,
    Ballot,
    DurableState,
    Effect,
    Persist,
    QuorumSettings,
    QuorumStatus,
    Send,
    Snapshot,
    StateMachine,
)
from .messages import Envelope, Fault, Member, Message, pack_message, unpack_message
from .quorum import Quorum

__all__ = [
    "Answer",
    "Ballot",
    "DurableState",
    "Effect",
    "Envelope",
    "Fault",
    "Member",
    "Message",
    "Persist",
    "Quorum",
    "QuorumSettings",
    "QuorumStatus",
    "Send",
    "Snapshot",
    "StateMachine",
    "pack_message",
    "unpack_message",
]
