"""A host starts a workload only if it holds the position of the last run. `World` checks the data at each start."""

from __future__ import annotations

import copy
import subprocess
import sys
import tarfile
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace as change

from l2sync.schema.positions import TreePositions
from l2sync.schema.workloads import Position, Run, Workload, decode_run
from l2sync.workloads.placement import PlacementInput, eligible_hosts, rank, start_blocker
from l2sync.workloads.replicas import POSITION_INTERVAL
from l2sync.workloads.view import describe

from .test_instance import pass_time
from .worlds import Host, World

SHOP = Workload(name="shop", command=("serve",), tree="www")
RUN = Run(host="web1", token=1, tree="www", since=100, replicas=("web1", "web2"), position=Position("a", 5))
HERE = PlacementInput("web2", SHOP, RUN, engines=frozenset({"process"}), online=frozenset({"web2", "web3"}))


def seen(state: str = "in sync", run: Run = RUN, **held: dict[str, int]) -> PlacementInput:
    return replace(HERE, run=run, tree_state=state, positions={"www": TreePositions(held)})


@pytest.mark.parametrize("state", ["in sync", "syncing"])
@pytest.mark.parametrize("held", [{}, {"a": 4}, {"b": 9}])
def test_a_named_host_without_the_position_does_not_start(state: str, held: dict[str, int]) -> None:
    assert "may lack the workload's latest data, which is on web1" in start_blocker(seen(state, web2=held))
    assert start_blocker(seen(state, web2={"a": 5})) == ""


def test_a_host_with_the_position_needs_no_name_unless_the_position_is_outdated() -> None:
    assert start_blocker(replace(seen(web3={"a": 6}), host="web3")) == ""
    outdated = seen(run=change(RUN, position_outdated=True), web2={"a": 6}, web3={"a": 6})
    assert start_blocker(outdated) == "" and "may lack" in start_blocker(replace(outdated, host="web3"))


def test_an_altered_receive_only_tree_counts_only_for_the_last_writer() -> None:
    altered = replace(seen(), positions={"www": TreePositions({"web2": {"a": 5}}, altered=True)})
    assert "may lack" in start_blocker(altered)
    assert start_blocker(replace(altered, run=change(RUN, host="web2"))) == ""


def test_ranks_and_displays_count_no_host_that_lacks_the_position() -> None:
    inputs = replace(seen(web2={}, web3={"a": 5}), host="web3", declared=change(SHOP, host="web2"))
    assert eligible_hosts(inputs) == {"web3"} and rank(inputs) == 0
    assert describe(inputs, 1000).replicas == ("web1", "web3")
    why = describe(seen(web2={}, web3={}), 1000).why
    assert "away (web1); web2 was reinstalled or rolled back" in why and "--force" in why


def test_a_host_without_the_tree_refers_to_one_that_knows_the_positions() -> None:
    inputs = replace(seen(web3={}), host="web3", tree_state=None)
    assert describe(inputs, 1000).why.endswith("has its latest data: run l2sync workload list on web2")


def test_a_new_index_does_not_pass_for_the_one_that_a_record_without_position_names() -> None:
    def blocker(state: str, met: tuple[str, ...] | None) -> str:
        run = change(RUN, replicas=("web1", "web2", "web3"), position=None)
        return start_blocker(replace(seen(state, run), positions={"www": TreePositions({"web2": {}}, met=met)}))

    assert blocker("syncing", None) == blocker("syncing", ("web1",)) == blocker("in sync", ("web3",)) == ""
    assert "may lack" in blocker("in sync", ()) and "not in sync" in blocker("syncing", ("web3",))


@pytest.mark.slow
def test_a_record_is_read_by_0_2_0_and_the_other_way(tmp_path: Path) -> None:
    with tarfile.open(Path(__file__).parents[2] / "integration/released/dc18690b.tar.xz") as archive:
        archive.extractall(tmp_path)
    script = "import sys, msgspec; from l2sync.schema.workloads import decode_run as d; "
    script += "sys.stdout.buffer.write(msgspec.json.encode(d(sys.stdin.buffer.read())))"
    stored = msgspec.json.encode(change(RUN, position_outdated=True))
    rewritten = subprocess.check_output([sys.executable, "-c", script], input=stored, cwd=tmp_path)
    assert decode_run(rewritten) == change(RUN, position=None)


def running(seed: int = 1) -> tuple[World, Host, Host, Host]:
    """A world in which the workload has run for a while on the first host."""
    world = World(seed)
    world.order(host="web0")
    pass_time(world, 10)
    assert world.runs_on() == "web0"
    first, second, third = world.hosts
    return world, first, second, third


@pytest.mark.parametrize("stopped", [False, True])
@pytest.mark.parametrize("rolled_back", [False, True])
def test_hosts_that_were_reset_wait_for_a_complete_copy(stopped: bool, rolled_back: bool) -> None:
    world, writer, replica, complete = running()
    snapshot = copy.deepcopy(replica) if rolled_back else None
    if stopped:
        world.order(wanted="stopped")
    pass_time(world, 10)
    world.fail(complete)
    world.reset(writer, snapshot)
    world.reset(replica, snapshot)
    world.order(wanted="running", host="")
    pass_time(world, 40)
    assert world.starts == ["web0"]
    complete.up = complete.stopped = True  # without its gate
    pass_time(world, 15)
    assert world.runs_on() in ("web0", "web1")


def test_the_position_of_a_steady_writer_advances_at_a_limited_rate() -> None:
    world, *_ = running()
    times, version = list[int](), world.version
    for _ in range(300):
        before = world.run.position
        world.tick()
        if world.run.position != before:
            times.append(world.now)
    assert all(POSITION_INTERVAL <= later - earlier <= 2 * POSITION_INTERVAL for earlier, later in pairwise(times))
    assert len(times) > 8 and world.version - version <= len(times) + 2


def test_a_position_that_cannot_advance_lets_no_other_host_take_over() -> None:
    world, writer, *others = running()
    writer.full = True
    for host in others:
        host.late = True
    pass_time(world, 30)
    world.fail(writer)
    pass_time(world, 30)
    assert world.starts == ["web0"]
    writer.up = True
    for host in others:
        host.late = False
    pass_time(world, 20)
    assert world.runs_on() == "web0"


def test_it_fails_over_between_agents_with_and_without_positions() -> None:
    world, first, old, third = running()
    old.old, third.stopped = True, True
    pass_time(world, 5)
    world.fail(first)
    pass_time(world, 20)
    assert (world.runs_on(), world.run.position) == ("web1", None)
    old.old = False
    pass_time(world, 5)
    assert world.run.position is not None and world.run.replicas == ("web1", "web2")


def test_a_stopped_run_without_position_gets_one() -> None:
    world, *_ = running()
    world.order(wanted="stopped")
    pass_time(world, 10)
    world.run, world.version = change(world.run, position=None), world.version + 1
    pass_time(world, 3)
    assert world.run.position is not None and world.issued[world.run.position] == world.hosts[0].tree


@pytest.mark.slow
@pytest.mark.seeds(quick=3, deep=100)
def test_it_never_starts_from_a_tree_that_was_reset(seed: int) -> None:
    world = World(seed)
    snapshots = [copy.deepcopy(host) for host in world.hosts]
    pass_time(world, 5)  # else a seed may stop it before its first start
    for _ in range(40):
        number = world.rng.randrange(len(world.hosts))
        host = world.hosts[number]
        match world.rng.choice(["snapshot", "roll back", "reinstall", "fail", "move", "stop"]):
            case "snapshot":
                snapshots[number] = copy.deepcopy(host)
            case "roll back":
                world.reset(host, snapshots[number])
            case "reinstall":
                world.reset(host)
            case "fail":
                world.fail(host)
            case "move":
                world.order(wanted="running", host=host.name)
            case "stop":
                world.order(wanted="stopped")
        pass_time(world, world.rng.choice([0, 1, 25]) * world.rng.random())
        for one in world.hosts:
            one.up |= world.rng.random() < 0.4
    assert world.starts
