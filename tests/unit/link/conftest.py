from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from functools import partial

import pytest

from l2sync.cli.demo.lab import Lab

from .harness import Bench, PacketBench, SimulatedBench, UdpBench, wait_for_carrier

HOSTS = 3
_REAL = {
    "packet": PacketBench,
    "udp-multicast": partial(UdpBench, has_multicast=True),
    "udp-unicast": partial(UdpBench, has_multicast=False),
}


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    if os.geteuid() != 0 or shutil.which("ip") is None:
        pytest.skip("namespaces need root and iproute2")
    with Lab(HOSTS) as made:
        for host in made.hosts:
            wait_for_carrier(host)
        yield made


@pytest.fixture(
    params=["simulated", *(pytest.param(name, marks=[pytest.mark.root, pytest.mark.slow]) for name in _REAL)]
)
def bench(request: pytest.FixtureRequest) -> Iterator[Bench]:
    made = (
        SimulatedBench(HOSTS) if request.param == "simulated" else _REAL[request.param](request.getfixturevalue("lab"))
    )
    yield made
    made.close()


@pytest.fixture
def packet_bench(lab: Lab) -> Iterator[PacketBench]:
    made = PacketBench(lab)
    yield made
    made.close()
