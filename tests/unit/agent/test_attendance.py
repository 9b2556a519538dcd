"""With whom a node is in sync: who belongs to the cluster, who is away, and what is said of it."""

from __future__ import annotations

from pathlib import Path

import pytest

from l2sync.agent.control.health import judge
from l2sync.agent.host.attendance import Attendance
from l2sync.schema.status import AwayInfo, NodeInfo, PeerInfo, ProblemInfo, SegmentInfo, Status, TreeInfo
from l2sync.schema.wording import moment, span

START = 1_800_000_000
HOUR = 3600


class Clock:
    def __init__(self) -> None:
        self.now = float(START)

    def __call__(self) -> float:
        return self.now


def peer(name: str, state: str = "online", seen: float = 0.0) -> PeerInfo:
    return PeerInfo(1, name, state, None, seen)


def told(attendance: Attendance, clock: Clock, *peers: PeerInfo, reasons: tuple[str, ...] = ()) -> Status:
    """What the agent says when the node knows of these peers."""
    status = Status(NodeInfo(0, "web1", "0" * 16, "0"), peers, (), not reasons, reasons, (), {})
    status = Status(
        status.node,
        peers,
        (),
        not reasons,
        reasons,
        (),
        {},
        attendance=attendance.take("web1", peers, ()),
    )
    return judge(status, now=clock())


def codes(status: Status) -> set[str]:
    return {problem.code for problem in status.problems}


def test_all_are_here(tmp_path: Path) -> None:
    clock = Clock()
    status = told(Attendance(tmp_path, clock=clock), clock, peer("web2"), peer("web3"))
    assert status.verdict == "IN SYNC on 3 of 3 hosts" and not status.problems


def test_who_went_is_missed_and_named_with_the_time(tmp_path: Path) -> None:
    clock = Clock()
    attendance = Attendance(tmp_path, clock=clock)
    told(attendance, clock, peer("web2"), peer("web3"))
    clock.now += 3 * HOUR
    status = told(attendance, clock, peer("web2"), peer("web3", "offline", 3 * HOUR))
    assert status.verdict == "IN SYNC on 2 of 3 hosts (web3 away for 3 h)"
    assert codes(status) == {"away"} and status.in_sync


def test_alone_is_not_in_sync_with_anybody(tmp_path: Path) -> None:
    clock = Clock()
    attendance = Attendance(tmp_path, clock=clock)
    told(attendance, clock, peer("web2"))
    clock.now += HOUR
    status = told(attendance, clock, peer("web2", "offline", HOUR))
    assert status.verdict == f"ALONE (no other host seen since {moment(START, clock())})"
    assert "alone" in codes(status)
    assert told(Attendance(), clock).verdict == "ALONE (no other host is known)"


@pytest.mark.parametrize(
    ("segment", "warning", "cause"),
    [
        (SegmentInfo(other_key=True), None, "another host uses a different cluster key"),
        (SegmentInfo(other_version=True), None, "another host runs an incompatible release of l2sync"),
        (SegmentInfo(), ProblemInfo("interface", "eth0 is a port of br0; set interface"), "eth0 is a port of br0"),
        (SegmentInfo(), ProblemInfo("quorum", "no majority"), ""),
    ],
)
def test_the_verdict_names_why_a_host_is_alone(segment: SegmentInfo, warning: ProblemInfo | None, cause: str) -> None:
    status = judge(Status(in_sync=True, segment=segment), warnings=[warning] if warning else [])
    assert status.verdict == (f"ALONE: {cause}" if cause else "ALONE (no other host is known)")
    assert status.attendance.alone_cause == cause


def test_a_tree_whose_other_hosts_are_only_away_is_not_unshared() -> None:
    attendance, tree = Attendance(), TreeInfo("conf", state="in sync", missing_on=("web3",))

    def with_peers(*peers: PeerInfo) -> Status:
        return judge(Status(trees=(tree,), in_sync=True, attendance=attendance.take("web1", peers, ())))

    assert with_peers(peer("web3")).verdict == "NOT SHARED: no other host has conf"
    both = with_peers(PeerInfo(2, "web2", "online", trees=("conf",)), peer("web3"))
    assert both.verdict == "IN SYNC on 2 of 3 hosts (web3 does not have conf)" and not both.problems
    left = with_peers(peer("web3"))
    assert left.verdict.startswith("IN SYNC on 1 of 3 hosts (web2 away") and codes(left) == {"away"}


def test_how_long_one_is_away_survives_a_restart(tmp_path: Path) -> None:
    clock = Clock()
    attendance = Attendance(tmp_path, clock=clock)
    told(attendance, clock, peer("web2"), peer("web3"))
    assert attendance.due()
    attendance.save()
    assert not attendance.due()
    clock.now += 5 * HOUR
    status = told(Attendance(tmp_path, clock=clock), clock, peer("web2"))
    assert status.attendance.away == (AwayInfo("web3", START),) and "web3 away for 5 h" in status.verdict


def test_what_is_remembered_of_those_who_are_here_is_never_old(tmp_path: Path) -> None:
    clock = Clock()
    attendance = Attendance(tmp_path, clock=clock)
    told(attendance, clock, peer("web2"))
    attendance.save()
    clock.now += HOUR
    assert attendance.due()


def test_a_damaged_memory_is_no_hindrance(tmp_path: Path) -> None:
    (tmp_path / "heard.json").write_text("{")
    clock = Clock()
    assert told(Attendance(tmp_path, clock=clock), clock, peer("web2")).verdict == "IN SYNC on 2 of 2 hosts"


def test_who_is_banned_is_not_missed(tmp_path: Path) -> None:
    clock = Clock()
    attendance = Attendance(tmp_path, clock=clock)
    told(attendance, clock, peer("web2"), peer("web3"))
    assert attendance.take("web1", (peer("web2"),), ["web3"]).away == ()
    assert attendance.take("web1", (peer("web2"),), []).others == 1


def test_who_is_expected_is_missed_though_never_met_and_nobody_else(tmp_path: Path) -> None:
    clock = Clock()
    attendance = Attendance(tmp_path, ["web1", "web2", "web9"], clock=clock)
    told(attendance, clock, peer("web2"), peer("web3"))
    status = told(attendance, clock, peer("web2"), peer("web3", "offline", 60))
    assert status.verdict == "IN SYNC on 2 of 3 hosts (web9 never seen)"


def test_fewer_than_wanted_is_a_problem(tmp_path: Path) -> None:
    clock = Clock()
    assert "few" in codes(told(Attendance(min_nodes=3), clock, peer("web2")))
    assert "few" not in codes(told(Attendance(min_nodes=2), clock, peer("web2")))


def test_what_hinders_all_comes_first_and_has_a_code() -> None:
    status = told(Attendance(), Clock(), peer("web2"))
    status = judge(status, [ProblemInfo("link", "eth0: the interface is down")])
    assert not status.in_sync and status.reasons == ("eth0: the interface is down",)
    assert status.problems[0].code == "link" and status.verdict == "NOT IN SYNC, 2 of 2 hosts online"


@pytest.mark.parametrize(
    ("state", "code"),
    [("held", "held"), ("paused", "paused"), ("scanning", "scanning"), ("syncing", "behind"), ("waiting", "waiting")],
)
def test_each_state_of_a_tree_has_its_code(state: str, code: str) -> None:
    tree = TreeInfo("www", "/srv/www", state, 3, 1, "", 1, None, 0)
    status = Status(NodeInfo(0, "web1", "0", "0"), (), (tree,), False, ("www: x",), (), {})
    problem = next(one for one in judge(status).problems if one.tree == "www")
    assert problem.code == code and problem.text.startswith("www: ")


@pytest.mark.parametrize(
    ("seconds", "text"), [(-3, "0 s"), (119, "119 s"), (120, "2 min"), (7200, "2 h"), (172_800, "2 days")]
)
def test_spans_are_for_people(seconds: float, text: str) -> None:
    assert span(seconds) == text


def test_who_has_retired_is_forgotten_after_a_month() -> None:
    clock = Clock()
    attendance = Attendance(clock=clock)
    told(attendance, clock, peer("web2"), peer("web3"))
    clock.now += 31 * 24 * HOUR
    assert attendance.take("web1", (peer("web2"),), ()).away == ()


def test_who_will_not_return_is_missed_no_more_also_after_a_restart(tmp_path: Path) -> None:
    clock = Clock()
    attendance = Attendance(tmp_path, clock=clock)
    told(attendance, clock, peer("web2"), peer("web3"))
    attendance.save()
    told(attendance, clock, peer("web2"))
    attendance.save()
    attendance.forget("web3", "web2")
    assert attendance.due()
    attendance.save()
    assert not attendance.due()
    for one in (attendance, Attendance(tmp_path, clock=clock)):
        assert one.take("web1", (peer("web2"),), ()).away == ()


def test_made_up_names_push_nobody_out_who_was_met_before() -> None:
    clock = Clock()
    attendance = Attendance(clock=clock)
    told(attendance, clock, peer("web2"), peer("web3"))
    clock.now += HOUR
    told(attendance, clock, peer("web2"), *(peer(f"x{number}") for number in range(2000)))
    away = attendance.take("web1", (peer("web2"),), ()).away
    assert AwayInfo("web3", START) in away and len(away) == 1024
