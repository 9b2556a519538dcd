"""Real agents compress content that shrinks only a little, as long as the link is the limit."""

from random import Random

import pytest

from tests.rig.agents import Cluster

pytestmark = [pytest.mark.root, pytest.mark.slow]
SIZE = 16 << 20


def test_a_sender_that_waits_for_its_own_port_compresses(tmp_path):
    with Cluster(2, tmp_path) as cluster:
        origin = cluster.agents[0]
        cluster.start()
        cluster.settle(90)
        # A long queue drops nothing, so only the full socket tells of the limit.
        queue = "tc qdisc replace dev eth0 root tbf rate 30mbit burst 65536 limit 1500000"
        origin.host.run(queue.split(), check=True)
        rng, before = Random(1), cluster.lab.traffic()[0].sent
        (tmp_path / "file").write_bytes(b"".join(rng.randbytes(700) + bytes(324) for _ in range(SIZE // 1024)))
        (tmp_path / "file").rename(origin.tree / "file")
        cluster.flush()
        assert 0.6 * SIZE < cluster.lab.traffic()[0].sent - before < 0.85 * SIZE
