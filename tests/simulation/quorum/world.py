"""Quorums in simulated time, with slow disks, clocks that differ, and a network that loses, duplicates and reorders.

The same `Quorum` as in the agent runs on each host. Its effects are carried out one after the other, as `consensus.api`
asks for, and a host may end between any two of them.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from heapq import heappop, heappush
from random import Random
from typing import Any

import msgspec

from l2sync.consensus import Answer, DurableState, Effect, Envelope, Persist, Quorum, QuorumSettings, Send, StateMachine
from l2sync.consensus.messages import Accepted, Entry, Promise, Submitted
from l2sync.consensus.recovery import Backup
from l2sync.replicated import ReplicatedState

from .judge import Broken, Judge

MS = 1_000_000
SECOND = 1000 * MS
MOST_STEPS = 100_000


_pack = msgspec.msgpack.Encoder().encode
_unpack = msgspec.msgpack.Decoder(Envelope).decode


class World:
    """Events in the order of true time (ns)."""

    def __init__(
        self,
        seed: int,
        settings: QuorumSettings | None = None,
        machine: Callable[[], StateMachine] = ReplicatedState,
    ) -> None:
        """``machine`` makes the state that the log drives."""
        self.machine = machine
        self.rng = Random(seed)
        self.now = 0
        self.settings = settings or QuorumSettings()
        self.hosts: dict[str, Host] = {}
        self.judge = Judge()
        self.loss = self.twice = 0.0
        self.delay = MS
        self.slow: dict[str, int] = {}
        """By host: how much longer its messages take (ns)."""
        self.cut: set[tuple[str, str]] = set()
        """Pairs of addresses: messages from the first do not reach the second."""
        self.jumps = False
        """Whether clocks jump. Then a lease may end before its holder expects it."""
        self.trouble = True
        """Whether users are active and faults happen."""
        self.ambush: Callable[[Host], None] | None = None
        """A fault for a host that has just voted."""
        self._events: list[tuple[int, int, Callable[..., None], tuple[Any, ...]]] = []
        self._number = self._steps = 0

    def number(self) -> int:
        """A number that was not used before."""
        self._number += 1
        return self._number

    def host(self, address: str, witness: bool = False) -> Host:
        """Start a new host. A ``witness`` votes, but never becomes master."""
        host = self.hosts[address] = Host(self, address, replace(self.settings, may_lead=not witness))
        host.begin()
        return host

    def at(self, time: int, what: Callable[..., None], *given: Any) -> None:
        """Call a function at this time (ns)."""
        heappush(self._events, (max(time, self.now), self.number(), what, given))

    def after(self, wait: int, what: Callable[..., None], *given: Any) -> None:
        """Call a function after this time (ns)."""
        self.at(self.now + wait, what, *given)

    def run(self, until: int, done: Callable[[], bool] = lambda: False) -> bool:
        """Let time pass until this time, or until ``done`` is true. Returns whether it is."""
        while self._events and self._events[0][0] <= until:
            self.now, _, what, given = heappop(self._events)
            self._steps += 1
            if self._steps > MOST_STEPS:
                raise Broken("work without end")
            what(*given)
            if done():
                return True
        self.now = until
        return done()

    def carry(self, sender: str, told: Send) -> None:
        """Deliver a message once, twice or never. A witness sends answers only."""
        if not (
            self.hosts[sender].settings.may_lead or isinstance(told.envelope.message, Promise | Accepted | Submitted)
        ):
            raise Broken(f"the witness {sender} sends {told}")
        rng = self.rng
        if self.judge.sent(told.address, told.envelope) and self.ambush and rng.random() < 0.2:
            self.after(rng.randrange(2 * MS), self._strike, self.hosts[sender])
        told = replace(told, envelope=_unpack(_pack(told.envelope)))
        for _ in range(1 + (rng.random() < self.twice)):
            if (sender, told.address) not in self.cut and rng.random() >= self.loss:
                late = self.slow.get(sender, 0) + self.delay
                self.after(100_000 + int(rng.random() * late), self._arrive, told.address, told.envelope)

    def _strike(self, host: Host) -> None:
        if self.ambush is not None:  # the faults may have ended since the vote
            self.ambush(host)

    def _arrive(self, address: str, envelope: Envelope) -> None:
        if (envelope.sender.address, address) not in self.cut and address in self.hosts:
            self.hosts[address].hear(envelope)


class Host:
    """A host with its disk, its clock, and the users that wait for answers. It may be a member of the quorum."""

    def __init__(self, world: World, address: str, settings: QuorumSettings) -> None:
        self.world = world
        self.settings = settings
        self.address = address
        self.life = 0
        self.up = False
        self.stopped = False
        self.quorum: Quorum
        self.machine: StateMachine
        self.waiting: dict[int, Callable[[Answer], None]] = {}
        self.disk: list[DurableState | None] = [None]
        """The durable state, and then the states that were written since without an fsync."""
        self._late: list[Entry] = []
        """The entries that were written since the last fsync."""
        self._decided = self._judged = 0
        """The commit point when the effects were taken, and the one that the judge has seen."""
        self._inbox: list[Envelope] = []
        self._busy = False
        """Whether effects are being carried out. Messages wait meanwhile."""
        self._asked = False
        """Whether a user has asked for something meanwhile."""
        self._held_up: tuple[int, Persist, list[Effect], int] | None = None
        """A write that waits because the disk is full."""
        self._full = False
        self._wakes_at: int | None = None
        self._offset = world.rng.randrange(10**15)
        self._rate = 1 + world.rng.uniform(-0.003, 0.003)
        self._requests = 0

    # --- its clock ---------------------------------------------------------------------------------

    @property
    def now(self) -> int:
        return self._offset + int(self.world.now * self._rate)

    def true(self, local: int) -> int:
        """The true time at which this host's clock shows ``local``, unless it jumps."""
        return int((local - self._offset) / self._rate) + 1

    def jump(self, by: int) -> None:
        """Set the clock forward."""
        self._offset += by
        self._wake_at(self.world.now)

    # --- its life ----------------------------------------------------------------------------------

    def begin(self) -> None:
        """Start the agent with the state on the disk."""
        self.up, self.stopped, self.life, self._busy = True, False, self.life + 1, False
        self.machine = self.world.machine()
        kept = self.disk[-1]
        if kept:
            self.world.judge.lasts(kept.ballot, kept.entries)
        rng = Random(self.world.rng.getrandbits(64))
        self.quorum = Quorum(self.address, self.machine, kept, rng, self.now, self.settings)
        self._judged = self.quorum.shared.log.decided
        self._act()

    def crash(self) -> None:
        """Kill the agent. Of the writes without an fsync, the first ones may survive."""
        self.up = False
        self.disk = [self.world.rng.choice(self.disk)]
        self._inbox.clear()
        self._late.clear()
        self.waiting.clear()

    def wipe(self) -> None:
        """Lose the state on the disk."""
        self.disk = [None]

    def stop(self, wait: int) -> None:
        """Stop the agent for a while, as SIGSTOP does."""
        self.stopped = True
        self.world.after(wait, self._go_on, self.life)

    def _go_on(self, life: int) -> None:
        if self.up and life == self.life:
            self.stopped = False
            self._wake()

    def fill(self, wait: int) -> None:
        """Let the disk be full for a while. A write waits until there is space again."""
        self._full = True
        self.world.after(wait, self._free)

    def _free(self) -> None:
        self._full = False
        held_up, self._held_up = self._held_up, None
        if held_up and held_up[0] == self.life and self.up:
            life, told, effects, place = held_up
            if not self._write(life, told, effects, place):
                self._carry_out(life, effects, place)

    # --- what it does ------------------------------------------------------------------------------

    def hear(self, envelope: Envelope) -> None:
        """Take a message. It waits while the disk writes."""
        if self.up:
            self._inbox.append(envelope)
            if not self._busy and not self.stopped:
                self._act()

    def bootstrap(self, cluster: str) -> None:
        """Start a quorum on this host."""
        self.quorum.bootstrap(cluster, self.now)
        self._take_up()

    def recover(self, source: Backup, wall_time_us: int) -> None:
        """Make this host a quorum of one with this state."""
        self.quorum.recover(source, wall_time_us, self.now)
        self.world.judge.recovered(self.quorum.identity[1])
        self._take_up()

    def request(self, verb: Callable[..., None], body: Any, patience: int, answered: Callable[[Answer], None]) -> None:
        """Pass a user's request to one of the methods of `Quorum`."""
        self._requests += 1
        self.waiting[self._requests] = answered
        verb(self._requests, body, self.now, patience)
        self._take_up()

    def _take_up(self) -> None:
        self._asked = True
        if not self._busy and not self.stopped:
            self._act()

    def _act(self) -> None:
        """Pass on all messages that have arrived, and carry out the effects."""
        inbox, self._inbox, self._asked = self._inbox, [], False
        for envelope in inbox:
            self.quorum.receive(envelope, self.now)
        deadline = self.quorum.next_deadline()
        if deadline is not None and deadline <= self.now:
            self.quorum.handle_timer(self.now)
        self._busy = True
        self._decided = self.quorum.shared.log.decided
        self._carry_out(self.life, self.quorum.take_effects(), 0)

    def _carry_out(self, life: int, effects: list[Effect], place: int) -> None:
        if life != self.life or not self.up:
            return
        for place in range(place, len(effects)):  # noqa: B020
            effect = effects[place]
            if isinstance(effect, Persist):
                if self._write(life, effect, effects, place + 1):
                    return
            elif isinstance(effect, Send):
                self.world.carry(self.address, effect)
            elif answered := self.waiting.pop(effect.request, None):
                answered(effect)
        self._busy = False
        self._show_decided()
        if (self._inbox or self._asked) and not self.stopped:
            self._act()
        else:
            self._wake_at(self.true(self.quorum.next_deadline() or self.now + SECOND))

    def _show_decided(self) -> None:
        """Show the judge what this host took for decided when it took its effects. It may write that later."""
        told = self.quorum.shared.log.since(self._judged + 1) or ()
        self.world.judge.decided(self.address, [entry for entry in told if entry.sequence <= self._decided])
        self._judged = self._decided

    def _write(self, life: int, told: Persist, effects: list[Effect], place: int) -> bool:
        """Write a state. Returns whether later effects have to wait for it."""
        if self._full:
            self._held_up = life, told, effects, place
            return True
        kept = (self.disk[-1] or DurableState(told.ballot)).after(told)
        self.disk.append(kept)
        if told.durable:
            self.world.after(self.world.rng.randrange(MS, 5 * MS), self._lasts, life, kept, effects, place)
        else:
            self._late += told.entries
        return told.durable

    def _lasts(self, life: int, kept: DurableState, effects: list[Effect], place: int) -> None:
        if life == self.life and self.up:
            self.disk = [kept]
            told = effects[place - 1]
            assert isinstance(told, Persist)
            self._late += told.entries
            self.world.judge.lasts(told.ballot, self._late)
            self._late.clear()
            self.world.judge.decided(self.address, told.entries)
            self._carry_out(life, effects, place)

    def _wake_at(self, time: int) -> None:
        if self._wakes_at is None or time < self._wakes_at:
            self._wakes_at = time
            self.world.at(time, self._woken, time)

    def _woken(self, time: int) -> None:
        if self._wakes_at == time:
            self._wakes_at = None
            self._wake()

    def _wake(self) -> None:
        if self.up and not self._busy and not self.stopped:
            self._act()
