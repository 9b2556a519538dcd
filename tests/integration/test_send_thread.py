"""Real agents whose origin sends bulk data from a thread, however few CPUs this machine has."""

import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from tests.rig.agents import Cluster, wait

from .test_interfaces import SecondCable

pytestmark = [pytest.mark.root, pytest.mark.slow]
SIZE = 48_000_000
THREADED = """
from l2sync.agent.runtime import open_link
from l2sync.cli.main import main
from l2sync.link.ethernet import send_thread

open_link.MIN_CPUS, send_thread.MIN_RATE = 1, 1_000_000
main()
"""


def start_threaded(agent):
    with open(agent.place / "log", "ab") as log:
        run = [sys.executable, "-c", THREADED, "run", "--config", str(agent.config)]
        agent.process = agent.host.popen(run, stdout=log, stderr=subprocess.STDOUT)


@pytest.mark.parametrize("interfaces", [1, 2])
def test_large_files_cross_once_and_survive_a_link_that_goes_down(tmp_path: Path, interfaces):
    with Cluster(3, tmp_path) as cluster:
        origin, *others = cluster.agents
        cables = [SecondCable(origin, cluster.lab) for _ in range(1, interfaces)]
        cluster.lab.shape(400)
        start_threaded(origin)
        for agent in others:
            agent.start()
        cluster.settle(90)

        def sent():
            return cluster.lab.traffic()[0].sent + sum(cable.carried() for cable in cables)

        before = sent()
        (origin.tree / "large").write_bytes(Random(1).randbytes(SIZE))
        cluster.flush()
        assert SIZE < sent() - before < 1.2 * SIZE

        before = sent()
        (origin.tree / "interrupted").write_bytes(Random(2).randbytes(SIZE))
        assert wait(lambda: sent() - before > SIZE / 4)
        origin.host.interface_down()
        origin.host.interface_up()
        assert wait(lambda: all((agent.tree / "interrupted").exists() for agent in others))
        cluster.settle(90)
        cluster.judge()
        assert origin.end() == 0
