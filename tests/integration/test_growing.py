"""A log that is never at rest, with real agents: others have it, and who asks is answered."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.rig.agents import Cluster

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]


@contextmanager
def written(log: Path) -> Iterator[None]:
    """A line each 10 ms."""
    over = threading.Event()

    def write() -> None:
        with log.open("ab", buffering=0) as file:
            while not over.wait(0.01):
                file.write(b"%f a line\n" % time.time())

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        over.set()
        writer.join()


def test_a_growing_log_arrives_and_flush_answers(cluster: Make) -> None:
    made = cluster(2)
    here, there = (agent.tree / "log" for agent in made.agents)
    here.write_bytes(os.urandom(30 << 20))
    made.start()
    made.settle()
    with written(here):
        for _ in range(3):
            size = here.stat().st_size
            done = made.agents[0].ask("flush", "--all")
            assert done.returncode == 0, done.stderr
            assert there.stat().st_size >= size, "what was there when it was asked for has arrived"
            with here.open("rb") as ours, there.open("rb") as theirs:
                ours.seek(30 << 20)
                theirs.seek(30 << 20)
                arrived = theirs.read()  # first, since both files grow
                assert ours.read().startswith(arrived)
    made.flush()
    made.judge()


@pytest.mark.quick
def test_a_conflict_is_settled_from_one_node_for_all(cluster: Make) -> None:
    made = cluster(2)
    for agent in made.agents:
        (agent.tree / "notes.txt").write_text(f"of {agent.number}")
        os.utime(agent.tree / "notes.txt", (agent.number, agent.number))
    made.start()
    made.settle()
    told = made.agents[0].ask("conflicts", "-l").stdout.splitlines()
    assert told[0] == str(made.agents[0].tree / "notes.txt")
    # Which of them stands goes by who had the tree first, so by who was ready first.
    assert {line.partition("  by ")[2].split()[0] for line in told[1:]} == {"web0", "web1"}
    done = made.agents[0].ask("resolve", "www:notes.txt", "--keep", "ours")
    assert done.returncode == 0 and "kept the version of web0" in done.stdout, done.stderr
    made.flush()
    made.judge()
    assert [path.name for path in made.agents[1].tree.iterdir() if path.name != ".l2sync"] == ["notes.txt"]
    assert (made.agents[1].tree / "notes.txt").read_text() == "of 0"
