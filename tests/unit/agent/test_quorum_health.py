"""What the status says of a quorum that lacks members, and of its workloads."""

from __future__ import annotations

import pytest

from l2sync.agent.control.quorum_health import (
    STALE_LEASE_NS,
    Contact,
    WorkloadFilter,
    contact_of,
    membership_note,
    quorum_problems,
)
from l2sync.consensus import QuorumStatus
from l2sync.consensus.messages import Member
from l2sync.schema.check import Level, judged
from l2sync.schema.status import NO_MAJORITY, UNKNOWN, Status, WorkloadState

RECORDED = (WorkloadState("a", "running", "web2"), WorkloadState("b", "waiting"), WorkloadState("c", "stopped"))


def quorum(members: int, here: int, awaited: tuple[str, ...] = ()) -> QuorumStatus:
    names = tuple(f"web{number}" for number in range(members))
    listed = tuple(Member(name, 1) for name in names)
    return QuorumStatus("c", "master", 1, "web0", 1, listed, awaited, names[:here], {}, here_surely=True)


@pytest.mark.parametrize(
    ("members", "here", "warns"),
    [(1, 1, False), (2, 2, False), (3, 3, False), (3, 2, True), (4, 3, True), (5, 4, False), (5, 3, True)],
)
def test_only_a_quorum_that_has_lost_its_redundancy_is_a_warning(members: int, here: int, warns: bool) -> None:
    assert [one.code for one in quorum_problems(quorum(members, here), Contact.CURRENT, ())] == ["redundancy"] * warns


def test_a_member_that_has_lost_its_log_is_missing() -> None:
    (problem,) = quorum_problems(quorum(2, 2, ("web7",)), Contact.CURRENT, ())
    assert "lacks web7" in problem.text


@pytest.mark.parametrize(
    ("members", "here", "stuck", "contact"),
    [
        (3, 1, False, Contact.NO_MAJORITY),
        (3, 2, False, Contact.STALE),
        (3, 1, True, Contact.STALE),
        (2, 2, True, Contact.NO_MAJORITY),
    ],
)
def test_a_failing_member_does_not_speak_for_others(members: int, here: int, stuck: bool, contact: Contact) -> None:
    assert contact_of(quorum(members, here), failing=True, stuck=stuck, had_master=True) is contact


def test_a_member_that_has_just_started_does_not_believe_its_copy() -> None:
    assert contact_of(quorum(3, 1), failing=False, stuck=False, had_master=False) is Contact.STALE


def test_a_run_from_before_an_outage_is_doubted_until_its_lease_would_have_ended() -> None:
    correct = WorkloadFilter().correct
    assert correct(RECORDED, Contact.CURRENT, 1) == RECORDED
    assert [one.state for one in correct(RECORDED, Contact.NO_MAJORITY, 2)] == [NO_MAJORITY, NO_MAJORITY, "stopped"]
    assert [one.state for one in correct(RECORDED, Contact.CURRENT, 3)] == [UNKNOWN, "waiting", "stopped"]
    assert correct(RECORDED, Contact.CURRENT, 2 + STALE_LEASE_NS) == RECORDED


def test_who_forgets_a_member_is_told() -> None:
    assert "l2sync quorum remove web2" in membership_note("web2", quorum(3, 2), True)
    assert membership_note("web2", None, True).startswith("if web2 is a member")
    assert membership_note("web9", quorum(3, 2), True) == membership_note("web9", None, False) == ""


def test_a_lost_majority_is_critical_and_lost_redundancy_a_warning() -> None:
    for here, contact, level in ((1, Contact.NO_MAJORITY, Level.CRITICAL), (2, Contact.CURRENT, Level.WARNING)):
        problems = tuple(quorum_problems(quorum(3, here), contact, ()))
        assert judged(Status(in_sync=True, problems=problems), 3600, 0) is level
