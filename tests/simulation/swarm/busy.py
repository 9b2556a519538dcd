"""Busy files: a user writes one in place all the time. Its copies stay recent, and no other file suffers from it."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING

from l2sync.modtree import Kind, tree_path

from .ledger import Violation
from .plan import EPOCH, MS, SECOND, Operation, Scenario

if TYPE_CHECKING:
    from .host import Host
    from .users import Users
    from .world import World

DEEDS = frozenset({"hammer"})
MAX_AGE = 5 * SECOND
_EVERY = 4 * MS
_HARMLESS = frozenset({"start", "save", "delete", *DEEDS})
"""Operations that leave the segment and the hosts working."""


class BusyWriters:
    """Carries out ``hammer``: for ``size`` ms, change a file's header and one more place, as a database does."""

    def __init__(self, users: Users) -> None:
        self._users = users
        self._world = users.world
        scenario = self._world.scenario
        self._calm = not scenario.cuts and all(op.do in _HARMLESS for op in scenario.operations)

    def do_hammer(self, host: Host, op: Operation) -> str | None:
        world, path, rng = self._world, tree_path(op.path.encode()), Random(op.seed)
        began = world.now

        def write() -> None:
            inode = host.store.volume.live.get(path)
            if inode is None or inode.kind is not Kind.FILE or world.now >= began + op.size * MS:
                return
            data = bytearray(inode.data)
            for at in (0, rng.randrange(len(data) + 1)):
                data[at : at + 8] = rng.randbytes(8)
            now = EPOCH + world.now + host.wall
            self._users.change(host, writes=(inode, {"data": bytes(data), "mtime_ns": now}))
            for peer in world.running() if self._calm and world.now > began + MAX_AGE else ():
                copy = peer.store.volume.live.get(path)
                if copy is None or now - copy.state.mtime_ns > MAX_AGE:
                    raise Violation(f"starved: the copy of {path!r} at {peer.name} is more than 5 s old")
            world.at(world.now + _EVERY, write)

        write()
        return None


def no_batch_given_up(world: World) -> None:
    """No batch was given up because one of its files had changed or vanished. Raises Violation."""
    for host in world.hosts:
        if host.node is not None and (count := host.node.counters["batches_abandoned"]):
            raise Violation(f"given up: {count} batches of {host.name}, each for the sake of another file")


def busy_operations(rng: Random, hosts: int, at: int, length: int) -> list[Operation]:
    """A busy file from ``at`` for ``length`` ms, and beside it files that stay and files that vanish soon."""
    host, number = rng.randrange(hosts), rng.getrandbits(40)
    made = [
        Operation(at, "save", host, "busy.db", size=rng.choice((3000, 40_000)), seed=number),
        Operation(at + 1, "hammer", host, "busy.db", size=length, seed=number),
    ]
    for count in range(1, 7):
        soon = at + rng.randrange(length)
        made.append(Operation(soon, "save", host, f"stays{count}", size=2000, seed=number + 2 * count))
        made.append(Operation(soon, "save", host, f"vanishes{count}", size=2000, seed=number + 2 * count + 1))
        made.append(Operation(soon + rng.randrange(50, 80), "delete", host, f"vanishes{count}"))
    return made


def make_busy(seed: int) -> Scenario:
    """A busy file on a segment that works, so that the age of its copies is judged too."""
    rng = Random(f"busy {seed}")
    operations = [Operation(1, "start", host) for host in range(3)] + busy_operations(rng, 3, 3000, 6000)
    operations.sort(key=lambda op: op.at)
    return Scenario(seed, 3, tuple(operations), loss=rng.choice((0.0, 0.01)), disk=3000)
