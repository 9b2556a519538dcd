"""What the condition of the quorum means for the status: its problems, and the states of workloads. Pure."""

from __future__ import annotations

import enum
from collections.abc import Iterator, Sequence
from shlex import quote

from msgspec.structs import replace

from l2sync.base.time_units import SECOND
from l2sync.consensus import QuorumStatus
from l2sync.schema.status import NO_MAJORITY, UNKNOWN, ProblemInfo, WorkloadState
from l2sync.schema.wording import some_names

STALE_LEASE_NS = 15 * SECOND
"""How long after an outage a dead workload may still seem to hold its lock: a new master restarts all leases."""


class Contact(enum.Enum):
    """How far this member's copy of the quorum's state can be believed."""

    CURRENT = "it follows a master, or has done so seconds ago"
    STALE = "it follows no master, but the other members may have one"
    NO_MAJORITY = "too few members are here, for longer than a workload's lease lasts"


def contact_of(status: QuorumStatus | None, *, failing: bool, stuck: bool, had_master: bool) -> Contact:
    """Classify a member. ``failing``: it has reported a problem. ``stuck``: its log can't be written."""
    if status is None or not failing:
        return Contact.CURRENT if had_master else Contact.STALE
    voters = len(status.members) - 1 if stuck else len(status.here)
    return Contact.NO_MAJORITY if voters < status.needed else Contact.STALE


class WorkloadFilter:
    """Corrects the states of workloads in this member's copy, which cannot record that the quorum has failed."""

    def __init__(self) -> None:
        self._suspects: frozenset[WorkloadState] = frozenset()
        """The runs that the copy had during the last outage."""
        self._suspect_until = 0

    def correct(self, recorded: tuple[WorkloadState, ...], contact: Contact, now: int) -> tuple[WorkloadState, ...]:
        """The states to show. ``now``: in ns."""
        if contact is Contact.NO_MAJORITY:
            self._suspects = frozenset(one for one in recorded if one.state == "running")
            self._suspect_until = now + STALE_LEASE_NS
        if contact is not Contact.CURRENT:
            state = NO_MAJORITY if contact is Contact.NO_MAJORITY else UNKNOWN
            return tuple(one if one.state == "stopped" else replace(one, state=state) for one in recorded)
        if now >= self._suspect_until:
            return recorded
        self._suspects = self._suspects.intersection(recorded)
        return tuple(replace(one, state=UNKNOWN) if one in self._suspects else one for one in recorded)


def quorum_problems(
    status: QuorumStatus | None, contact: Contact, workloads: Sequence[WorkloadState]
) -> Iterator[ProblemInfo]:
    """A lost majority, or one that the next failure would end.

    A complete quorum of one or two tolerates no failure either. But that is as it was set up, and a warning that never
    ends would hide all others.
    """
    if contact is Contact.NO_MAJORITY:
        stopped = [one.name for one in workloads if one.state == NO_MAJORITY]
        text = f"{some_names(stopped)} {NO_MAJORITY}" if stopped else "locks, settings and queues fail: no majority"
        yield ProblemInfo("majority", text)
    elif status is not None and status.here_surely and len(status.here) == status.needed:
        missing = [*(one.address for one in status.members if one.address not in status.here), *status.awaited]
        if missing:
            remedy = "bring it back, or replace it: l2sync quorum add NODE, l2sync quorum remove NODE"
            yield ProblemInfo(
                "redundancy",
                f"the quorum lacks {', '.join(missing)}, and loses its majority if one more member fails; {remedy}",
            )


def membership_note(node: str, status: QuorumStatus | None, has_quorum: bool) -> str:
    """What to tell a user who has forgotten a node; empty: nothing. ``status``: None if this host is no member."""
    remedy = f"l2sync quorum remove {quote(node)}"
    if status is None:
        return f"if {node} is a member of the quorum, it stays one until you run: {remedy}" if has_quorum else ""
    if node in (*(one.address for one in status.members), *status.awaited):
        return f"{node} is still a member of the quorum, and counts as a failed one until you run: {remedy}"
    return ""
