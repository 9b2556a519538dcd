"""A member that answers all, and never announces its trees: it holds up nobody for long, and costs nobody a wake-up."""

from __future__ import annotations

import pytest

from l2sync.frames import Kind
from tests.rig.world import SECOND

from .worlds import attacked, content, node


@pytest.mark.system
def test_a_new_host_sends_its_changes_although_a_member_never_pings() -> None:
    """Given a member whose pings never come, when a host joins with a file of its own, then the others get it."""
    world, _ = attacked()
    bad = world.hosts[-1]
    world.segment.drop_when = lambda source, port, payload: source == bad.port and payload[3] == Kind.PING
    late = world.add()
    late.disk.write(b"own", b"by a new host", world.now)
    world.start(late)
    world.run(10 * SECOND)
    woken, give_time = [0], node(late).handle_timer

    def timed(now: int) -> None:
        woken[0] += 1
        give_time(now)

    node(late).handle_timer = timed
    world.run(10 * SECOND)
    assert woken[0] < 30
    assert f"{bad.name} has not announced its trees yet" in node(late).lacking()
    assert world.run(30 * SECOND, lambda: content(world.hosts[0], b"own") == b"by a new host")
