"""Files that are written in place all the time, with real agents: their copies keep up."""

from __future__ import annotations

import os
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from random import Random

import pytest

from tests.rig.agents import Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]


@contextmanager
def repeated(write: Callable[[int], object]) -> Iterator[None]:
    """Call ``write`` with 1, 2, 3 and so on, 50 times a second."""
    over = threading.Event()

    def run() -> None:
        count = 0
        while not over.wait(0.02):
            write(count := count + 1)

    writer = threading.Thread(target=run)
    writer.start()
    try:
        yield
    finally:
        over.set()
        writer.join()


def header(file: Path) -> int:
    with file.open("rb") as opened:
        return int.from_bytes(opened.read(8), "big")


@pytest.mark.parametrize("mib", [4, pytest.param(1024, marks=pytest.mark.deep)])
def test_versions_of_a_busy_file_arrive_also_at_a_host_that_has_none(cluster: Make, mib: int) -> None:
    made, rng = cluster(2), Random(0)
    here, there = (agent.tree / "image" for agent in made.agents)
    with here.open("wb") as file:
        for _ in range(mib):
            file.write(os.urandom(1 << 20))
    made.agents[0].start()
    made.settle()
    with here.open("r+b", buffering=0) as file:

        def write(count: int) -> None:
            os.pwrite(file.fileno(), rng.randbytes(4096), rng.randrange(1, mib << 8) << 12)
            os.pwrite(file.fileno(), count.to_bytes(8, "big"), 0)

        write(0)
        with repeated(write):
            made.agents[1].start()
            for _ in range(3):
                written = header(here)
                assert wait(lambda written=written: there.exists() and header(there) > written, 120)
            written = header(here)
            done = made.agents[0].ask("flush", "--all")
            assert done.returncode == 0, done.stderr
            assert header(there) >= written
    made.flush()
    made.judge()


@pytest.mark.deep
def test_the_copy_of_a_database_grows_while_rows_are_inserted(cluster: Make) -> None:
    made = cluster(2)
    here, there = (agent.tree / "shop.db" for agent in made.agents)
    made.start()
    made.settle()
    with closing(sqlite3.connect(here, isolation_level=None, check_same_thread=False)) as database:
        database.execute("CREATE TABLE orders (note BLOB)")
        with repeated(lambda _: database.execute("INSERT INTO orders VALUES (randomblob(4000))")):
            for _ in range(4):
                time.sleep(1)
                size = here.stat().st_size
                assert wait(lambda size=size: there.exists() and there.stat().st_size >= size)
    made.flush()
    made.judge()
