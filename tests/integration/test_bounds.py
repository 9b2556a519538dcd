"""A user who makes files as large as they come: agents live, others' files arrive, status tells what was left out."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest

from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
TIB = 1 << 40


def named(agent: Agent) -> bool:
    """Whether status tells of both files that are left out, and why."""
    told = agent.ask("status").stdout
    return "it is larger than 16 TiB" in told and "its extended attributes are larger than" in told


def test_a_users_largest_files_end_no_agent_and_hold_up_nobody(cluster: Callable[[int], Cluster]) -> None:
    """Given sparse files of terabytes and too many attributes, when root writes meanwhile, then that is everywhere."""
    made = cluster(2)
    made.start()
    made.flush()
    first, second = made.agents
    # Made outside of the tree: a scan between two steps would find files that are within the limits.
    for size in (9, 40):
        with open(first.place / f"huge{size}", "wb") as file:
            file.truncate(size * TIB)
    (first.place / "bloated").write_text("x")
    for number in range(300):
        os.setxattr(first.place / "bloated", f"user.{number}", bytes(1 << 16))
    for name in ("huge9", "huge40", "bloated"):
        (first.place / name).rename(first.tree / name)
    (first.tree / "roots").write_text("by root")
    for again in range(2):
        assert wait(lambda: (second.tree / "huge9").exists() and (second.tree / "roots").exists())
        assert os.stat(second.tree / "huge9").st_size == 9 * TIB
        assert wait(lambda: named(first)), first.ask("status").stdout
        assert not (second.tree / "huge40").exists() and not (second.tree / "bloated").exists()
        assert first.process is not None and first.process.poll() is None
        if not again:
            first.end()
            (first.tree / "roots").write_text("while it was away")
            first.start()
            assert wait(lambda: (second.tree / "roots").read_text() == "while it was away")
    os.unlink(first.tree / "huge40")
    os.unlink(first.tree / "bloated")
    made.flush()
    os.unlink(first.tree / "huge9")
    made.flush()
    made.judge()
