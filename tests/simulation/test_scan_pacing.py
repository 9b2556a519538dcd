"""A scan in parts waits for its changes to be sent, but not for long."""

from l2sync.modtree import Kind, Observation
from l2sync.node.api import ContinueScan, Observed, Prepare
from tests.rig.world import World

SECOND = 1_000_000_000
PART = tuple(Observation(path=b"%04d" % number, kind=Kind.DIR, mode=0o755) for number in range(3500))


def pause_after_a_part(hosts, receiver_stages=True):
    """The time until the node asks for the next part (ns), and how many changes are unsent then."""
    world = World(hosts)
    world.start()
    assert world.run(20 * SECOND, world.in_sync)
    origin, asked = world.hosts[0], []
    (shared,) = origin.node.trees.values()
    handle, handle_there = origin.disk.handle, world.hosts[-1].disk.handle

    def scan(effect):
        if not isinstance(effect, ContinueScan):
            return handle(effect)
        asked.append((world.now - began, len(shared.unsent.named)))
        return Observed("www", ())

    if not receiver_stages:
        world.hosts[-1].disk.handle = lambda effect: None if isinstance(effect, Prepare) else handle_there(effect)
    origin.disk.handle, began = scan, world.now
    world.report(origin, Observed("www", PART, more=True))
    assert world.run(3 * SECOND, lambda: asked)
    return asked[0]


def test_it_goes_on_when_one_batch_is_left():
    pause, unsent = pause_after_a_part(2)
    assert pause < SECOND and unsent <= 1000


def test_a_stalled_receiver_holds_it_up_for_a_second():
    pause, unsent = pause_after_a_part(2, receiver_stages=False)
    assert SECOND <= pause < 1.1 * SECOND and unsent > 1000


def test_it_does_not_wait_without_a_peer():
    assert pause_after_a_part(1)[0] < SECOND // 10
