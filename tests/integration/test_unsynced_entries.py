"""Recursive changes of rights in a tree that has ignored files on each host (decision 157)."""

import subprocess

import pytest

from tests.rig.agents import wait
from tests.unit.store.commit.test_unsynced_entries import NEW, OLD, give, mode

pytestmark = [pytest.mark.root, pytest.mark.slow]


def started(cluster, owner):
    made = cluster(2)
    for agent in made.agents:
        agent.config.write_text(agent.config.read_text() + 'ignore = ["cache"]\n')
        (agent.tree / "d/cache").mkdir(parents=True)
        give(agent.tree / "d/cache", 0o755, owner)
        give(agent.tree / "d", 0o750, OLD)
    give(made.agents[0].tree / "d/page", 0o644, OLD)
    made.start()
    made.settle(30)
    return made, *made.agents


@pytest.mark.parametrize("command", [["chown", "-R", f"{NEW}:{NEW}"], ["chmod", "-R", "o+rX"]], ids=["chown", "chmod"])
def test_the_tree_goes_on_and_the_status_names_the_cache(cluster, command):
    made, first, second = started(cluster, OLD)
    subprocess.run([*command, first.tree / "d"], check=True)
    give(first.tree / "d/new", 0o644, NEW)
    assert wait(lambda: "d/cache (was 0755)" in str(second.status()))
    made.settle(30)
    assert mode(second.tree / "d/cache") == 0o750 and wait((second.tree / "d/new").exists)


def test_a_cache_of_another_group_keeps_its_readers(cluster):
    made, first, second = started(cluster, 0)
    (first.tree / "d").chmod(0o755)
    assert wait(lambda: mode(second.tree / "d") == 0o755)
    made.settle(30)
    assert (mode(cache := second.tree / "d/cache"), cache.stat().st_gid) == (0o750, OLD)
