"""Locks around real commands, between real agents."""

from __future__ import annotations

import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

from .test_earlier_version import unpack

pytestmark = [pytest.mark.root, pytest.mark.slow]


def test_a_deployment_under_a_lock_can_flush_whatever_others_write_meanwhile(tmp_path: Path) -> None:
    with Cluster(2, tmp_path) as cluster:
        cluster.start()
        cluster.settle()
        first, second = cluster.agents
        # When a command holds the tree, another host changes a file in it, and the command writes and flushes
        flush = " ".join(first.command("flush", "--timeout", "100"))
        script = f"touch {cluster.place}/held; sleep 1; echo new > {first.tree}/page; {flush}"
        with subprocess.Popen(first.command("lock", str(first.tree), "--", "sh", "-c", script)) as deploying:
            assert wait((cluster.place / "held").exists)
            (second.tree / "theirs").write_text("waits")
            # Then the flush ends well, with the page on the other host and not the other way round
            assert deploying.wait(120) == 0
        assert (second.tree / "page").read_text() == "new\n"
        # And what waited comes when the lock has ended
        assert wait((first.tree / "theirs").exists)
        cluster.flush()
        cluster.judge()


def test_when_an_agent_is_killed_its_command_is_ended_before_another_gets_the_lock(tmp_path: Path) -> None:
    with Cluster(2, tmp_path) as cluster:
        cluster.start()
        cluster.settle()
        first, second = cluster.agents
        seen = cluster.place / "seen"
        script = f"sleep 120 & while :; do date +%s.%N >> {seen}; sleep 0.1; done"
        command = first.command("lock", "--on-loss", "end", str(first.tree), "--", "sh", "-c", script)
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as holder:
            assert wait(lambda: seen.exists() and seen.stat().st_size > 0)
            first.end(signal.SIGKILL)
            assert second.ask("lock", "--wait", "60", str(second.tree), "--", "true", timeout=90).returncode == 0
            granted = time.time()
            _, err = holder.communicate(timeout=60)
        assert "the lock is lost" in err and holder.returncode == 128 + signal.SIGTERM
        assert float(seen.read_text().split()[-1]) < granted - 2


@contextmanager
def holding(agent: Agent) -> Iterator[None]:
    """Run a command under a lock of the agent's tree meanwhile."""
    held = agent.place / "held"
    command = agent.command("lock", "--on-loss", "end", str(agent.tree), "--", "sh", "-c", f">{held}; sleep 120")
    with subprocess.Popen(command) as holder:
        try:
            assert wait(held.exists)
            yield
        finally:
            holder.terminate()


def restart(agent: Agent, end: signal.Signals) -> float:
    """End the agent by a signal, and start it again. Returns the monotonic time before its end (s)."""
    lost = time.monotonic()
    agent.end(end)
    agent.start()
    assert wait(agent.answers)
    return lost


def assert_granted_after_grace(agent: Agent, lost: float) -> None:
    assert agent.ask("lock", "--wait", "60", str(agent.tree), "--", "true", timeout=90).returncode == 0
    assert time.monotonic() - lost >= 10


@pytest.mark.parametrize(
    ("end", "release"), [(signal.SIGKILL, None), (signal.SIGTERM, None), (signal.SIGTERM, "dc18690b")]
)
def test_a_restarted_agent_does_not_grant_the_lock_of_its_last_session_at_once(
    tmp_path: Path, end: signal.Signals, release: str | None
) -> None:
    with Cluster(2, tmp_path) as cluster:
        first, second = cluster.agents
        first.code = unpack(release, tmp_path / "earlier") if release else None
        cluster.start()
        cluster.settle()
        with holding(first):
            assert wait(
                lambda: "web0 has locked" in second.ask("lock", "--wait", "1", str(second.tree), "--", "true").stderr
            )
            lost = restart(first, end)
            if release:
                # 0.2.0 keeps no grace of its own, and grants alone if no peer answers its hellos within 0.3 s.
                assert wait(lambda: any(peer["state"] == "online" for peer in (first.status() or {})["peers"]))
            assert_granted_after_grace(first, lost)
        assert wait(lambda: not (second.status() or {})["locks"])


@pytest.mark.parametrize("end", [signal.SIGKILL, signal.SIGTERM])
@pytest.mark.extended
def test_an_agent_without_peers_keeps_the_grace_over_its_restart(tmp_path, end):
    with Cluster(1, tmp_path) as cluster:
        (agent,) = cluster.agents
        cluster.start()
        cluster.settle()
        with holding(agent):
            assert_granted_after_grace(agent, restart(agent, end))
        assert not list(agent.place.rglob("*.locked")), "after a release, the next start has no grace"


def test_the_mark_of_a_lost_lock_ends_with_its_grace(tmp_path: Path) -> None:
    with Cluster(1, tmp_path) as cluster:
        (agent,) = cluster.agents
        cluster.start()
        cluster.settle()
        with holding(agent):
            lost = restart(agent, signal.SIGTERM)
        assert wait(lambda: not list((agent.place / "state/trees").glob("*.locked")))
        assert time.monotonic() - lost >= 10
