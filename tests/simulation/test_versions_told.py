"""Each node knows which version of the agent the others run."""

from __future__ import annotations

import pytest

from l2sync.node import node
from tests.rig.world import SECOND, World


def test_status_names_the_version_of_each_peer(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(2)
    monkeypatch.setattr(node, "__version__", "0.2.0")
    world.start(world.hosts[0])
    monkeypatch.setattr(node, "__version__", "0.1.0")
    world.start(world.hosts[1])
    world.run(5 * SECOND)
    told = [host.node.status(world.now).peers[0].version for host in world.hosts if host.node is not None]
    assert told == ["0.1.0", "0.2.0"]
