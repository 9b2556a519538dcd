"""Runs of data frames that a stranger forges cost time in proportion to their number."""

import pytest

from l2sync.agent.runtime import frame_check
from l2sync.frames import NOID, Keyring, Kind, pack_header
from l2sync.native import gather
from l2sync.node import frame_input
from l2sync.overlay import Reach
from tests.rig.world import KEY, SECOND, World

FRAMES = 256


@pytest.fixture
def copied(monkeypatch):
    """The lengths of all runs that were gathered."""
    lengths = []

    def counting(frames, at):
        lengths.append(len(run := gather(frames, at)))
        return run

    for module in (frame_check, frame_input):
        monkeypatch.setattr(module, "gather", counting)
    return lengths


def keyring():
    return Keyring("sim", {1: KEY}, 1, lambda: bytes(16))


def forged(session, key_id=1, length=1440):
    return pack_header(Kind.DATA, keyring().tag, key_id, 1, NOID, session, bytes(6), 10**6, length) + bytes(length + 16)


def test_a_bridge_copies_a_frame_of_an_unknown_session_once_at_most(copied):
    check = frame_check.FrameCheck(keyring())
    assert list(check.passed([(forged(777), bytes(6), Reach.GROUP)] * FRAMES)) == []
    assert sum(copied) <= FRAMES == check.refused


@pytest.mark.parametrize("wrong", [{}, {"key_id": 9}, {"length": 3}])
def test_a_node_copies_a_frame_of_a_peers_session_once_at_most(copied, wrong):
    world = World(2, seed=9)
    world.start()
    assert world.run(10 * SECOND, world.in_sync)
    node, at = world.hosts[0].node, 0
    batch = [(forged(world.hosts[1].node.cluster.session, **wrong), bytes(6))] * FRAMES
    copied.clear()
    while at < FRAMES:
        at = node.receive_run(batch, at, world.now)
    assert sum(copied) <= FRAMES == node.counters["bad_forged"] + node.counters["bad_unknown_key"]
