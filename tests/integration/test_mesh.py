"""Real agents on a bridge two of whose ports are isolated: both hear the first host, and not each other."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.rig.agents import Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]


def test_two_that_are_isolated_from_each_other_have_the_same_tree_and_one_lock_at_a_time(tmp_path: Path) -> None:
    with Cluster(3, tmp_path) as cluster:
        _, second, third = cluster.agents
        cluster.lab.isolate(second.host, third.host)
        # When one of the two writes, small and large
        (second.tree / "small").write_text("a line")
        (second.tree / "large").write_bytes(b"0123456789abcdef" * 500_000)
        cluster.start()
        # Then all have it
        cluster.settle()
        cluster.judge()
        # And status says on each who does not hear whom
        for agent in cluster.agents:
            assert wait(lambda agent=agent: "web1 and web2 do not hear each other" in str(agent.status()))
        # When one holds a lock, then the other waits for it
        held = cluster.place / "held"
        holder = subprocess.Popen(
            second.command("lock", str(second.tree / "small"), "--", "sh", "-c", f"touch {held}; read line"),
            stdin=subprocess.PIPE,
        )
        try:
            assert wait(held.exists)
            late = third.ask("lock", "--wait", "2", str(third.tree / "small"), "--", "true")
            assert late.returncode == 3, late
        finally:
            holder.communicate(b"go on\n", timeout=60)
        assert holder.returncode == 0
        assert third.ask("lock", "--wait", "20", str(third.tree / "small"), "--", "true").returncode == 0
