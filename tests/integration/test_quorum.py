"""A quorum of real agents: what it promises when hosts are cut off, killed or stopped."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from subprocess import PIPE

import pytest

from tests.rig.agents import PATIENCE_S, Agent, Cluster, wait
from tests.rig.quorum.faults import await_members, environment, found_quorum, full_disk, hold, run, small_disks

from .in_process import poll

pytestmark = [pytest.mark.root, pytest.mark.slow]


def test_settings_are_linearizable_and_one_host_leads_at_a_time_through_faults(place: Path) -> None:
    operations, leaders = hold(place, 3, seed=1, seconds=40)
    assert operations > 100 and leaders > 0


def test_only_the_side_with_a_majority_is_granted_a_lock(place: Path) -> None:
    with Cluster(3, place) as cluster:
        found_quorum(cluster, 3)
        alone, *others = cluster.agents
        cluster.lab.split(alone.host)
        words = ("lock", "--quorum", "--name", "x", "--", "sh", "-c", "echo $L2SYNC_TOKEN")
        # The host that was cut off is the master: it finds that out, and runs nothing
        refused = run(alone, *words)
        assert (refused.returncode, refused.stdout) == (3, "") and "1 of 3 members is here" in refused.stderr
        granted = run(others[0], *words)
        assert granted.returncode == 0 and int(granted.stdout) > 0
        assert run(alone, "quorum", "status").returncode == 3
        # When the split ends, it may again, with a larger token
        cluster.lab.split()
        assert wait(lambda: poll(alone, "quorum", "status").returncode == 0)
        assert int(run(alone, *words).stdout) > int(granted.stdout)


@pytest.mark.parametrize("stopped", ["the agent", "the command's parent"])
def test_a_command_is_killed_before_another_host_has_its_lock(place: Path, stopped: str) -> None:
    """Also one that does not end when it is told to."""
    with Cluster(3, place) as cluster:
        found_quorum(cluster, 3)
        first, second, _ = cluster.agents
        seen = place / "seen"
        script = f"trap '' TERM; while :; do read now idle </proc/uptime; echo $now >>{seen}; sleep 0.01; done"
        words = ["lock", "--quorum", "--name", "x", "--ttl", "10", "--"]
        command = [sys.executable, "-m", "l2sync.cli", *words]
        with subprocess.Popen([*command, "sh", "-c", script], env=environment(first), stderr=PIPE) as holder:
            assert wait(lambda: seen.exists() and seen.stat().st_size > 0)
            process = first.process if stopped == "the agent" else holder
            assert process is not None
            process.send_signal(signal.SIGSTOP)
            try:
                granted = run(second, *words, "cut", "-d ", "-f1", "/proc/uptime")
            finally:
                process.send_signal(signal.SIGCONT)
            assert granted.returncode == 0
            assert float(seen.read_text().split()[-1]) < float(granted.stdout)
            _, errors = holder.communicate(timeout=PATIENCE_S)
        assert holder.returncode == 3 and b"the lock is lost, and the command was ended" in errors


@pytest.mark.extended
def test_a_lock_and_its_command_outlive_a_restart_of_the_agent(place: Path) -> None:
    with Cluster(3, place) as cluster:
        found_quorum(cluster, 3)
        first, second, _ = cluster.agents
        script = f"touch {place}/begun; read line; echo done"
        words = ["lock", "--quorum", "--name", "x", "--ttl", "90", "--", "sh", "-c", script]
        command = [sys.executable, "-m", "l2sync.cli", *words]
        with subprocess.Popen(command, env=environment(first), stdin=PIPE, stdout=PIPE, text=True) as holder:
            assert wait((place / "begun").exists)
            first.end()
            first.start()
            await_members(cluster.agents, 3)
            refused = run(second, "lock", "--quorum", "--name", "x", "--wait", "10", "--", "true")
            assert refused.returncode == 3 and "has the lock" in refused.stderr
            out, _ = holder.communicate("go on\n", timeout=PATIENCE_S)
        assert (holder.returncode, out) == (0, "done\n")


def test_a_path_that_is_locked_by_the_quorum_is_locked_for_the_sync_as_well(place: Path) -> None:
    with Cluster(2, place) as cluster:
        found_quorum(cluster, 1)
        first, second = cluster.agents
        script = (
            f"touch {place}/begun; read line; sleep 3; test ! -e {second.tree}/page && echo new >{second.tree}/page"
        )
        words = ["lock", "--quorum", str(second.tree), "--", "sh", "-c", script]
        # Given a host that is no member, and holds the tree
        command = [sys.executable, "-m", "l2sync.cli", *words]
        with subprocess.Popen(command, env=environment(second), stdin=PIPE) as holder:
            assert wait((place / "begun").exists)
            (first.tree / "page").write_text("old\n")
            holder.communicate(b"go on\n", timeout=PATIENCE_S)
        assert holder.returncode == 0
        cluster.flush()
        cluster.judge()


def test_a_member_whose_log_was_damaged_is_added_again(place: Path) -> None:
    with Cluster(3, place) as cluster:
        found_quorum(cluster, 3)
        first, _, third = cluster.agents
        assert run(first, "setting", "set", "a", "1").returncode == 0
        await_members(cluster.agents, 3)
        third.end()
        log = third.place / "state" / "quorum.db"
        log.write_bytes(log.read_bytes()[:-4096])
        third.start()
        await_members(cluster.agents, 3)
        told = json.loads(run(third, "quorum", "status", "--json").stdout)
        assert told["role"] != "none" and len(told["members"]) == 3 and not told["awaited"]
        assert "quorum_log_lost" in (third.place / "log").read_text()
        # And it votes: the two can do without the first one
        first.end(signal.SIGKILL)
        assert wait(lambda: poll(third, "setting", "get", "a").stdout == "1\n")


def test_a_member_whose_disk_is_full_does_not_vote_until_there_is_space(place: Path) -> None:
    with Cluster(3, place) as cluster, small_disks(cluster):
        found_quorum(cluster, 3)
        first, second, third = cluster.agents

        def silent() -> bool:
            # A log that has space left in its file needs none on the disk, so it has to grow
            assert poll(first, "setting", "set", "large", "x" * 60_000).returncode == 0
            return "quorum_log_not_written" in (third.place / "log").read_text()

        with full_disk(third):
            assert wait(silent)
            told = run(third, "quorum", "status")
            assert told.returncode == 3
            assert told.stdout.startswith("This host does not vote: its log can't be written: ")
            # The others go on, and say who is missing
            assert run(second, "setting", "set", "a", "1").returncode == 0
            assert wait(lambda: "2 of 3 members are here" in poll(second, "quorum", "status").stdout)
        assert wait(lambda: poll(third, "quorum", "status").returncode == 0)
        assert wait(lambda: "quorum_log_written_again" in (third.place / "log").read_text())
        # And it votes: the two can do without the first one
        first.end(signal.SIGKILL)
        assert wait(lambda: poll(third, "setting", "get", "a").stdout == "1\n")


@pytest.mark.extended
def test_a_rate_that_is_set_once_holds_on_all_hosts(place: Path) -> None:
    with Cluster(3, place) as cluster:
        found_quorum(cluster, 1)
        refused = run(cluster.agents[1], "setting", "set", "l2sync/max_rate", "200")
        assert refused.returncode == 1 and "is not a rate" in refused.stderr
        assert run(cluster.agents[1], "setting", "set", "l2sync/max_rate", "8 Mbps").returncode == 0
        logs = [agent.place / "log" for agent in cluster.agents]
        assert wait(lambda: all('"rate": "8Mbit"' in log.read_text() for log in logs))
        # Given two seconds' worth of data, then no host sends it in less than one
        for agent in cluster.agents:
            copies = [one.tree / f"from{agent.number}" for one in cluster.agents]
            (place / "new").write_bytes(os.urandom(2_000_000))
            began = time.monotonic()
            (place / "new").rename(copies[agent.number])
            assert wait(lambda copies=copies: all(copy.exists() for copy in copies))
            assert time.monotonic() - began > 1
        cluster.flush()
        cluster.judge()


@pytest.mark.extended
def test_a_node_is_banned_on_all_hosts_while_a_setting_says_so(place: Path) -> None:
    with Cluster(3, place) as cluster:
        found_quorum(cluster, 1)
        first, second, third = cluster.agents

        def banned(agent: Agent) -> list[str]:
            return [ban["by"] for ban in (agent.status() or {}).get("bans", []) if ban["name"] == "web2"]

        typo = run(second, "setting", "set", "l2sync/ban/web22", "disk broken")
        assert typo.returncode == 1 and "did you mean web" in typo.stderr
        # The only member of the quorum could not lift its own ban
        refused = run(first, "setting", "set", "l2sync/ban/web0", "disk broken")
        assert refused.returncode == 1 and "is a member of the quorum" in refused.stderr
        # Given a host that is away when the ban is ordered
        second.end()
        assert run(first, "setting", "set", "l2sync/ban/web2", "disk broken").returncode == 0
        assert wait(lambda: banned(first) == ["l2sync/ban"])
        second.start()
        assert wait(lambda: banned(second) == ["l2sync/ban"])
        refused = run(second, "unban", "web2")
        assert refused.returncode == 1 and "l2sync setting unset l2sync/ban/web2" in refused.stderr
        (third.tree / "bad").write_text("bad\n")
        time.sleep(2)
        assert not (first.tree / "bad").exists() and not (second.tree / "bad").exists()
        assert run(second, "setting", "unset", "l2sync/ban/web2").returncode == 0
        assert wait(lambda: (second.tree / "bad").exists())
        cluster.flush()
        cluster.judge()
