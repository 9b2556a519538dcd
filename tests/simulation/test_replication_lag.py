"""The lag of a peer is an upper bound: it has on its disk all that was written until so long ago."""

from __future__ import annotations

import pytest

from tests.rig.simulated_segment import Rules
from tests.rig.world import SECOND, Host, World

from .test_world import contents, started

STEP = SECOND // 10
FILES = (b"a", b"b", b"c")


def lag(world: World, scanned_until: int | None) -> dict[str, int]:
    node = world.hosts[0].node
    assert node is not None
    return node.lag("www", scanned_until, world.now)


def has(host: Host, path: bytes) -> int:
    """When the version was written that a host has of a file."""
    return int(contents(host).get(path, b"0"))


def keep_writing(world: World, steps: int) -> list[dict[str, int]]:
    """Write to the files in turn. Returns the lags right after each write, and checks that each is true."""
    writes, found = list[tuple[bytes, int]](), []
    for step in range(steps):
        path = FILES[step % len(FILES)]
        world.write(world.hosts[0], path, b"%d" % world.now)
        writes.append((path, world.now))
        written_at = world.now
        world.run(STEP // 10)  # it is scanned, and on its way
        found.append(lag(world, written_at + 1))
        for host in world.hosts[1:]:
            if (behind := found[-1].get(host.name)) is not None:
                due = {name: at for name, at in writes if at < world.now - behind}
                assert all(has(host, name) >= at for name, at in due.items())
        world.run(STEP)
    return found


@pytest.mark.system
@pytest.mark.parametrize("loss", [0, 0.1])
def test_peers_of_a_steady_writer_lag_little_though_their_trees_differ(loss: float) -> None:
    world = started(3, rules=Rules(loss=loss, delay=20_000_000))
    lag(world, world.now)
    last = keep_writing(world, 30)[-1]
    assert len(last) == 2
    assert all(STEP < one < 3 * SECOND for one in last.values())


@pytest.mark.deep
def test_a_host_that_returns_to_a_steady_writer_has_a_lag_once_it_has_what_it_missed() -> None:
    world = started(3)
    writer, _, away = world.hosts
    lag(world, world.now)
    world.kill(away)
    world.write(writer, b"missed", b"1")
    missed_at = world.now
    assert away.name not in keep_writing(world, 40)[-1]
    world.start(away)
    for _ in range(150):
        behind = keep_writing(world, 1)[0].get(away.name, world.now)
        assert has(away, b"missed") or world.now - behind <= missed_at + 2 * STEP
        if behind < SECOND:
            return
    pytest.fail("it has not caught up")


def test_later_commits_do_not_hide_a_change_that_was_not_scanned() -> None:
    world = started(2)
    writer, peer = world.hosts
    began = world.now
    lag(world, began)
    world.write(writer, b"a", b"1")
    world.run(3 * SECOND)
    assert lag(world, None) == lag(world, began) == {peer.name: world.now - began}
    assert lag(world, world.now) == {peer.name: 0}
