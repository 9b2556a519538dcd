"""Nodes announce their protocol features in pings."""

from l2sync.frames import Feature
from tests.rig.world import SECOND, World


def test_a_peer_supports_what_it_announces_while_it_is_online():
    world = World(3)
    world.start()
    asking, new, old = (host.node for host in world.hosts)
    old.ctx.features = Feature(0)
    assert world.run(5 * SECOND, world.in_sync)
    assert asking.ctx.supports(asking.cluster.peers[new.cluster.id], Feature.CATCH_UP)
    assert not asking.ctx.supports(asking.cluster.peers[old.cluster.id], Feature.CATCH_UP)
    world.kill(world.hosts[1])
    world.run(8 * SECOND)
    assert not asking.ctx.supports(asking.cluster.peers[new.cluster.id], Feature.CATCH_UP)
