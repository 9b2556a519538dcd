"""Worlds in which many files are deleted at once, and what users decide about it."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.frames import Verdict
from l2sync.node.api import Answer, DecideRequest, FlushRequest
from l2sync.schema.status import TreeInfo
from tests.rig.world import SECOND, Host, World

from .test_world import settled

FILES = 40
DAY = 1_800_000_000


def filled(hosts: int = 3, files: int = FILES) -> World:
    """A segment in sync, with some files in two directories."""
    world = World(hosts)
    for host in world.hosts:
        host.wall = DAY
    for i in range(files):
        world.hosts[0].disk.write(b"%s/f%d" % (b"ab"[i % 2 : i % 2 + 1], i), b"content %d" % i, 3 + i)
    world.start()
    settled(world)
    return world


def tree(world: World, host: Host) -> TreeInfo:
    assert host.node is not None
    return host.node.status(world.now).trees[0]


def state(world: World, *hosts: Host) -> set[str]:
    return {tree(world, host).state for host in hosts or world.running()}


def lose(world: World, host: Host, *paths: bytes, until: str = "held") -> None:
    """All of it vanishes between two scans, and nobody puts it back."""
    world.touch(host, *[host.disk.delete(path) for path in paths])
    assert world.run(70 * SECOND, lambda: state(world) == {until})


def decide(world: World, host: Host, verdict: Verdict, seconds: int = 0, patience: int = 30) -> Answer:
    assert host.node is not None
    number = 100 + len(host.answers)
    host.node.submit(DecideRequest(number, "www", verdict, seconds), world.now)
    assert world.run(patience * SECOND, lambda: number in host.answers)
    return host.answers[number]


def flushed(world: World, host: Host, patience: int = 20) -> Answer | None:
    assert host.node is not None
    number = 100 + len(host.answers)
    host.node.submit(FlushRequest(number), world.now)
    world.run(patience * SECOND, lambda: number in host.answers)
    return host.answers.get(number)


def alarms(hosts: Iterable[Host]) -> list[str]:
    """What their logs say that is more than information."""
    return [note.event for host in hosts for note in host.notes if note.level in ("warning", "error")]


def held(hosts: int = 3) -> World:
    """All of both directions is gone on the first node."""
    world = filled(hosts)
    lose(world, world.hosts[0], b"a", b"b")
    return world
