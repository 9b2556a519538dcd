"""A host with a slow link delays no other, and a switch that limits multicast doesn't limit bulk data.

Times are simulated. Frames are large where that makes no difference, because each costs CPU time.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from random import Random

import pytest

from l2sync.base.time_units import MS
from l2sync.cluster.base.underlay import Underlay
from tests.rig.simulated_segment import Rules
from tests.rig.world import SECOND, Host, World

from .test_world import contents, settled

MBIT, MB = 1_000_000, 1_000_000
FAST, SLOW = 100 * MBIT, 5 * MBIT
SHALLOW, DEEP = 64 << 10, 1 << 20
"""The bytes that a switch queues for one port."""
pytestmark = pytest.mark.slow
deep = pytest.mark.deep


def cluster(rates: Sequence[int], queue: int = DEEP, routed: bool = False, mtu: int = 9000) -> World:
    """The first host has a fast port, and the others have ports of these rates."""
    world = World(1 + len(rates), rules=Rules(rate=FAST, port_queue=queue, send_queue=DEEP, mtu=mtu))
    for host in world.hosts:  # in the order of a chain
        world.start(host)
        host.node.outgoing_batches.pacing.set_underlay(Underlay(routed, routed, routed))
        world.run(SECOND // 2)
    settled(world)
    world.run(3 * SECOND)
    for host, rate in zip(world.hosts[1:], rates, strict=True):
        world.segment.set_port(host.port, rate=rate)
    return world


@cache
def noise(size: int, seed: int = 0) -> bytes:
    return Random(size + seed).randbytes(size)


def seconds_until(world: World, hosts: Sequence[Host], name: bytes, limit_s: int = 60) -> float:
    began = world.now
    assert world.run(limit_s * SECOND, lambda: all(name in host.disk.files for host in hosts))
    return (world.now - began) / SECOND


def copy(world: World, hosts: Sequence[Host], size: int, name: bytes = b"large") -> float:
    world.write(world.hosts[0], name, noise(size, len(name)))
    return seconds_until(world, hosts, name)


def save_by_rename(world: World, hosts: Sequence[Host], name: bytes = b"saved", writer: int = 0) -> float:
    """As `sed -i` does it."""
    world.hosts[writer].disk.write(b"sedXY", name, world.now)
    world.rename(world.hosts[writer], b"sedXY", name)
    return seconds_until(world, hosts, name)


def diagnoses(world: World, sender: int = 0) -> str:
    return "; ".join(world.hosts[sender].node.status(world.now).segment.suspects)


def events(world: World) -> set[str]:
    return {note.event for host in world.hosts for note in host.notes}


def copies_sent(world: World, size: int) -> float:
    return sum(world.segment.bytes_out(host.port) for host in world.hosts) / size


def line_time(size: int, rate: int) -> float:
    return size * 8 / rate


@cache
def time_without_slow_hosts(size: int, routed: bool) -> float:
    world = cluster([FAST], routed=routed)
    return copy(world, world.hosts, size)


@pytest.mark.parametrize(
    ("rates", "queue", "routed"),
    [
        pytest.param((FAST, SLOW), DEEP, False, id="one"),
        pytest.param((SLOW, FAST), DEEP, True, id="routed-first", marks=pytest.mark.system),
        pytest.param((FAST, SLOW), SHALLOW, False, id="shallow", marks=deep),
        pytest.param((FAST, 50 * MBIT), SHALLOW, False, id="half", marks=deep),
        pytest.param((SLOW, FAST, 20 * MBIT), DEEP, False, id="two", marks=deep),
        pytest.param((SLOW, FAST, SLOW), DEEP, False, id="two-alike", marks=deep),
        pytest.param((*[FAST] * 4, SLOW, *[FAST] * 5), DEEP, False, id="among-many", marks=deep),
        pytest.param((FAST, SLOW), DEEP, True, id="routed-last", marks=deep),
        pytest.param((SLOW, FAST), SHALLOW, True, id="routed-shallow", marks=deep),
        pytest.param((SLOW, SLOW, FAST), DEEP, True, id="routed-two", marks=deep),
    ],
)
def test_the_others_do_not_wait_for_a_slow_host(rates: Sequence[int], queue: int, routed: bool) -> None:
    size, world = 40 * MB, cluster(rates, queue, routed)
    fast = [host for host, rate in zip(world.hosts[1:], rates, strict=True) if rate == FAST]
    assert copy(world, fast, size) < 1.2 * time_without_slow_hosts(size, routed)
    world.run(2 * SECOND)
    assert save_by_rename(world, fast) < (0.1 if queue == DEEP else 0.3)  # a full queue may drop the lock once
    for host, rate in zip(world.hosts[1:], rates, strict=True):
        assert (host.name in diagnoses(world)) == (rate < FAST)
    assert "peer_offline" not in events(world)


@deep
@pytest.mark.parametrize("queue", [SHALLOW, DEEP])
def test_each_slow_host_catches_up_at_its_own_rate(queue: int) -> None:
    size, world = 8 * MB, cluster((FAST, SLOW, 20 * MBIT), queue)
    _, fast, slowest, slow = world.hosts
    took = copy(world, [fast], size)
    took += seconds_until(world, [slow], b"large")
    assert took < 1.2 * line_time(size, 20 * MBIT) + 2
    took += seconds_until(world, [slowest], b"large")
    assert took < 1.2 * line_time(size, SLOW) + line_time(size, 20 * MBIT) + 2
    settled(world)
    assert contents(slowest) == {b"large": noise(size, 5)}


@deep
def test_work_goes_on_while_a_slow_host_catches_up() -> None:
    world = cluster((FAST, SLOW))
    origin, fast, slow = world.hosts
    copy(world, [fast], 6 * MB)
    world.run(2 * SECOND)
    assert copy(world, [fast], 8 * MB, b"second") < 1.2 * line_time(8 * MB, FAST)
    world.run(SECOND)
    assert copy(world, [fast], 500_000, b"middling") < 0.1
    assert save_by_rename(world, [origin], writer=1) < 0.1
    assert copy(world, [fast, slow], 100, b"small") < 0.2
    assert b"large" not in slow.disk.files and not origin.node.status(world.now).in_sync
    world.run(SECOND)
    assert save_by_rename(world, [fast], b"later") < 0.1
    seconds_until(world, [slow], b"later")
    assert {b"large", b"second"} <= slow.disk.files.keys()
    settled(world, 40)


@deep
def test_a_slow_host_gets_all_in_the_end_if_it_falls_behind_by_more_batches_than_it_keeps() -> None:
    world = cluster((FAST, SLOW))
    origin, fast, slow = world.hosts
    copy(world, [fast], 8 * MB)
    world.run(SECOND)
    assert max(save_by_rename(world, [fast], b"saved%d" % number) for number in range(80)) < 0.1
    world.write(origin, b"large", noise(2 * MB))
    settled(world, 60)
    assert slow.node.counters["batches_refused"] and contents(slow)[b"large"] == noise(2 * MB)


@deep
def test_a_slow_host_that_hangs_holds_up_no_other_slow_one() -> None:
    world = cluster((FAST, SLOW, SLOW))
    _, fast, slow, hanging = world.hosts
    copy(world, [fast], 4 * MB)
    world.run(3 * SECOND)
    hanging.node.incoming_batches.staging.backlog += 1 << 30
    assert seconds_until(world, [slow], b"large") < 25
    hanging.node.incoming_batches.staging.backlog -= 1 << 30
    settled(world, 60)


@deep
def test_a_fast_host_that_has_dropped_a_batch_holds_up_no_slow_one() -> None:
    world = cluster((FAST, FAST, SLOW))
    origin, _, silent, slow = world.hosts
    copy(world, world.hosts, 4 * MB, b"first")
    world.run(2 * SECOND)
    world.write(origin, b"large", noise(5 * MB))
    world.run(SECOND // 10)
    (batch,) = silent.node.incoming_batches.batches.values()
    silent.node.incoming_batches.commits.drop(batch)
    assert seconds_until(world, [slow], b"large") < 35
    assert world.run(90 * SECOND, lambda: not origin.node.outgoing_batches.batches)
    settled(world, 60)


@deep
@pytest.mark.parametrize(("queue", "routed"), [(SHALLOW, False), (DEEP, False), (DEEP, True)])
def test_a_slow_host_that_returns_delays_no_rename(queue: int, routed: bool) -> None:
    world = cluster((FAST, SLOW), queue, routed)
    origin, fast, slow = world.hosts
    world.kill(slow)
    world.run(5 * SECOND)
    copy(world, [fast], 6 * MB)
    world.run(2 * SECOND)
    world.start(slow)
    world.run(4 * SECOND)
    assert slow.node.counters["frames_in_data"] and b"large" not in slow.disk.files
    assert max(save_by_rename(world, [fast]), save_by_rename(world, [origin], b"other", writer=1)) < 0.1
    settled(world)


@deep
def test_a_host_that_joins_during_a_transfer_and_so_changes_the_frame_size_is_not_slow() -> None:
    world = cluster([FAST] * 3, SHALLOW)
    world.kill(joiner := world.hosts[-1])
    world.run(5 * SECOND)
    world.write(world.hosts[0], b"large", noise(40 * MB))
    world.run(1139 * MS)
    world.start(joiner)
    seconds_until(world, world.hosts, b"large")
    assert "Mbit/s" not in diagnoses(world)


@deep
def test_a_slow_host_is_not_flooded_with_what_it_has() -> None:
    world = cluster((FAST, FAST))
    _, fast, slow = world.hosts
    world.kill(fast)
    world.run(5 * SECOND)
    copy(world, [slow], 32 * MB)
    world.segment.set_port(slow.port, rate=SLOW)
    dropped = world.segment.counters["overflowed"]
    world.start(fast)
    assert seconds_until(world, [fast], b"large") < 1.2 * line_time(32 * MB, FAST) + 1
    assert (world.segment.counters["overflowed"] - dropped) * 9000 < 16 * MB


@deep
def test_a_host_whose_link_is_repaired_counts_again() -> None:
    world = cluster((FAST, SLOW))
    _, fast, slow = world.hosts
    copy(world, [fast], 24 * MB)
    world.segment.set_port(slow.port, rate=FAST)
    assert seconds_until(world, [slow], b"large") < 8
    assert not diagnoses(world)
    before = copies_sent(world, 8 * MB)
    assert copy(world, [fast, slow], 8 * MB, b"second") < 1.2 * line_time(8 * MB, FAST)
    assert copies_sent(world, 8 * MB) - before < 1.1


@deep
@pytest.mark.parametrize("routed", [False, True])
def test_a_slow_sender_blames_no_receiver(routed: bool) -> None:
    size, world = 6 * MB, cluster((FAST, FAST, FAST), routed=routed)
    world.segment.set_port(world.hosts[0].port, rate=10 * MBIT)
    assert copy(world, world.hosts, size) < 1.5 * line_time(size, 10 * MBIT)
    assert not diagnoses(world)


@pytest.mark.parametrize(
    ("mbits", "routed"),
    [
        (10, True),
        *(pytest.param(mbits, True, marks=deep) for mbits in (5, 15, 50)),
        *(pytest.param(mbits, False, marks=deep) for mbits in (5, 10, 50)),
    ],
)
def test_no_host_of_a_slow_network_is_ever_taken_for_slow(mbits: int, routed: bool) -> None:
    size, world = mbits * 150_000, cluster([mbits * MBIT] * 3, routed=routed)
    world.segment.set_port(world.hosts[0].port, rate=mbits * MBIT)
    assert seconds_without_blame(world, world.hosts[:1], size) < 1.25 * line_time(size, mbits * MBIT)


def seconds_without_blame(world: World, writers: Sequence[Host], size: int) -> float:
    """The time until a file of each writer is everywhere. Meanwhile no status may name a slow host or a limit."""
    began = world.now
    for writer in writers:
        world.write(writer, writer.name.encode(), noise(size, writer.number))
    while not all(writer.name.encode() in host.disk.files for writer in writers for host in world.hosts):
        world.run(SECOND // 50)
        assert world.now - began < 60 * SECOND
        assert not any("Mbit/s" in diagnoses(world, writer.number) for writer in writers)
    return (world.now - began) / SECOND


@deep
@pytest.mark.parametrize(
    ("hosts", "writers", "queue", "routed"),
    [(4, 3, DEEP, False), (4, 3, 256 << 10, False), (3, 2, DEEP, False), (4, 2, DEEP, False), (4, 3, DEEP, True)],
)
def test_hosts_that_write_at_once_blame_no_receiver(hosts: int, writers: int, queue: int, routed: bool) -> None:
    world = cluster([FAST] * (hosts - 1), queue, routed)
    assert seconds_without_blame(world, world.hosts[:writers], 12 * MB) < 1.8 * line_time(writers * 12 * MB, FAST)


@deep
@pytest.mark.parametrize("routed", [False, True])
def test_hosts_that_write_at_once_do_not_wait_for_a_slow_host(routed: bool) -> None:
    size, world = 12 * MB, cluster((FAST, FAST, SLOW), routed=routed)
    *fast, slow = world.hosts
    world.write(fast[1], b"other", noise(size))
    assert copy(world, fast, size) + seconds_until(world, fast, b"other") < line_time(size, SLOW) / 3
    assert slow.name in diagnoses(world) and slow.name in diagnoses(world, 1)


def limited(world: World) -> None:
    world.segment.set_rules(broadcast_limit=1000, multicast_limit=1000, group_burst=100)


@pytest.mark.parametrize("receivers", [pytest.param(1, marks=deep), pytest.param(2, marks=pytest.mark.system)])
def test_bulk_data_avoids_a_limit_on_multicast_that_allows_bursts(receivers: int) -> None:
    size, world = 8 * MB, cluster([FAST] * receivers, mtu=1500)
    limited(world)
    assert copy(world, world.hosts, size) < line_time(size, FAST) + 1
    assert "broadcast is throttled" in diagnoses(world) and "storm control" in diagnoses(world)
    assert "web" not in diagnoses(world)


@deep
@pytest.mark.parametrize("receivers", [1, 2])
def test_bulk_data_avoids_a_switch_that_drops_multicast_for_the_rest_of_each_second(receivers: int) -> None:
    size, world = 40 * MB, cluster([FAST] * receivers)
    began = world.now
    world.write(world.hosts[0], b"large", noise(size))
    while not all(b"large" in host.disk.files for host in world.hosts):
        for limit, tenths in (None, 1), (0, 9):
            world.segment.set_rules(broadcast_limit=limit, multicast_limit=limit)
            world.run(tenths * SECOND // 10)
        assert world.now - began < (line_time(size, FAST) + 4) * SECOND


@pytest.mark.parametrize(
    ("receivers", "after_ms", "outage_ms"),
    [
        (1, 700, 100),
        *(
            pytest.param(receivers, after_ms, outage_ms, marks=deep)
            for receivers, after_ms in ((1, 60), (2, 160), (2, 700))
            for outage_ms in (100, 200, 1000)
        ),
    ],
)
def test_a_transfer_regains_its_rate_after_an_outage(receivers: int, after_ms: int, outage_ms: int) -> None:
    size, world = 24 * MB, cluster([FAST] * receivers)
    world.write(world.hosts[0], b"large", noise(size))
    world.run(after_ms * MS)
    world.segment.cut([0], range(1, 1 + receivers))
    world.run(outage_ms * MS)
    world.segment.heal()
    assert after_ms / 1000 + seconds_until(world, world.hosts, b"large") < line_time(size, FAST) + 0.8
    assert "Mbit/s" not in diagnoses(world)


@deep
def test_multicast_is_used_again_when_its_limit_has_gone() -> None:
    size, world = 8 * MB, cluster((FAST, FAST), mtu=1500)
    limited(world)
    copy(world, world.hosts, size)
    world.segment.set_rules(broadcast_limit=None, multicast_limit=None)
    world.run(61 * SECOND)
    before = copies_sent(world, size)
    copy(world, world.hosts, size, b"second")
    assert copies_sent(world, size) - before < 1.15 and "Mbit/s" not in diagnoses(world)


@deep
@pytest.mark.parametrize(
    "fault",
    [
        lambda world: None,
        lambda world: world.segment.set_rules(loss=0.1),
        lambda world: world.segment.set_port(world.hosts[0].port, rate=10 * FAST),
        lambda world: world.segment.set_port(world.hosts[1].port, rate=90 * MBIT),
    ],
    ids=["healthy", "lossy", "faster-sender", "nearly-alike"],
)
def test_equal_hosts_share_one_transmission(fault: Callable[[World], None]) -> None:
    size, world = 48 * MB, cluster((FAST, FAST, FAST), 256 << 10)
    fault(world)
    copy(world, world.hosts, size)
    assert copies_sent(world, size) < 1.5
    assert "Mbit/s" not in diagnoses(world)
    assert not world.hosts[0].node.counters["left_behind"]
