"""A member of a group whose master may be another program. Pure."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import TypeAlias

from l2sync.consensus.messages import Accept, Accepted, Changes, Fault, Prepare, Promise, Start, Submitted

from .api import Answer, Call, GroupEffect, GroupReply, GroupRequest, GroupSettings, GroupState, GroupStatus
from .mastership import Follower, Mastership
from .member import GroupMember

_Then: TypeAlias = Callable[[GroupReply | None, int], None]


@dataclass(slots=True, eq=False)
class _Round:
    """Questions to all other members: who is master, or who votes for us."""

    open: int
    instance: int = 0
    """The instance of an election; 0: we look for a master."""
    votes: set[str] = field(default_factory=set)
    without_state: int = 0
    """How many members were started anew, and have no vote. They have nothing that could be lost."""


@dataclass(slots=True, eq=False)
class _Local:
    """A change of this host's users."""

    changes: Changes
    until: int
    retry_at: int
    busy: bool = False


class MixedGroup:
    """Pass it requests, answers and the time, and carry out the effects of `take_effects` (see `api`).

    It begins as no member of the group. A master adds it by its state: the program does that with each member that has
    refused three entries, so also with a host that has taken the address of an earlier member.

    ``now`` is in ns, of a clock that never goes back. Nothing is kept over a restart.
    """

    def __init__(
        self, cluster: str, state: GroupState, rng: Random, now: int, settings: GroupSettings | None = None
    ) -> None:
        self._cluster = cluster
        self._member = GroupMember(state)
        self._rng = rng
        self._settings = settings or GroupSettings()
        self._mastership: Mastership | None = None
        self._effects: list[GroupEffect] = []
        self._calls: dict[int, _Then] = {}
        self._number = 0
        self._local: dict[int, _Local] = {}
        self._failures = 0
        """Failed requests to the master in a row."""
        self._asking: object | None = None
        """The ping or the round whose answers are awaited."""
        self._next_ping = now
        """When the master is asked again. If it is being asked, it has to answer until then."""
        self._lost = ""
        """The last master that did not answer."""
        self._found = False
        """Whether the master was found by asking, so that it may be an earlier one."""
        self._obeyed_at = now
        """When this member has last obeyed a master."""

    # --- requests of other members ---------------------------------------------------------------

    def take(self, number: int, sender: str, request: GroupRequest, now: int) -> None:
        """Take another member's request. ``sender``: its address; empty: not known."""
        if isinstance(request, Changes):
            self._submitted(number, request, now)
        elif isinstance(request, Prepare):
            self._answer(number, self._vote(sender, request, now))
        else:
            self._answer(number, self._obey(sender, request, now))
        self._settle(now)

    def _submitted(self, number: int, changes: Changes, now: int) -> None:
        if self._mastership is None:
            self._answer(number, Submitted(0, 0, fault=Fault.STATE, master=self._member.master))
        elif not changes.changes:
            self._answer(number, Submitted(0, 0))
        else:
            self._mastership.take(number, changes.changes, now + self._settings.patience)

    def _vote(self, candidate: str, asked: Prepare, now: int) -> Promise:
        if self._mastership is not None and self._mastership.has_majority(now):
            return Promise(asked.instance, 0, fault=Fault.DENIED)
        promise = self._member.prepare(candidate, asked)
        if not promise.fault:
            self._follow(now, found=False)
        return promise

    def _obey(self, sender: str, told: Accept | Start, now: int) -> Accepted:
        if self._mastership is not None:
            if told.instance <= self._mastership.instance:
                # There may be two masters of one instance, because members of theirs vote twice. Ours gives way.
                if told.instance == self._mastership.instance:
                    self._mastership.beaten_by = told.instance
                newest = self._mastership.instance
                return Accepted(told.instance, told.sequence, False, told.round, newest, None, Fault.DENIED)
            self._resign()
            self._follow(now, found=True)
        if isinstance(told, Start) and told.cluster != self._cluster:
            return Accepted(told.instance, told.sequence, False, told.round, fault=Fault.DENIED)
        answer = self._member.start(sender, told) if isinstance(told, Start) else self._member.accept(sender, told)
        if answer.accepted:
            self._obeyed_at, self._found = now, False
            if isinstance(told, Start):
                self._follow(now, found=False)
        elif self._found and told.instance < self._member.heard:
            self._stand(now)  # the master that was found is one that others have replaced
        return answer

    # --- requests of this host's users -----------------------------------------------------------

    def submit(self, number: int, changes: tuple[bytes, ...], now: int, patience: int) -> None:
        """Have changes made. The answer comes within ``patience`` ns. If it has a fault, they may be made all the same.

        They may be made twice, if an answer of the master was lost.
        """
        self._local[number] = _Local(Changes(changes), now + patience, now)
        self._settle(now)

    def _submit_local(self, now: int) -> None:
        master = self._member.master
        for number, one in list(self._local.items()):
            if now >= one.until:
                del self._local[number]
                self._answer(number, Submitted(0, 0, fault=Fault.MAJORITY if self._member.members else Fault.STATE))
            elif self._mastership is not None and not one.busy:
                del self._local[number]
                self._mastership.take(number, one.changes.changes, one.until)
            elif master and not one.busy and now >= one.retry_at:
                one.busy = True
                self._call(master, one.changes, partial(self._local_answered, number, one))

    def _local_answered(self, number: int, one: _Local, told: GroupReply | None, now: int) -> None:
        one.busy, one.retry_at = False, now + self._settings.retry_interval
        if isinstance(told, Submitted) and not told.fault:
            self._failures = 0
            self._member.confirm(one.changes)
            if self._local.pop(number, None):
                self._answer(number, told)
        else:
            self._master_failed(now)

    # --- the answers of other members ------------------------------------------------------------

    def answered(self, number: int, told: GroupReply | None, now: int) -> None:
        """Take the answer to a `Call`; None: there was none in time."""
        if then := self._calls.pop(number, None):
            then(told, now)
        self._settle(now)

    def _call(self, address: str, request: GroupRequest, then: _Then) -> None:
        self._number += 1
        self._calls[self._number] = then
        self._effects.append(Call(self._number, address, request))

    def _answer(self, number: int, reply: GroupReply) -> None:
        self._effects.append(Answer(number, reply))

    # --- time ------------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Do everything whose time has come."""
        if self._mastership is not None:
            self._mastership.handle_timer(now)
        elif self._member.members and now >= self._next_ping:
            if self._asking is None:
                self._ask(now)
            elif not isinstance(self._asking, _Round):
                self._pinged(self._asking, None, now)
        self._settle(now)

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called (ns); None: nothing is due."""
        due = [one.until for one in self._local.values()]
        if self._mastership is not None:
            due.append(self._mastership.next_deadline())
        else:
            due += [one.retry_at for one in self._local.values() if self._member.master and not one.busy]
            if self._member.members and not isinstance(self._asking, _Round):
                due.append(self._next_ping)
        return min(due, default=None)

    def take_effects(self) -> list[GroupEffect]:
        """The effects to carry out. The list is cleared."""
        effects, self._effects = self._effects, []
        return effects

    def status(self) -> GroupStatus:
        """The group as this host sees it."""
        member, mastership = self._member, self._mastership
        role = "master" if mastership else "member" if member.members else "none"
        instance = mastership.instance if mastership else member.heard
        master = member.me if mastership else member.master
        return GroupStatus(role, member.me, instance, master, member.members, member.behind)

    # --- who is master ---------------------------------------------------------------------------

    def _ask(self, now: int) -> None:
        """Ask the master whether it is one. If there is none, look for one."""
        if not self._member.master:
            self._look(now)
            return
        self._asking = ping = object()
        self._next_ping = now + self._settings.ping_interval
        self._call(self._member.master, Changes(()), partial(self._pinged, ping))

    def _pinged(self, ping: object, told: GroupReply | None, now: int) -> None:
        if self._asking is not ping:
            return
        self._rest(now)
        if told is None:
            self._next_ping = now + self._settings.retry_interval  # it has ended, or will answer soon
        if isinstance(told, Submitted) and not told.fault:
            self._failures = 0
            if not self._found:
                self._obeyed_at = now
        else:
            self._master_failed(now)

    def _master_failed(self, now: int) -> None:
        self._failures += 1
        if self._failures >= self._settings.failures and self._mastership is None and self._member.master:
            self._lost = self._member.master
            self._member.lose_master()
            self._asking = None
            self._next_ping = now

    def _rest(self, now: int) -> None:
        self._asking = None
        self._next_ping = now + self._settings.ping_interval + self._rng.randrange(self._settings.ping_interval // 2)

    def _follow(self, now: int, found: bool) -> None:
        """Follow the member's master, or wait until it is known."""
        if self._mastership is not None:
            self._resign()
        self._found, self._failures = found, 0
        self._rest(now)

    def _look(self, now: int) -> None:
        """Ask the others whether they are master. So a host that was cut off does not replace a healthy one."""
        others = [address for address in self._member.others if address != self._lost]
        self._lost = ""
        self._asking = search = _Round(len(others))
        for address in others:
            self._call(address, Changes(()), partial(self._looked, search, address))
        if not others:
            self._stand(now)

    def _looked(self, search: _Round, address: str, told: GroupReply | None, now: int) -> None:
        if self._asking is not search:
            return
        search.open -= 1
        if isinstance(told, Submitted) and not told.fault:
            self._member.master = address
            self._follow(now, found=True)
        elif not search.open:
            self._stand(now)

    def _stand(self, now: int) -> None:
        """Ask for votes. A member that has missed changes first leaves that to others."""
        member = self._member
        if member.behind and now < self._obeyed_at + self._settings.behind_patience:
            self._rest(now)
            return
        instance = self._next_instance()
        member.vote(instance, member.me)
        member.master, self._found = "", False
        self._asking = election = _Round(len(member.others), instance, {member.me})
        for address in member.others:
            self._call(address, Prepare(instance), partial(self._voted, election, address))
        self._count(election, now)

    def _next_instance(self) -> int:
        """An instance that nobody else asks for: the program takes the next one, and each of ours has its own."""
        members = self._member.members
        instance = self._member.latest + 2
        return instance + (members.index(self._member.me) - instance) % len(members)

    def _voted(self, election: _Round, voter: str, told: GroupReply | None, now: int) -> None:
        if self._asking is not election:
            return
        election.open -= 1
        if isinstance(told, Promise) and told.fault is Fault.STATE:
            election.without_state += 1
        elif isinstance(told, Promise) and not told.fault:
            if told.accepted == election.instance:
                election.votes.add(voter)
            self._member.learn(told.accepted)
        self._count(election, now)

    def _count(self, election: _Round, now: int) -> None:
        voters = len(self._member.members) - election.without_state
        if 2 * len(election.votes) > voters and election.instance > self._member.heard:
            self._asking = None
            votes, instance = election.votes, election.instance
            self._mastership = Mastership(self._member, self._cluster, instance, votes, self._settings, now)
        elif not election.open:
            self._member.lose_master()
            self._rest(now)

    def _resign(self) -> None:
        assert self._mastership is not None
        self._mastership.end()
        self._report(self._mastership)
        self._mastership = None

    # --- consequences ----------------------------------------------------------------------------

    def _settle(self, now: int) -> None:
        mastership = self._mastership
        if mastership is not None and mastership.beaten_by:
            self._member.learn(mastership.beaten_by)
            self._resign()
            self._member.lose_master()
            self._next_ping, self._asking = now + self._rng.randrange(self._settings.ping_interval), None
        self._submit_local(now)
        if self._mastership is not None:
            for follower, request in self._mastership.requests(now):
                then = partial(self._follower_answered, self._mastership, follower, request)
                self._call(follower.address, request, then)
            self._report(self._mastership)

    def _follower_answered(
        self, mastership: Mastership, one: Follower, asked: GroupRequest, told: GroupReply | None, now: int
    ) -> None:
        if self._mastership is mastership:
            mastership.answered(one, asked, told, now)

    def _report(self, mastership: Mastership) -> None:
        outcomes, mastership.outcomes = mastership.outcomes, []
        for number, fault in outcomes:
            self._answer(number, Submitted(0, 0, fault=fault))
