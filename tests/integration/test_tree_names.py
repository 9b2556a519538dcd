"""Hosts are counted by tree, so a mistyped tree name shows on every host."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from l2sync.agent.host.key_file import write_key
from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]


def restart_with(agent: Agent, old: str, new: str) -> None:
    agent.end()
    agent.config.write_text(agent.config.read_text().replace(old, new))
    agent.start()


def await_verdict(agent: Agent, verdict: str) -> None:
    assert wait(lambda: (agent.status() or {}).get("verdict") == verdict), agent.status()


def test_a_typo_is_named_everywhere_and_its_correction_pauses_nothing(cluster: Callable[[int], Cluster]) -> None:
    made = cluster(3)
    first, _, last = made.agents
    (first.tree / "index.html").write_text("1")
    made.start()
    made.flush()

    restart_with(last, 'name = "www"', 'name = "ww"')
    await_verdict(last, "NOT SHARED: no other host has ww, but web0 has www")
    await_verdict(first, "IN SYNC on 2 of 3 hosts (web2 does not have www)")
    (first.tree / "release.html").write_text("2")
    (last.tree / "upload.txt").write_text("3")
    first.ask_until(["2 of 3 hosts have all changes; web2 does not have www"], "flush", "--all")
    assert wait(lambda: (done := last.ask("flush")).returncode == 1 and "but web0 has www" in done.stderr)
    last.ask_until(["L2SYNC WARNING - NOT SHARED: no other host has ww, but web0 has www |"], "status", "--check")

    restart_with(last, 'name = "ww"', 'name = "www"')
    made.flush()
    made.judge()
    assert (first.tree / "upload.txt").exists() and (last.tree / "release.html").exists()
    assert not any("tree_held" in (agent.place / "log").read_text() for agent in made.agents)
    await_verdict(first, "IN SYNC on 3 of 3 hosts")

    write_key(other_key := made.place / "other.key")
    restart_with(last, str(made.key), str(other_key))
    await_verdict(last, "ALONE: another host uses a different cluster key")
