"""Real agents that lose their majority."""

from __future__ import annotations

import json
import signal
import stat
from pathlib import Path

import pytest

from l2sync.schema.queues import SendMessageQuery
from l2sync.schema.quorum import SetSettingQuery
from tests.rig.agents import Agent, Cluster, wait
from tests.rig.quorum.faults import await_members, found_quorum, quorum_info, run

from .test_earlier_version import unpack

pytestmark = [pytest.mark.extended, pytest.mark.root, pytest.mark.slow]


def output(agent: Agent, *words: str) -> str:
    done = run(agent, *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def token(agent: Agent) -> int:
    return int(output(agent, "lock", "--quorum", "--name", "x", "--", "sh", "-c", "echo $L2SYNC_TOKEN"))


def test_a_survivor_recovers_and_two_members_of_an_earlier_release_return(place: Path, tmp_path: Path) -> None:
    with Cluster(3, place) as cluster:
        survivor, *lost = cluster.agents
        earlier = unpack("e8db0998", tmp_path / "earlier")
        for agent in lost:
            agent.code = earlier
        found_quorum(cluster, 3)
        survivor.request(SetSettingQuery("a", b"1"))
        output(survivor, "workload", "add", "shop", "--stopped", "--no-wait", "--", "true")
        before = token(survivor)
        for agent in lost:
            agent.end(signal.SIGKILL)
        assert wait(lambda: "l2sync quorum recover" in quorum_info(survivor).problem)

        assert output(survivor, "setting", "get", "a", "--stale") == "1\n"
        assert "shop" in output(survivor, "workload", "list", "--stale")
        assert run(survivor, "quorum", "recover").returncode == 64
        assert "a quorum of one" in output(survivor, "quorum", "recover", "--yes", "--wait", "1s")
        assert output(survivor, "setting", "list", "a", "--stale") == "a = 1\n"
        survivor.request(SetSettingQuery("a", b"2"))
        # So the backup is larger than an ordinary request may be.
        for number in range(20):
            survivor.request(SetSettingQuery(f"large/{number}", bytes(60_000)))
        file = place / "backup"
        output(survivor, "quorum", "backup", str(file))
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        survivor.request(SetSettingQuery("a", b"3"))
        assert " ago\n" in output(survivor, "quorum", "restore", str(file), "--yes", "--wait", "0")
        assert "quorum-2.backup" in (survivor.place / "log").read_text()

        for agent in lost:
            agent.start()
        assert wait(lambda: len(quorum_info(survivor).members) == 3)
        await_members(cluster.agents, 3)
        assert output(lost[0], "setting", "get", "a") == "2\n"
        assert token(lost[1]) > before + 10**9
        survivor.request(SendMessageQuery("jobs", b"one"))
        assert json.loads(output(survivor, "queue", "list", "--stale", "--json"))[0]["waiting"] == 1
