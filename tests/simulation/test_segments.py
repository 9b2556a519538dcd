"""One cluster on segments that wide links join. Mostly, hosts 0 and 2 are on one of two, and 1 and 3 on the other."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from random import Random

import pytest

from l2sync.overlay.sealed_frame import has_content
from tests.rig.joined_segments import JoinedSegments, WideRules
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, Host, World


class Segments(World):
    """Hosts that are in sync. ``places``: the segment of each."""

    def __init__(self, places: Sequence[int] = (0, 1, 0, 1), **wide: float) -> None:
        super().__init__(0)
        self.segment = self.joined_segments = JoinedSegments(Random(1), Rules(), WideRules(**wide), places)
        for _ in places:
            self.add()
        self.run(SECOND)
        self.start()
        assert self.run(30 * SECOND, self.in_sync)


def arrival(world: World, host: Host, path: bytes) -> int:
    """How long it takes until a host has a file (ns)."""
    begin = world.now
    assert world.run(60 * SECOND, lambda: path in host.disk.tree())
    return world.now - begin


@pytest.mark.system
@pytest.mark.slow
def test_a_commit_does_not_wait_for_a_slow_segment() -> None:
    world = Segments(delay=20 * MS, rate=1_000_000)
    world.write(world.hosts[0], b"file", Random(1).randbytes(400_000))
    assert arrival(world, world.hosts[2], b"file") < 1300 * MS
    assert arrival(world, world.hosts[1], b"file") > SECOND
    assert world.run(60 * SECOND, world.in_sync) and world.same()


@pytest.mark.slow
def test_a_standby_takes_over_before_anybody_counts_as_offline_for_long() -> None:
    world = Segments(delay=5 * MS)
    world.joined_segments.kill(0)
    world.run(5 * SECOND)
    world.write(world.hosts[0], b"file", b"text")
    assert arrival(world, world.hosts[3], b"file") < 5 * SECOND
    assert world.run(60 * SECOND, world.in_sync) and world.same()


@pytest.mark.deep
@pytest.mark.slow
def test_a_large_file_reaches_near_hosts_at_their_own_rate_and_crosses_once() -> None:
    world = Segments(delay=20 * MS, rate=4_000_000)
    world.write(world.hosts[0], b"file", Random(1).randbytes(8_000_000))
    assert arrival(world, world.hosts[2], b"file") < 2 * SECOND
    assert arrival(world, world.hosts[1], b"file") < 18 * SECOND
    assert world.run(60 * SECOND, world.in_sync) and world.same()
    assert world.joined_segments.bytes_between[0, 1] < 8_800_000
    assert not world.joined_segments.counters["dropped"]


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize("loss", [0, 0.005])
def test_nine_receivers_keep_the_wide_links_busy(loss: float) -> None:
    # given so many receivers that they space their reports of losses
    world = Segments((0, 0, 0, 0, 1, 1, 1, 2, 2, 2), delay=100 * MS, rate=20_000_000, loss=loss)
    world.run(5 * SECOND)
    # when there is content that a link carries in 2.4 s
    world.write(world.hosts[0], b"file", Random(1).randbytes(6_000_000))
    # then
    assert sum(arrival(world, host, b"file") for host in world.hosts[1:]) < (4500 if loss else 4000) * MS
    assert world.joined_segments.bytes_between[0, 1] < 6_750_000


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize("lasting", [False, True])
def test_a_far_host_that_lacks_frames_begins_a_test_of_the_route_only_if_that_lasts(lasting: bool) -> None:
    """A question overtakes the content that waits for a wide link. So one count may be low without any loss."""
    world = Segments(delay=20 * MS, rate=4_000_000)
    sender, far = world.hosts[0].node, world.hosts[3].node
    assert sender is not None and far is not None
    world.run(5 * SECOND)
    world.write(world.hosts[0], b"file", Random(1).randbytes(5_000_000))
    world.run(3 * SECOND)
    for _ in range(60 if lasting else 1):
        world.run(100 * MS)
        far.cluster.peers[sender.cluster.id].heard -= 30 if lasting else 500
    world.run(4 * SECOND)
    assert bool(sender.cluster.cluster_state.counters["trials"]) == lasting


@pytest.mark.deep
@pytest.mark.slow
def test_a_small_change_overtakes_what_a_slow_segment_still_lacks() -> None:
    world = Segments(delay=20 * MS, rate=4_000_000)
    world.write(world.hosts[0], b"large", Random(1).randbytes(8_000_000))
    world.run(3 * SECOND)
    world.write(world.hosts[0], b"small", b"text")
    assert arrival(world, world.hosts[1], b"small") < 2 * SECOND


@pytest.mark.deep
@pytest.mark.slow
def test_far_hosts_wait_for_their_turn_however_long_the_near_ones_take() -> None:
    # given a rate at which each pass takes longer than a lock may be without progress
    world = Segments(delay=20 * MS)
    sender, far = world.hosts[:2]
    assert sender.node is not None and far.node is not None
    sender.node.outgoing_batches.pacing.limit(50_000)
    # when
    world.write(sender, b"file", Random(1).randbytes(2_000_000))
    arrival(world, world.hosts[2], b"file")
    arrival(world, far, b"file")
    # then
    assert not any(peer.misbehaving for peer in far.node.status(world.now).peers)


@pytest.mark.deep
@pytest.mark.slow
def test_nothing_crosses_for_a_near_host_that_was_left_behind() -> None:
    # given a near host that gets the first half of a file, and then no content for a while
    world = Segments(delay=20 * MS)
    until, frames = world.now + 3 * SECOND, count()
    world.segment.drop_when = lambda _, port, frame: (
        port == 2 and has_content(frame) and next(frames) > 500 and world.now < until
    )
    # when
    world.write(world.hosts[0], b"file", Random(1).randbytes(1_500_000))
    world.run(SECOND)
    sender, near = world.hosts[0].node, world.hosts[2].node
    assert sender is not None and near is not None
    for batch in sender.outgoing_batches.batches.values():
        batch.leave_behind(near.cluster.id)
    arrival(world, world.hosts[1], b"file")
    assert world.now < until
    arrival(world, world.hosts[2], b"file")
    # then
    assert world.joined_segments.bytes_between[0, 1] < 1_800_000


@pytest.mark.deep
@pytest.mark.slow
def test_a_far_host_that_has_dropped_a_batch_does_not_stop_it(monkeypatch: pytest.MonkeyPatch) -> None:
    # given a batch with more generations than the sender keeps open, which near hosts have committed
    monkeypatch.setattr("l2sync.transfer.sender._MOST_OPEN", 2)
    world = Segments(delay=20 * MS, rate=2_000_000)
    sender, far = world.hosts[0].node, world.hosts[3].node
    assert sender is not None and far is not None
    world.write(world.hosts[0], b"file", Random(1).randbytes(1_500_000))
    arrival(world, world.hosts[2], b"file")
    # when a far host drops it without a word, and no other host can send it
    world.kill(world.hosts[2])
    far.incoming_batches.evict(sender.cluster.session)
    # then
    assert arrival(world, world.hosts[1], b"file") < 25 * SECOND


@pytest.mark.deep
@pytest.mark.slow
@pytest.mark.parametrize("origin", range(4))
def test_a_difference_that_returns_with_a_link_is_not_compared_without_a_pause(origin: int) -> None:
    world = Segments(delay=20 * MS, rate=1_000_000)
    world.write(world.hosts[origin], b"file", Random(1).randbytes(400_000))
    world.run(2 * SECOND)
    world.joined_segments.cut_links.add(frozenset((0, 1)))
    world.run(14 * SECOND)
    world.segment.heal()
    assert world.run(60 * SECOND, world.same)
    assert sum(host.node.ctx.counters["comparisons"] for host in world.hosts if host.node) < 20
