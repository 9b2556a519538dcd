"""Content that two batches have in common crosses the wire once, however far the first one is."""

from __future__ import annotations

from random import Random

import pytest

from l2sync.modtree import TreePath
from l2sync.node.api import LockRequest
from tests.rig.simulated_segment import Rules
from tests.rig.world import MS, SECOND, Host

from .test_world import contents, started

DATA = Random(1).randbytes(5 << 19)
HALF = DATA[: len(DATA) // 2]
LINK = Rules(rate=100_000_000)

pytestmark = pytest.mark.slow


def bytes_sent(host: Host) -> int:
    assert host.node is not None
    return host.node.outgoing_batches.sent["www"]


@pytest.mark.sampled
@pytest.mark.parametrize(("second", "after_ms"), [(b"file", 6), (b"file", 60), (b"copy", 60), (b"file", 400)])
def test_the_chunks_of_a_batch_under_way_serve_the_next(second: bytes, after_ms: int) -> None:
    world = started(2, rules=LINK)
    world.write(world.hosts[0], b"file", HALF)
    world.run(after_ms * MS)
    world.write(world.hosts[0], second, DATA)
    world.run(SECOND)
    assert world.same()
    assert bytes_sent(world.hosts[0]) == len(DATA)


@pytest.mark.deep
def test_a_batch_that_waits_for_a_lock_serves_another_and_does_not_delay_it() -> None:
    world = started(3, rules=LINK)
    origin, holder, last = world.hosts
    world.submit(holder, LockRequest(1, "www", (TreePath(b"locked"),)))
    assert world.run(SECOND, lambda: 1 in holder.answers)
    world.write(origin, b"locked", HALF)
    world.run(60 * MS)
    world.write(origin, b"free", DATA)
    world.run(SECOND)
    assert list(contents(last)) == [b"free"]
    assert bytes_sent(world.hosts[0]) == len(DATA)


@pytest.mark.deep
def test_chunks_are_requested_at_once_when_the_batch_that_was_to_bring_them_ends() -> None:
    world = started(2, rules=Rules(rate=1_000_000_000))
    origin, last = world.hosts
    first = Random(2).randbytes(12 << 20)  # more than the origin reads ahead
    world.write(origin, b"gone", first)
    world.run(10 * MS)
    world.write(origin, b"stays", first[-len(DATA) :])
    world.run(10 * MS)
    world.delete(origin, b"gone")
    assert world.run(700 * MS, lambda: TreePath(b"stays") in last.disk.files)
