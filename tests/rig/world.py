"""A simulated cluster: real nodes on simulated disks and a simulated segment, in simulated time, from one seed."""

from __future__ import annotations

import copy
import copyreg
import heapq
import struct
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial
from random import Random

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from l2sync.base.time_units import MS, SECOND
from l2sync.cluster import BanRecord, FanOut
from l2sync.frames import Keyring
from l2sync.modtree import TreePath, covers
from l2sync.node import Node
from l2sync.node.api import (
    Answer,
    DiskEvent,
    ForgetNode,
    Hear,
    Notify,
    Observed,
    RememberBans,
    RememberIds,
    Request,
    Send,
    SendRun,
)

from .frame_filter import Ear
from .simulated_disk import SimDisk
from .simulated_segment import Rules, SimulatedSegment

KEY = bytes(range(32))

# Ciphers have no state and cannot be copied. `copy` shares objects for which this gives a name.
copyreg.pickle(AESGCM, lambda cipher: "AESGCM")


# For `Host.snapshot`: chunks that wait for the disk are views, which can't be copied by themselves.
copyreg.pickle(memoryview, lambda view: (memoryview, (bytes(view),)))
copyreg.pickle(struct.Struct, lambda form: (struct.Struct, (form.format,)))


@dataclass
class Host:
    """A simulated host. Its disk, registry and ban list survive the end of its agent."""

    number: int
    name: str
    port: int
    disk: SimDisk
    registry: dict[str, int] = field(default_factory=dict)
    bans: tuple[BanRecord, ...] = ()
    departed: list[tuple[str, str]] = field(default_factory=list)
    """The nodes that will not return, each with the node where that was ordered."""
    node: Node | None = None
    answers: dict[int, Answer] = field(default_factory=dict)
    notes: list[Notify] = field(default_factory=list)
    life: int = 0
    mtu: int | None = None
    """The MTU of its interface, if it differs from the segment's."""
    slow: int = 0
    """The extra time that its disk takes for each request (ns)."""
    wall: int | None = None
    """The time of day at the start of the simulation (s since 1970). None: the node never learns the time of day."""
    ear: Ear = field(default_factory=Ear)

    def snapshot(self) -> Host:
        """A copy of the host with its running node, as a snapshot of a virtual machine holds it."""
        return copy.deepcopy(self)

    def reads(self, payload: bytes, now: int) -> bool:
        """Whether the host's filter accepts a frame."""
        return self.ear.lets_in(payload, now)


class World:
    """Hosts on one simulated segment. Equal seeds and calls give equal runs. ``disk_delay``: ns for a disk request."""

    def __init__(self, hosts: int, seed: int = 0, rules: Rules | None = None, disk_delay: int = 200_000) -> None:
        self.rng = Random(seed)
        self.now = SECOND
        self.entropy = Random(seed + 2)
        self.segment = SimulatedSegment(Random(seed + 1), rules or Rules())
        self.disk_delay = disk_delay
        self.destination = FanOut.BROADCAST
        self.observer: Callable[[Host, object], None] = lambda host, what: None
        """Told of each effect before a host carries it out, and of each disk event before its node hears of it."""
        self.hosts: list[Host] = []
        self._ports: dict[int, Host] = {}
        self._others: dict[int, Callable[[bytes, bytes], None]] = {}
        self._queue: list[tuple[int, int, Callable[[], None]]] = []
        self._order = 0
        for _ in range(hosts):
            self.add()

    def add(self) -> Host:
        """Add a host, without starting its agent."""
        number = len(self.hosts)
        port = self.segment.add_port()
        host = Host(number, f"web{number}", port, SimDisk("www", self.rng.getrandbits(64)))
        self.hosts.append(host)
        self._ports[port] = host
        return host

    def plug_in(self, hear: Callable[[bytes, bytes], None]) -> int:
        """Add a port without a host. ``hear`` is called with each frame and its source. Returns the port's number."""
        port = self.segment.add_port()
        self._others[port] = hear
        return port

    def start(self, *hosts: Host) -> None:
        """Start the agents of these hosts, or of all hosts."""
        for host in hosts or self.hosts:
            host.life += 1
            host.ear = Ear()
            host.node = Node(
                name=host.name,
                session=self.rng.getrandbits(64),
                nonce=self.rng.randbytes(8),
                trees=[host.disk.setup()],
                keyring=Keyring("sim", {1: KEY}, 1, lambda: self.entropy.randbytes(16)),
                mtu=host.mtu or self.segment.rules.mtu,
                registry=host.registry,
                bans=host.bans,
                destination=self.destination,
                rng=Random(self.rng.getrandbits(32)),
            )
            if host.wall is not None:
                host.node.tell_wall(host.wall + self.now // SECOND, self.now)
                self.at(self.now + 2 * SECOND, partial(self._tell_wall, host, host.life))
            host.node.start(self.now)
            self.carry_out(host)
            self.report(host, host.disk.scan(None))

    def _tell_wall(self, host: Host, life: int) -> None:
        if host.life == life and host.node is not None and host.wall is not None:
            host.node.tell_wall(host.wall + self.now // SECOND, self.now)
            self.carry_out(host)
            self.at(self.now + 2 * SECOND, lambda: self._tell_wall(host, life))

    def kill(self, host: Host) -> None:
        """End an agent without warning. What it has staged is lost."""
        host.node = None
        host.life += 1
        host.disk.staged.clear()

    def touch(self, host: Host, *paths: TreePath, renamed: TreePath | None = None) -> None:
        """Report changes to the agent, as a watcher does. They are scanned after the settle time.

        ``renamed``: the one of them that has got its name by a rename.
        """
        life = host.life
        self.at(self.now + 5 * MS, lambda: self._rescan(host, life, paths, renamed))

    def _rescan(self, host: Host, life: int, paths: tuple[TreePath, ...], renamed: TreePath | None) -> None:
        if host.life == life and host.node is not None:
            seen = host.disk.scan(None)
            near = tuple(o for o in seen.observations if any(covers(p, o.path) or covers(o.path, p) for p in paths))
            below = frozenset(one.path for one in near if renamed is not None and covers(renamed, one.path))
            event = Observed("www", near, unreadable=seen.unreadable, looked=paths, renamed=below)
            self.report(host, replace(event, new_names=seen.new_names))

    def write(self, host: Host, path: bytes, data: bytes) -> None:
        """Write a file, as a user."""
        self.touch(host, host.disk.write(path, data, self.now))

    def delete(self, host: Host, path: bytes) -> None:
        """Remove a file or a directory, as a user."""
        self.touch(host, host.disk.delete(path))

    def rename(self, host: Host, source: bytes, target: bytes) -> None:
        """Move a file or a directory, as a user."""
        old, new = host.disk.rename(source, target)
        self.touch(host, old, new, renamed=new)

    def symlink(self, host: Host, path: bytes, target: bytes) -> None:
        """Create or replace a symbolic link, as a user."""
        self.touch(host, host.disk.symlink(path, target, self.now))

    def submit(self, host: Host, request: Request) -> None:
        """A user asks something of a host's agent."""
        assert host.node is not None
        host.node.submit(request, self.now)
        self.carry_out(host)

    # --- running ----------------------------------------------------------------------------------

    def at(self, time: int, action: Callable[[], None]) -> None:
        """Call ``action`` at this simulated time (ns)."""
        self._order += 1
        heapq.heappush(self._queue, (time, self._order, action))

    def report(self, host: Host, event: DiskEvent) -> None:
        """Tell a host's node of an event of its disk now, if the agent runs."""
        if host.node is not None:
            self.observer(host, event)
            host.node.disk_reported(event, self.now)
            self.carry_out(host)

    def carry_out(self, host: Host) -> None:
        """Carry out the effects that a host's node has ready. To be called after each call into the node."""
        assert host.node is not None
        for effect in host.node.take_effects():
            self.observer(host, effect)
            if isinstance(effect, Send):
                self.segment.transmit(host.port, effect.frame, effect.address, self.now)
            elif isinstance(effect, SendRun):
                for frame in effect.frames:
                    self.segment.transmit(host.port, frame, effect.address, self.now)
            elif isinstance(effect, Answer):
                host.answers[effect.request] = effect
            elif isinstance(effect, Notify):
                host.notes.append(effect)
            elif isinstance(effect, Hear):
                host.ear.sessions = effect.sessions
            elif isinstance(effect, RememberIds):
                host.registry = dict(effect.registry)
            elif isinstance(effect, RememberBans):
                host.bans = effect.records
            elif isinstance(effect, ForgetNode):
                host.departed.append((effect.name, effect.by))
            else:
                told = host.disk.handle(effect)
                for event in told if isinstance(told, tuple) else () if told is None else (told,):
                    life = host.life
                    done = self.now + self.disk_delay + host.slow
                    self.at(done, partial(self._answer, host, life, event))

    def _answer(self, host: Host, life: int, event: DiskEvent) -> None:
        if host.life == life:
            self.report(host, event)

    def run(self, duration: int, until: Callable[[], bool] | None = None) -> bool:
        """Let simulated time pass (ns). Stops early, and returns True, once ``until`` is true."""
        end = self.now + duration
        while self.now < end:
            if until is not None and until():
                return True
            times = [end]
            if self._queue:
                times.append(self._queue[0][0])
            following = self.segment.next_time()
            if following is not None:
                times.append(following)
            due = (host.node.next_deadline(self.now) for host in self.hosts if host.node is not None)
            times += [max(time, self.now) for time in due if time is not None]
            self.now = max(self.now, min(times))
            self._step()
        return until is not None and until()

    def _step(self) -> None:
        for time, port, payload, source in self.segment.deliver(self.now):
            if port in self._others:
                self._others[port](payload, source)
                continue
            host = self._ports[port]
            if host.node is not None and host.reads(payload, time):
                host.node.receive(payload, time, source)
                self.carry_out(host)
        while self._queue and self._queue[0][0] <= self.now:
            heapq.heappop(self._queue)[2]()
        for host in self.hosts:
            if host.node is not None and host.node.outworn is not None:
                self.kill(host)
                self.start(host)
            node = host.node
            if node is not None and (due := node.next_deadline(self.now)) is not None and due <= self.now:
                node.handle_timer(self.now)
                self.carry_out(host)

    # --- checks -----------------------------------------------------------------------------------

    def running(self) -> list[Host]:
        """The hosts whose agent runs."""
        return [host for host in self.hosts if host.node is not None]

    def joined(self) -> bool:
        """Whether all running nodes are members, and see each other online."""
        nodes = [host.node for host in self.running() if host.node is not None]
        ids = {node.cluster.id for node in nodes}
        return len(ids) == len(nodes) and all(
            {p.id for p in node.ctx.online()} == ids - {node.cluster.id} for node in nodes
        )

    def in_sync(self) -> bool:
        """Whether all running nodes report that they are in sync."""
        return self.joined() and all(h.node is not None and h.node.status(self.now).in_sync for h in self.running())

    def same(self) -> bool:
        """Whether the trees of all running hosts are equal."""
        trees = [host.disk.tree() for host in self.running()]
        return all(tree == trees[0] for tree in trees)
