"""Who will not return is missed by nobody, once that is said anywhere."""

from __future__ import annotations

from l2sync.node.api import DismissRequest
from tests.rig.world import SECOND, Host, World

from .test_world import settled


def dismiss(world: World, host: Host, name: str) -> None:
    assert host.node is not None
    host.node.submit(DismissRequest(1, name), world.now)
    world.run(SECOND)
    assert host.answers[1].ok


def known(world: World, host: Host) -> set[str]:
    assert host.node is not None
    return {peer.name for peer in host.node.status(world.now).peers}


def test_all_hear_of_it_also_who_was_away() -> None:
    # Given a node that is gone for good, and one that is away for now
    world = World(4)
    world.start()
    settled(world)
    here, other, away, gone = world.hosts
    world.kill(gone)
    world.kill(away)
    world.run(10 * SECOND)
    # When a user says so on one of the others
    dismiss(world, here, gone.name)
    # Then these know of it at once, and the third when it returns
    assert here.departed == other.departed == [(gone.name, here.name)]
    assert gone.name not in known(world, here) | known(world, other)
    world.start(away)
    world.run(10 * SECOND)
    assert (gone.name, here.name) in away.departed or (gone.name, other.name) in away.departed
    # And should it return after all, it is a member as before, and nobody is told any more that it left
    world.start(gone)
    world.run(10 * SECOND)
    told = len(away.departed)
    world.kill(away)
    world.run(10 * SECOND)
    world.start(away)
    world.run(10 * SECOND)
    assert gone.name in known(world, here) & known(world, away) and len(away.departed) == told


def test_who_is_here_has_not_left_whatever_is_said() -> None:
    world = World(3)
    world.start()
    settled(world)
    dismiss(world, world.hosts[0], "web1")
    assert not any(host.departed for host in world.hosts) and "web1" in known(world, world.hosts[2])


def test_who_was_away_while_one_came_back_has_nobody_forget_that_one() -> None:
    """Given a node that was taken for gone, was here again, and is down when one returns that has not heard of that."""
    world = World(4)
    world.start()
    settled(world)
    here, other, away, gone = world.hosts
    world.kill(gone)
    world.run(10 * SECOND)
    dismiss(world, here, gone.name)
    world.segment.partition([host.port for host in (here, other, gone)], [away.port])
    world.run(10 * SECOND)
    world.start(gone)
    world.run(10 * SECOND)
    world.kill(gone)
    world.run(10 * SECOND)
    told = len(here.departed), len(other.departed)
    world.segment.heal()
    world.run(10 * SECOND)
    assert (len(here.departed), len(other.departed)) == told and gone.name in known(world, here) & known(world, other)
    # And whoever says it anew is believed
    dismiss(world, away, gone.name)
    assert (len(here.departed), len(other.departed)) == (told[0] + 1, told[1] + 1)


def test_who_says_goodbye_is_no_warning_and_who_falls_silent_is_one() -> None:
    world = World(3)
    world.start()
    assert world.run(10 * SECOND, world.joined)
    first, orderly, dead = world.hosts
    assert orderly.node is not None
    orderly.node.leave(world.now)
    world.carry_out(orderly)
    world.kill(dead)
    world.run(10 * SECOND)
    told = {note.fields["peer"]: note.level for note in first.notes if note.event == "peer_offline"}
    assert told == {"web1": "info", "web2": "warning"}
