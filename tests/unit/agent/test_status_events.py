"""Events from statuses: true words, each once, and no flood."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.agent.control.status_events import CALM_S, ENDED_S, MOST_NAMED, WARNING_S, Look, StatusEvents
from l2sync.schema.check import Level
from l2sync.schema.events import Event
from l2sync.schema.status import (
    AttendanceInfo,
    ExcludedInfo,
    FailureInfo,
    HeldInfo,
    NodeInfo,
    PeerInfo,
    ProblemInfo,
    Status,
    TreeInfo,
    WorkloadState,
)

LOOK = st.builds(
    lambda in_sync, peers, conflicts, failing, held, master, running: Look(
        Status(
            peers=tuple(PeerInfo(name=name, state="online") for name in sorted(peers)),
            trees=(
                TreeInfo(
                    "www",
                    state="in sync" if in_sync else "syncing",
                    conflicts=conflicts,
                    failing=tuple(FailureInfo(f"f{one}", "no space", "apply") for one in range(failing)),
                    failing_count=failing,
                    held=(HeldInfo("web2", "90 of 100 files are gone", 90, 100),) if held else (),
                ),
            ),
            problems=(ProblemInfo("few", "2 nodes online, but min_nodes is 3"),) if len(peers) < 2 else (),
            workloads=(WorkloadState("db", "running" if running else "waiting", running),),
        ),
        {"www"} if in_sync else (),
        {"www": [f"c{one}" for one in range(conflicts)] if conflicts <= 10 else []},
        master or None,
    ),
    in_sync=st.booleans(),
    peers=st.sets(st.sampled_from(["web2", "web3"])),
    conflicts=st.sampled_from([0, 1, 2, 10, 11, 12]),
    failing=st.sampled_from([0, 1, 10, 11]),
    held=st.booleans(),
    master=st.sampled_from(["", "web1", "web2"]),
    running=st.sampled_from(["", "web1", "web2"]),
)
STEPS = st.lists(st.tuples(LOOK, st.sampled_from([1, 1, 1, 2, 5, 70]), st.booleans()), max_size=30)
"""Looks, the seconds before each, and whether the agent was restarted before."""


def play(steps: list[tuple[Look, int, bool]]) -> list[tuple[float, Look, list[Event]]]:
    source, now, played = StatusEvents({}), 0.0, []
    for look, wait, restarted in steps:
        now += wait
        source = StatusEvents(source.told) if restarted else source
        played.append((now, look, source.look(look, now, round(now * 1000))))
    return played


def test_a_pause_is_told_once_although_its_host_restarts() -> None:
    def look(online: bool, paused: bool) -> Look:
        excluded = (ExcludedInfo("web2", "paused on web2", paused=True),) * paused
        peers = (PeerInfo(name="web2", state="online"),) * online
        return Look(Status(peers=peers, trees=(TreeInfo("www", state="partial", excluded=excluded),)))

    paused, away, resumed = look(True, True), look(False, False), look(True, False)
    steps = [(paused, 1), (away, 1), (away, 70), (resumed, 1), (paused, 1), (resumed, 1), (resumed, 5)]
    played = play([(one, wait, False) for one, wait in steps])
    told = [(now, event.state) for now, _, events in played for event in events if event.kind == "pause"]
    assert told == [(1, "paused"), (80, "resumed")]


def test_each_start_of_the_agent_is_told_once() -> None:
    """Who asks what happened in the night has to see that the host was rebooted."""
    source, told = StatusEvents({}), list[Event]()
    for now, since in enumerate((100, 100, 200, 200)):
        look = Look(Status(node=NodeInfo(version="1.2", since=since)))
        told += source.look(look, now, now)
        source = StatusEvents(source.told)
    assert told == [Event(0, at, "agent", "l2sync 1.2 was started", state="started") for at in (0, 2)]


@pytest.mark.system
@given(STEPS)
def test_in_sync_is_never_said_of_a_tree_that_is_not(steps: list[tuple[Look, int, bool]]) -> None:
    word, calm_since = None, None
    for now, look, events in play(steps):
        calm_since = (now if calm_since is None else calm_since) if look.in_sync else None
        for event in events:
            if event.kind in ("in_sync", "out_of_sync"):
                assert event.kind != word, "the same is not said twice"
                word = event.kind
        if word == "in_sync":
            assert look.in_sync
        if any(event.kind == "in_sync" for event in events):
            assert calm_since is not None and now - calm_since >= CALM_S


@pytest.mark.system
@given(STEPS)
def test_who_follows_all_events_knows_who_is_there(steps: list[tuple[Look, int, bool]]) -> None:
    online, master, running = set[str](), "", ""
    lasting = [(look, 2 * int(ENDED_S), False) for look, _, _ in steps[-1:] * 2]
    for _, _, events in play(steps + lasting):
        for event in events:
            if event.kind == "peer":
                assert (event.subject in online) == (event.state == "offline")
                online ^= {event.subject}
            elif event.kind == "master":
                assert event.subject != master
                master = event.subject
            elif event.kind == "workload":
                running = event.text
    if steps:
        look = steps[-1][0]
        assert online == {peer.name for peer in look.status.peers}
        assert master == (look.master or "")
        host = look.status.workloads[0].host
        assert running == (f"db runs on {host}" if host else "db should run, and does not")


@pytest.mark.system
@given(STEPS)
def test_what_stays_as_it_is_is_told_once(steps: list[tuple[Look, int, bool]]) -> None:
    if steps:
        look = steps[-1][0]
        steady = [(look, wait, restarted) for wait, restarted in ((61, False), (61, False), (1, True), (70, False))]
        assert not any(events for _, _, events in play(steps + steady)[-2:])


def test_conflicts_and_failures_are_named_while_they_are_few() -> None:
    def look(conflicts: int, failing: int) -> Look:
        paths = tuple(FailureInfo(f"f{one}", "no space", "apply") for one in range(failing))
        tree = TreeInfo("www", state="syncing", conflicts=conflicts, failing=paths, failing_count=failing)
        copies = [f"c{one}" for one in range(conflicts)] if conflicts <= MOST_NAMED else []
        return Look(Status(trees=(tree,)), (), {"www": copies})

    counts = ((1, 0), (2, 1), (2, 1), (11, 11), (12, 11), (11, 11), (2, 1), (3, 1))
    played = play([(look(*one), 10, False) for one in counts])
    assert [[event.text for event in events if event.kind != "out_of_sync"] for _, _, events in played] == [
        ["www: c0 is a new conflict copy"],
        ["www: c1 is a new conflict copy"],
        ["www: f0 cannot be updated: no space"],
        ["www: there are 11 conflict copies"],
        ["www: 11 paths cannot be synced, such as f0", "www: there are 12 conflict copies"],
        [],
        [],
        ["www: c2 is a new conflict copy"],
    ]


def test_an_event_counts_the_hosts_that_have_the_tree() -> None:
    trees = (TreeInfo("www", missing_on=("web3",)), TreeInfo("ww", missing_on=("web2", "web3")))
    look = Look(Status(trees=trees, attendance=AttendanceInfo(2, 2)), ("www", "ww"))
    events = StatusEvents({})
    events.look(look, 0, 0)
    assert [event.text for event in events.look(look, 60, 0)] == [
        "www is in sync on 2 of 3 hosts; web3 does not have it",
        "ww is only on 1 of 3 hosts; web2 and web3 do not have it",
    ]


@pytest.mark.parametrize("count", [1, 171])
def test_a_failing_root_is_named(count: int) -> None:
    tree = TreeInfo("www", failing=(FailureInfo("", "refused", "apply"),), failing_count=count)
    events = StatusEvents({})
    events.look(Look(Status(trees=(tree,))), 0, 0)
    [event] = events.look(Look(Status(trees=(tree,))), 60, 0)
    assert "the root" in event.text


def checked(level: Level, reason: str = "") -> Look:
    verdict = "NOT IN SYNC" if reason else "IN SYNC"
    return Look(Status(verdict=verdict, reasons=(reason,) * bool(reason)), level=level)


@pytest.mark.parametrize("restarted", [False, True])
def test_each_lasting_change_of_the_check_is_one_event(restarted: bool) -> None:
    ok, held = checked(Level.OK), checked(Level.CRITICAL, "www: held")
    looks = (ok, checked(Level.WARNING, "www: web2 differs in a"), checked(Level.WARNING, "www: other"), held, ok)
    played = play([(look, 20, restarted and not at) for look in looks for at in range(4)])
    assert [(event.kind, event.state, event.text) for _, _, events in played for event in events] == [
        ("check", "warning", "WARNING - NOT IN SYNC; www: web2 differs in a"),
        ("check", "critical", "CRITICAL - NOT IN SYNC; www: held"),
        ("check", "ok", "OK - IN SYNC"),
    ]


def test_a_short_copy_is_no_event_of_the_check_and_costs_no_further_look() -> None:
    source, copying = StatusEvents({}), checked(Level.WARNING, "www: 3 entries pending")
    for now in (0, WARNING_S - 1):
        assert not source.look(copying, now, 0) and not source.undecided
    assert not source.look(checked(Level.OK), WARNING_S, 0) and not source.look(checked(Level.OK), 60, 0)
