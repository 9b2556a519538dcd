"""The state machine of a mixed group's member: failure detection, elections and submits. No I/O."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import TypeAlias

from l2sync.consensus.messages import Accept, Accepted, Changes, Fault, Prepare, Promise, Start, Submitted

from .acceptor import Acceptor
from .api import GroupEffect, GroupReply, GroupRequest, GroupSettings, GroupState, GroupStatus, SendReply, SendRequest
from .leader import Follower, Leader

_ReplyHandler: TypeAlias = Callable[[GroupReply | None, int], None]


@dataclass(slots=True, eq=False)
class _Round:
    """A round of requests to all other members: a search for the master, or an election."""

    outstanding: int
    instance: int = 0
    """The instance of an election; 0: a search."""
    votes: set[str] = field(default_factory=set)
    without_state: int = 0
    """How many members have restarted, and so have no vote. They have nothing that could be lost."""


@dataclass(slots=True, eq=False)
class _LocalSubmit:
    """A pending change from a user of this host."""

    changes: Changes
    deadline: int
    retry_at: int
    busy: bool = False


class MixedGroup:
    """This host's member of a mixed group. Feed it requests, replies and the time, and execute `take_effects`.

    It starts outside the group, until a master sends it a snapshot. clusterconsensus sends one to each member that
    has rejected three entries, so also to a host that has taken over an earlier member's address.

    ``now`` is monotonic, in ns. Nothing survives a restart.
    """

    def __init__(
        self, cluster: str, state: GroupState, rng: Random, now: int, settings: GroupSettings | None = None
    ) -> None:
        self._cluster = cluster
        self._member = Acceptor(state)
        self._rng = rng
        self._settings = settings or GroupSettings()
        self._leader: Leader | None = None
        self._effects: list[GroupEffect] = []
        self._reply_handlers: dict[int, _ReplyHandler] = {}
        self._number = 0
        self._local: dict[int, _LocalSubmit] = {}
        self._failures = 0
        """Failed requests to the master in a row."""
        self._in_flight: object | None = None
        """The ping or round whose replies are awaited."""
        self._next_ping = now
        """When the next ping is due, or the deadline of the one in flight."""
        self._failed_master = ""
        """The last master that did not answer."""
        self._discovered = False
        """Whether the master was found by a search, so that it may be a deposed one."""
        self._accepted_at = now
        """When this member last heard from a current master."""

    # --- requests of other members ---------------------------------------------------------------

    def handle_request(self, number: int, sender: str, request: GroupRequest, now: int) -> None:
        """Handle another member's request. ``sender``: its address; empty: unknown."""
        if isinstance(request, Changes):
            self._on_submit(number, request, now)
        elif isinstance(request, Prepare):
            self._reply(number, self._on_prepare(sender, request, now))
        else:
            self._reply(number, self._on_entry(sender, request, now))
        self._advance(now)

    def _on_submit(self, number: int, changes: Changes, now: int) -> None:
        if self._leader is None:
            self._reply(number, Submitted(0, 0, fault=Fault.STATE, master=self._member.master))
        elif not changes.changes:
            self._reply(number, Submitted(0, 0))
        else:
            self._leader.submit(number, changes.changes, now + self._settings.submit_timeout)

    def _on_prepare(self, candidate: str, request: Prepare, now: int) -> Promise:
        if self._leader is not None and self._leader.has_majority(now):
            return Promise(request.instance, 0, fault=Fault.DENIED)
        promise = self._member.prepare(candidate, request)
        if not promise.fault:
            self._follow(now, discovered=False)
        return promise

    def _on_entry(self, sender: str, request: Accept | Start, now: int) -> Accepted:
        if self._leader is not None:
            if request.instance <= self._leader.instance:
                # There may be two masters of one instance, because clusterconsensus votes twice. Ours gives way.
                if request.instance == self._leader.instance:
                    self._leader.beaten_by = request.instance
                newest = self._leader.instance
                return Accepted(request.instance, request.sequence, False, request.round, newest, None, Fault.DENIED)
            self._resign()
            self._follow(now, discovered=True)
        if isinstance(request, Start) and request.cluster != self._cluster:
            return Accepted(request.instance, request.sequence, False, request.round, fault=Fault.DENIED)
        reply = (
            self._member.start(sender, request) if isinstance(request, Start) else self._member.accept(sender, request)
        )
        if reply.accepted:
            self._accepted_at, self._discovered = now, False
            if isinstance(request, Start):
                self._follow(now, discovered=False)
        elif self._discovered and request.instance < self._member.master_instance:
            self._campaign(now)  # the master that was found is one that others have replaced
        return reply

    # --- requests of this host's users -----------------------------------------------------------

    def submit(self, number: int, changes: tuple[bytes, ...], now: int, timeout: int) -> None:
        """Submit changes. The reply comes within ``timeout`` ns; they may be applied even if it has a fault.

        They may be applied twice if a reply of the master was lost.
        """
        self._local[number] = _LocalSubmit(Changes(changes), now + timeout, now)
        self._advance(now)

    def _submit_local(self, now: int) -> None:
        master = self._member.master
        for number, pending in list(self._local.items()):
            if now >= pending.deadline:
                del self._local[number]
                self._reply(number, Submitted(0, 0, fault=Fault.MAJORITY if self._member.members else Fault.STATE))
            elif self._leader is not None and not pending.busy:
                del self._local[number]
                self._leader.submit(number, pending.changes.changes, pending.deadline)
            elif master and not pending.busy and now >= pending.retry_at:
                pending.busy = True
                self._send(master, pending.changes, partial(self._on_submit_reply, number, pending))

    def _on_submit_reply(self, number: int, pending: _LocalSubmit, reply: GroupReply | None, now: int) -> None:
        pending.busy, pending.retry_at = False, now + self._settings.retry_interval
        if isinstance(reply, Submitted) and not reply.fault:
            self._failures = 0
            self._member.confirm(pending.changes)
            if self._local.pop(number, None):
                self._reply(number, reply)
        else:
            self._master_failed(now)

    # --- the replies of other members ------------------------------------------------------------

    def handle_reply(self, number: int, reply: GroupReply | None, now: int) -> None:
        """Handle the reply to a `SendRequest`; None: there was none in time."""
        if on_reply := self._reply_handlers.pop(number, None):
            on_reply(reply, now)
        self._advance(now)

    def _send(self, address: str, request: GroupRequest, on_reply: _ReplyHandler) -> None:
        self._number += 1
        self._reply_handlers[self._number] = on_reply
        self._effects.append(SendRequest(self._number, address, request))

    def _reply(self, number: int, reply: GroupReply) -> None:
        self._effects.append(SendReply(number, reply))

    # --- time ------------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Do everything whose time has come."""
        if self._leader is not None:
            self._leader.handle_timer(now)
        elif self._member.members and now >= self._next_ping:
            if self._in_flight is None:
                self._ping_master(now)
            elif not isinstance(self._in_flight, _Round):
                self._on_ping_reply(self._in_flight, None, now)
        self._advance(now)

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called (ns); None: nothing is due."""
        due = [pending.deadline for pending in self._local.values()]
        if self._leader is not None:
            due.append(self._leader.next_deadline())
        else:
            due += [pending.retry_at for pending in self._local.values() if self._member.master and not pending.busy]
            if self._member.members and not isinstance(self._in_flight, _Round):
                due.append(self._next_ping)
        return min(due, default=None)

    def take_effects(self) -> list[GroupEffect]:
        """The effects to carry out. The list is cleared."""
        effects, self._effects = self._effects, []
        return effects

    def status(self) -> GroupStatus:
        """The group as this host sees it."""
        member, leader = self._member, self._leader
        role = "master" if leader else "member" if member.members else "none"
        instance = leader.instance if leader else member.master_instance
        master = member.me if leader else member.master
        return GroupStatus(role, member.me, instance, master, member.members, member.behind)

    # --- who is master ---------------------------------------------------------------------------

    def _ping_master(self, now: int) -> None:
        """Ping the master, or search for one if none is known."""
        if not self._member.master:
            self._discover_master(now)
            return
        self._in_flight = ping = object()
        self._next_ping = now + self._settings.ping_interval
        self._send(self._member.master, Changes(()), partial(self._on_ping_reply, ping))

    def _on_ping_reply(self, ping: object, reply: GroupReply | None, now: int) -> None:
        if self._in_flight is not ping:
            return
        self._schedule_ping(now)
        if reply is None:
            self._next_ping = now + self._settings.retry_interval  # it has ended, or will answer soon
        if isinstance(reply, Submitted) and not reply.fault:
            self._failures = 0
            if not self._discovered:
                self._accepted_at = now
        else:
            self._master_failed(now)

    def _master_failed(self, now: int) -> None:
        self._failures += 1
        if self._failures >= self._settings.failures and self._leader is None and self._member.master:
            self._failed_master = self._member.master
            self._member.lose_master()
            self._in_flight = None
            self._next_ping = now

    def _schedule_ping(self, now: int) -> None:
        self._in_flight = None
        self._next_ping = now + self._settings.ping_interval + self._rng.randrange(self._settings.ping_interval // 2)

    def _follow(self, now: int, discovered: bool) -> None:
        """Follow the member's master, or wait until it is known."""
        if self._leader is not None:
            self._resign()
        self._discovered, self._failures = discovered, 0
        self._schedule_ping(now)

    def _discover_master(self, now: int) -> None:
        """Ping all members before an election, so that a host that was cut off deposes no healthy master."""
        others = [address for address in self._member.others if address != self._failed_master]
        self._failed_master = ""
        self._in_flight = search = _Round(len(others))
        for address in others:
            self._send(address, Changes(()), partial(self._on_discovery_reply, search, address))
        if not others:
            self._campaign(now)

    def _on_discovery_reply(self, search: _Round, address: str, reply: GroupReply | None, now: int) -> None:
        if self._in_flight is not search:
            return
        search.outstanding -= 1
        if isinstance(reply, Submitted) and not reply.fault:
            self._member.master = address
            self._follow(now, discovered=True)
        elif not search.outstanding:
            self._campaign(now)

    def _campaign(self, now: int) -> None:
        """Start an election. A member that has missed changes first leaves that to others."""
        member = self._member
        if member.behind and now < self._accepted_at + self._settings.catch_up_timeout:
            self._schedule_ping(now)
            return
        instance = self._next_instance()
        member.vote(instance, member.me)
        member.master, self._discovered = "", False
        self._in_flight = election = _Round(len(member.others), instance, {member.me})
        for address in member.others:
            self._send(address, Prepare(instance), partial(self._on_vote, election, address))
        self._count_votes(election, now)

    def _next_instance(self) -> int:
        """An instance that no other candidate uses: clusterconsensus takes the next, l2sync members their own."""
        members = self._member.members
        instance = self._member.latest + 2
        return instance + (members.index(self._member.me) - instance) % len(members)

    def _on_vote(self, election: _Round, voter: str, reply: GroupReply | None, now: int) -> None:
        if self._in_flight is not election:
            return
        election.outstanding -= 1
        if isinstance(reply, Promise) and reply.fault is Fault.STATE:
            election.without_state += 1
        elif isinstance(reply, Promise) and not reply.fault:
            if reply.accepted == election.instance:
                election.votes.add(voter)
            self._member.learn(reply.accepted)
        self._count_votes(election, now)

    def _count_votes(self, election: _Round, now: int) -> None:
        voters = len(self._member.members) - election.without_state
        if 2 * len(election.votes) > voters and election.instance > self._member.master_instance:
            self._in_flight = None
            votes, instance = election.votes, election.instance
            self._leader = Leader(self._member, self._cluster, instance, votes, self._settings, now)
        elif not election.outstanding:
            self._member.lose_master()
            self._schedule_ping(now)

    def _resign(self) -> None:
        assert self._leader is not None
        self._leader.end()
        self._send_outcomes(self._leader)
        self._leader = None

    # --- consequences ----------------------------------------------------------------------------

    def _advance(self, now: int) -> None:
        leader = self._leader
        if leader is not None and leader.beaten_by:
            self._member.learn(leader.beaten_by)
            self._resign()
            self._member.lose_master()
            self._next_ping, self._in_flight = now + self._rng.randrange(self._settings.ping_interval), None
        self._submit_local(now)
        if self._leader is not None:
            for follower, request in self._leader.requests(now):
                on_reply = partial(self._on_follower_reply, self._leader, follower, request)
                self._send(follower.address, request, on_reply)
            self._send_outcomes(self._leader)

    def _on_follower_reply(
        self, leader: Leader, follower: Follower, request: GroupRequest, reply: GroupReply | None, now: int
    ) -> None:
        if self._leader is leader:
            leader.handle_reply(follower, request, reply, now)

    def _send_outcomes(self, leader: Leader) -> None:
        outcomes, leader.outcomes = leader.outcomes, []
        for number, fault in outcomes:
            self._reply(number, Submitted(0, 0, fault=fault))
