"""A workload starts only where the tree has its data, whatever the host's name."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest

from l2sync.schema.positions import LagInfo
from l2sync.schema.quorum import GetSettingQuery, SettingInfo
from l2sync.schema.requests import LagQuery
from l2sync.schema.workloads import LAST_RUN
from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait
from tests.rig.quorum.faults import found_quorum, run

from .test_earlier_version import unpack
from .test_workloads import Site

pytestmark = [pytest.mark.root, pytest.mark.slow]

ORDERS = 40
REMEDY = "l2sync workload start shop --host NODE --force"
_PROGRAM = """
import os, sys, time
with open(sys.argv[1], "a") as starts:
    print(sum(name.startswith("order") for name in os.listdir()), file=starts)
while sys.argv[2:]:
    with open("clock", "w") as clock:
        print(time.time(), file=clock)
    time.sleep(0.02)
time.sleep(3600)
"""
"""Logs how many orders it finds at each start. With a further argument, it writes without rest."""


class Shop(Site):
    """web0 is the quorum, and runs no workloads. The shop starts on web1, and web2 is its replica."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.bystander, self.writer, self.replica = cluster.agents
        self._starts = cluster.place / "starts"

    def start_gate(self, agent: Agent) -> None:
        assert wait(agent.answers)
        log_path = agent.place / "gate.log"
        with open(log_path, "wb") as log:
            command = [sys.executable, "-m", "l2sync.cli", "gate", "--config", str(agent.config)]
            gate = agent.host.popen(command, stdout=log, stderr=subprocess.STDOUT, cwd=agent.code)
        self.gates[f"web{agent.number}"] = gate
        assert wait(lambda: "gate_started" in log_path.read_text())

    def open(self, *arguments: str) -> None:
        """Declare the shop, and wait until it runs with a replica."""
        options = ("--tree", "www", "--host", "web1", "--rights", "admin")
        self.command("add", "shop", *options, "--", sys.executable, "-c", _PROGRAM, str(self._starts), *arguments)
        assert wait(lambda: self.starts() == [0] and "web2" in self.info()["replicas"]), self.logs()

    def take_orders(self) -> None:
        """Write the orders on the shop's host, and flush them."""
        for number in range(ORDERS):
            (self.writer.tree / f"order{number}").write_text(str(number))
        assert run(self.writer, "flush").returncode == 0

    def starts(self) -> list[int]:
        """The number of orders that each start has found."""
        return [int(line) for line in self._starts.read_text().split()]

    def await_starts(self, count: int) -> list[int]:
        assert wait(lambda: len(self.starts()) >= count), self.info()
        return self.starts()

    def info(self) -> dict[str, Any]:
        found: list[dict[str, Any]] = json.loads(self.listed("--json") or '[{"replicas": [], "why": ""}]')
        return found[0]

    def position(self) -> dict[str, Any] | None:
        """The position in the run record."""
        reply = self.bystander.request(GetSettingQuery(LAST_RUN + "shop"))
        return json.loads(msgspec.json.decode(reply.data, type=SettingInfo).value).get("position")

    def await_recorded(self) -> None:
        """Wait until the run record has a position that covers all that was written on the shop's host."""
        written_at = time.monotonic_ns()

        def is_recorded() -> bool:
            asked_at = time.monotonic_ns()
            lag = msgspec.json.decode(self.writer.request(LagQuery(("www",))).data, type=LagInfo)
            issued = lag.positions["www"].issued.get("web1")
            covers = issued is not None and asked_at - issued.age_ns >= written_at
            return covers and self.position() == msgspec.to_builtins(issued.position)

        assert wait(is_recorded), self.logs()

    def boot(self, agent: Agent) -> None:
        agent.start()
        self.start_gate(agent)

    def await_refusal(self) -> str:
        """Wait until the shop is reported as waiting for an administrator. It must not have started empty."""
        assert wait(lambda: self.starts()[1:].count(0) > 0 or REMEDY in self.info()["why"]), self.info()
        time.sleep(5)  # longer than the turn of the last host
        assert 0 not in self.starts()[1:]
        return str(self.info()["why"])

    def logs(self) -> str:
        return "\n".join((agent.place / "gate.log").read_text()[-3000:] for agent in (self.writer, self.replica))


@contextmanager
def shop(place: Path, third_copy: bool = False, code: Path | None = None) -> Iterator[Shop]:
    """``third_copy``: web0 has the tree too. ``code``: the release with which the other hosts begin."""
    with Cluster(3, place, more='[gate]\nworkloads = ["process"]\n') as cluster:
        made = Shop(cluster)
        if not third_copy:
            made.bystander.config.write_text(made.bystander.config.read_text().replace('"www"', '"other"'))
        made.writer.code = made.replica.code = code
        found_quorum(cluster, 1)
        try:
            made.start_gate(made.writer)
            made.start_gate(made.replica)
            yield made
        finally:
            for agent in cluster.running():
                made.cut_power(agent)


def wipe(agent: Agent, *parts: str) -> None:
    for part in parts:
        shutil.rmtree(agent.place / part)
    agent.tree.mkdir(exist_ok=True)


def take_snapshot(agent: Agent) -> None:
    with agent.stopped():
        (agent.place / "snapshot").mkdir()
        subprocess.run(["cp", "-a", "state", "tree", "snapshot"], cwd=agent.place, check=True)


def roll_back(agent: Agent, *parts: str) -> None:
    for part in parts:
        shutil.rmtree(agent.place / part)
        (agent.place / "snapshot" / part).rename(agent.place / part)


@pytest.mark.parametrize("who", ["replica", pytest.param("writer", marks=pytest.mark.deep)])
def test_a_reinstalled_host_waits_for_a_complete_copy(place: Path, who: str) -> None:
    with shop(place) as here:
        here.open()
        here.take_orders()
        here.cut_power(here.writer)
        here.cut_power(here.replica)
        empty, complete = (here.replica, here.writer) if who == "replica" else (here.writer, here.replica)
        wipe(empty, "state", "tree")
        here.boot(empty)
        assert f"web{empty.number} was reinstalled or rolled back" in here.await_refusal()
        assert here.info()["replicas"] == [f"web{complete.number}"]
        complete.start()  # without its gate
        assert here.await_starts(2) == [0, ORDERS]


@pytest.mark.deep
def test_a_reinstalled_replica_starts_once_it_has_synced_from_a_host_without_workloads(place: Path) -> None:
    with shop(place, third_copy=True) as here:
        here.open()
        here.take_orders()
        here.cut_power(here.writer)
        here.cut_power(here.replica)
        wipe(here.replica, "state", "tree")
        # Given a complete copy that is online, but sends nothing yet
        assert run(here.bystander, "pause", "www").returncode == 0
        here.boot(here.replica)
        time.sleep(15)
        assert here.starts() == [0]
        assert run(here.bystander, "resume", "www").returncode == 0
        assert here.await_starts(2) == [0, ORDERS]


@pytest.mark.deep
@pytest.mark.parametrize("parts", ["state tree", pytest.param("tree", marks=pytest.mark.deep)])
def test_a_replica_that_was_rolled_back_within_the_run_needs_force(place: Path, parts: str) -> None:
    with shop(place) as here:
        here.open()
        (here.writer.tree / "early").touch()
        assert run(here.writer, "flush").returncode == 0
        take_snapshot(here.replica)
        (here.writer.tree / "order0").touch()  # too few for the deletion guard
        assert run(here.writer, "flush").returncode == 0
        here.await_recorded()
        here.cut_power(here.writer)
        here.cut_power(here.replica)
        roll_back(here.replica, *parts.split())
        here.boot(here.replica)
        here.await_refusal()
        assert here.command("start", "shop", "--host", "web2", "--force") == "shop runs on web2\n"
        assert here.await_starts(2) == [0, 0]


@pytest.mark.deep
@pytest.mark.parametrize("with_marker", [False, pytest.param(True, marks=pytest.mark.deep)])
def test_a_tree_that_was_emptied_under_its_index_is_restored_first(place: Path, with_marker: bool) -> None:
    with shop(place) as here:
        here.open()
        here.take_orders()
        assert here.command("drain", "web1") and here.await_starts(2) == [0, ORDERS]
        here.cut_power(here.writer)
        here.cut_power(here.replica)
        for path in here.replica.tree.glob("order*"):
            path.unlink()
        if with_marker:
            wipe(here.replica, "tree")
        here.boot(here.replica)
        assert "see l2sync status" in here.await_refusal()
        # Without another copy, this releases the tree, and brings nothing back
        run(here.replica, "restore", "www")
        assert wait(lambda: "or lost files" in here.info()["why"]), here.info()
        here.await_refusal()
        here.writer.start()
        assert here.await_starts(3) == [0, ORDERS, ORDERS]


@pytest.mark.deep
def test_a_stopped_workload_starts_after_a_reboot_but_not_without_the_index(place: Path) -> None:
    with shop(place) as here:
        here.open()
        here.take_orders()
        here.command("stop", "shop")
        here.cut_power(here.writer)
        here.cut_power(here.replica)
        wipe(here.writer, "state")
        here.boot(here.writer)
        assert wait(lambda: run(here.writer, "workload", "start", "shop", "--no-wait").returncode == 0)
        here.await_refusal()
        here.cut_power(here.writer)
        here.boot(here.replica)
        assert here.await_starts(2) == [0, ORDERS]


@pytest.mark.extended
def test_a_writer_that_never_rests_is_moved_and_fails_over(place: Path) -> None:
    with shop(place, third_copy=True) as here:
        here.open("busy")
        here.take_orders()
        assert here.command("move", "shop", "web2") == "shop runs on web2\n"
        first = here.position()
        assert wait(lambda: here.position() != first and "web1" in here.info()["replicas"])
        here.cut_power(here.replica)
        began = time.monotonic()
        assert here.await_starts(3) == [0, ORDERS, ORDERS]
        print(f"started again after {time.monotonic() - began:.1f} s")


@pytest.mark.extended
def test_a_run_of_0_2_0_gets_a_position_and_still_fails_over_to_0_2_0(place: Path, tmp_path: Path) -> None:
    with shop(place, code=(old := unpack("dc18690b", tmp_path))) as here:
        here.open()
        here.take_orders()
        here.command("stop", "shop")
        assert here.position() is None
        here.gates["web1"].terminate()
        here.gates["web1"].wait(PATIENCE_S)
        here.writer.end()
        here.writer.code = None
        here.boot(here.writer)
        assert wait(lambda: here.position() is not None)
        assert here.command("start", "shop", "--host", "web1") == "shop runs on web1\n"
        assert wait(lambda: "web2" in here.info()["replicas"]) and here.replica.code == old
        here.cut_power(here.writer)
        assert here.await_starts(3) == [0, ORDERS, ORDERS]


@pytest.mark.extended
def test_a_position_of_0_3_0_tells_a_complete_copy_from_an_older_one(place: Path, tmp_path: Path) -> None:
    with shop(place, code=unpack("d030b3c9", tmp_path)) as here:
        here.open()
        (here.writer.tree / "early").touch()
        assert run(here.writer, "flush").returncode == 0
        take_snapshot(here.replica)
        here.take_orders()
        here.await_recorded()
        here.cut_power(here.writer)
        here.cut_power(here.replica)
        roll_back(here.replica, "state", "tree")
        here.writer.code = here.replica.code = None
        here.boot(here.replica)
        here.await_refusal()
        here.writer.start()  # without its gate
        assert here.await_starts(2) == [0, ORDERS]
