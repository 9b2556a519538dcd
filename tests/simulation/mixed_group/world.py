"""A group of hosts of ours and of clusterconsensus, in simulated time. Each request has one answer, or none."""

from __future__ import annotations

from collections.abc import Callable
from heapq import heappop, heappush
from random import Random
from typing import Any, Protocol, TypeAlias

from l2sync.compat.clusterconsensus.mixed_group import (
    GroupReply,
    GroupRequest,
    KeyValues,
    MixedGroup,
    SendReply,
    SendRequest,
)
from l2sync.consensus.messages import Fault, Promise, Submitted

MS = 1_000_000
SECOND = 1000 * MS
TIMEOUT = 3 * SECOND

Reply: TypeAlias = Callable[[GroupReply | None], None]


class Host(Protocol):
    """A program that can be asked. ``ours``: it understands a refusal to vote."""

    address: str
    up: bool
    ours: bool
    state: KeyValues

    @property
    def is_master(self) -> bool: ...

    def handle_request(self, sender: str, request: GroupRequest, reply: Reply) -> None: ...

    def submit(self, change: bytes, done: Callable[[bool], None]) -> None: ...

    def begin(self) -> None: ...


class World:
    """Events in the order of time (ns)."""

    def __init__(self, seed: int) -> None:
        self.rng = Random(seed)
        self.now = 0
        self.hosts: dict[str, Host] = {}
        self.cut: set[str] = set()
        """Hosts that reach nobody."""
        self._events: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._number = 0

    def at(self, time: int, what: Callable[..., None], *given: Any) -> None:
        """Call a function at this time (ns)."""
        self._number += 1
        heappush(self._events, (max(time, self.now), self._number, what, given))

    def run(self, wait: int, done: Callable[[], bool] = lambda: False) -> bool:
        """Let time pass, or until ``done`` is true. Returns whether it is."""
        until = self.now + wait
        while not done() and self._events and self._events[0][0] <= until:
            self.now, _, what, given = heappop(self._events)
            what(*given)
        self.now = max(self.now, min(until, self.now if done() else until))
        return done()

    def call(self, caller: Host, address: str, request: GroupRequest, then: Reply) -> None:
        """Post a request, as a host that ends meanwhile does not learn the answer."""
        answered = False

        def end(reply: GroupReply | None) -> None:
            nonlocal answered
            if not answered:
                answered = True
                then(reply)

        def back(reply: GroupReply | None) -> None:
            if isinstance(reply, Promise) and reply.fault is Fault.DENIED and not caller.ours:
                reply = None  # the status is 500
            if not {caller.address, address} & self.cut:
                self.at(self.now + self.rng.randrange(MS, 5 * MS), end, reply)

        def arrive() -> None:
            host = self.hosts[address]
            if {caller.address, address} & self.cut:
                return
            if host.up:
                host.handle_request(caller.address, request, back)
            else:
                back(None)

        self.at(self.now + self.rng.randrange(MS, 5 * MS), arrive)
        self.at(self.now + TIMEOUT, end, None)


class Ours:
    """A host of ours."""

    ours = True

    def __init__(self, world: World, address: str) -> None:
        self.world = world
        self.address = address
        self.up = False
        self.life = 0
        self.votes: dict[int, set[str]] = {}
        self.mastered: set[int] = set()
        """The instances in which this host was master."""
        world.hosts[address] = self
        self.begin()

    def begin(self) -> None:
        """Start without any state."""
        self.up, self.life = True, self.life + 1
        self.state = KeyValues()
        self.group = MixedGroup("cluster1", self.state, self.world.rng, self.world.now)
        self._replies: dict[int, Reply] = {}
        self._number = 0
        self._woken(self.life)

    @property
    def is_master(self) -> bool:
        """Whether it takes itself for the master."""
        return self.up and self.group.status().role == "master"

    def handle_request(self, sender: str, request: GroupRequest, reply: Reply) -> None:
        def note(response: GroupReply | None) -> None:
            if isinstance(response, Promise) and not response.fault:
                self.votes.setdefault(response.accepted, set()).add(sender)
            reply(response)

        self._number += 1
        self._replies[self._number] = note
        self.group.handle_request(self._number, sender, request, self.world.now)
        self._act()

    def submit(self, change: bytes, done: Callable[[bool], None]) -> None:
        """Have a change made for a user."""
        self._number += 1
        self._replies[self._number] = lambda response: done(isinstance(response, Submitted) and not response.fault)
        self.group.submit(self._number, (change,), self.world.now, 5 * SECOND)
        self._act()

    def _act(self) -> None:
        life = self.life
        for effect in self.group.take_effects():
            if isinstance(effect, SendReply):
                self._replies.pop(effect.number)(effect.reply)
            else:
                self._call(life, effect)
        status = self.group.status()
        if status.role == "master":
            self.mastered.add(status.instance)
        deadline = self.group.next_deadline()
        if deadline is not None:
            self.world.at(deadline, self._woken, life)

    def _call(self, life: int, call: SendRequest) -> None:
        def answered(response: GroupReply | None) -> None:
            if life == self.life and self.up:
                self.group.handle_reply(call.number, response, self.world.now)
                self._act()

        self.world.call(self, call.address, call.request, answered)

    def _woken(self, life: int) -> None:
        deadline = self.group.next_deadline()
        if life == self.life and self.up and deadline is not None and deadline <= self.world.now:
            self.group.handle_timer(self.world.now)
            self._act()
