"""The acceptor of a mixed group: this member's votes and accepted entries."""

from __future__ import annotations

from collections import deque

from l2sync.consensus.messages import (
    Accept,
    Accepted,
    AddMember,
    Changes,
    Fault,
    Prepare,
    Promise,
    RemoveMember,
    Start,
    Value,
)

from .api import GroupState

_MAX_CONFIRMED = 16
_MAX_MEMBERS = 100
_MAX_INSTANCE_JUMP = 1 << 32
"""Limit on how far a message may advance the instance, so that a peer can't exhaust the number space."""


class Acceptor:
    """A follower by the rules of clusterconsensus: an accepted value is applied when the next accept arrives.

    An instance is a master's term, and each numbers its entries from the start. A new master's log therefore can't
    be compared with this member's, and its entries are rejected as a gap until it sends a snapshot. clusterconsensus
    does so after three rejections.
    """

    def __init__(self, state: GroupState) -> None:
        self.state = state
        self.me = ""
        self.members: tuple[str, ...] = ()
        """The members' addresses. Empty: no master has added this host, or one has removed it."""
        self.master = ""
        self.instance = self.sequence = 0
        """The position of the last accepted entry."""
        self.master_instance = 0
        """The latest instance in which a master has sent an entry or a snapshot."""
        self.voted = 0
        """The latest instance in which this member has voted. It votes once in each."""
        self._voted_for = ""
        self._promised = 0
        """The lowest instance whose master is accepted."""
        self.behind = False
        """Whether this member has missed entries."""
        self._staged: list[tuple[int, Value]] = []
        self._confirmed: deque[Changes] = deque(maxlen=_MAX_CONFIRMED)

    @property
    def others(self) -> tuple[str, ...]:
        """The addresses of the other members."""
        return tuple(address for address in self.members if address != self.me)

    # --- votes -----------------------------------------------------------------------------------

    def prepare(self, candidate: str, request: Prepare) -> Promise:
        """Grant a vote, or reject with DENIED, which must become an HTTP error: clusterconsensus counts any reply.

        The fault STATE is a regular reply: a member without state has nothing that a new master could lack.
        """
        same_vote = (request.instance, candidate) == (self.voted, self._voted_for)
        is_repeat = same_vote and request.instance >= self.master_instance
        if not self.members:
            return Promise(request.instance, 0, fault=Fault.STATE)
        if not candidate or not (is_repeat or self.latest < request.instance <= self.latest + _MAX_INSTANCE_JUMP):
            return Promise(request.instance, 0, fault=Fault.DENIED)
        self.vote(request.instance, candidate)
        return Promise(request.instance, request.instance)

    def vote(self, instance: int, candidate: str) -> None:
        """Vote for a candidate, and wait for it to become master."""
        self.voted, self._voted_for = instance, candidate
        self._promised, self.master = max(self._promised, instance), candidate

    @property
    def latest(self) -> int:
        """The latest instance that this member knows."""
        return max(self.voted, self.master_instance)

    def learn(self, instance: int) -> None:
        """Record an instance that another member knows. That member would reject any earlier master."""
        if instance <= self.latest + _MAX_INSTANCE_JUMP:
            self.voted = max(self.voted, instance)

    def lose_master(self) -> None:
        """Forget a master that is gone, or a candidate that has lost. An earlier master may then continue."""
        self._promised, self.master = self.master_instance, ""

    # --- entries ---------------------------------------------------------------------------------

    def accept(self, master: str, request: Accept) -> Accepted:
        """Handle a master's next entry. ``master`` may be empty: clusterconsensus does not name the sender."""
        fault = self._check_accept(master, request)
        if fault is Fault.NONE:
            self.apply_staged(request.sequence)
            self.sequence = request.sequence
            fault = self._stage(request.sequence, request.value)
        return Accepted(request.instance, request.sequence, not fault, request.round, self._promised, None, fault)

    def _stage(self, sequence: int, value: Value | None) -> Fault:
        match value:
            case AddMember(member) if member.address in self.members or len(self.members) >= _MAX_MEMBERS:
                return Fault.DENIED
            case RemoveMember(address) if address not in self.members:
                return Fault.DENIED
        if value is not None and (sequence, value) not in self._staged:
            # One sequence can have two values: clusterconsensus acknowledges both of two concurrent submits.
            if sum(staged == sequence for staged, _ in self._staged) > 1:
                self._staged.pop()
            self._staged.append((sequence, value))
        if isinstance(value, Changes) and value in self._confirmed:
            self.confirm(value)
        return Fault.NONE

    def _check_accept(self, master: str, request: Accept) -> Fault:
        if not self.members:
            return Fault.STATE
        if not self._promised <= request.instance <= self.latest + _MAX_INSTANCE_JUMP:
            return Fault.DENIED
        if request.instance > self.master_instance:
            self.master_instance = self._promised = request.instance
            if request.instance != self.voted:
                self.master = master
        if master and self._has_other_master(master, request.instance):
            return Fault.DENIED
        if request.instance != self.instance or request.sequence > self.sequence + 1:
            self.behind = self.behind or request.value is not None or request.sequence > 1
            return Fault.GAP
        return Fault.DENIED if request.sequence < self.sequence else Fault.NONE

    def start(self, master: str, request: Start) -> Accepted:
        """Install a master's snapshot."""
        fault = self._install(master, request)
        return Accepted(request.instance, request.sequence, not fault, request.round, self._promised, None, fault)

    def _install(self, master: str, request: Start) -> Fault:
        members = tuple(dict.fromkeys(member.address for member in request.participants))
        me = request.member.address
        if request.instance < self._promised or (request.instance, request.sequence) < (self.instance, self.sequence):
            return Fault.SEQUENCE
        if request.instance > self.latest + _MAX_INSTANCE_JUMP or len(members) > _MAX_MEMBERS:
            return Fault.DENIED
        if me not in members or master not in members or master == me:
            return Fault.DENIED
        if self._has_other_master(master, request.instance):
            return Fault.DENIED
        try:
            self.state.install(request.snapshot)
        except ValueError:
            return Fault.ENCODING
        self.me, self.members, self.master, self.behind = me, members, master, False
        self.instance = self.master_instance = self._promised = request.instance
        self.sequence = request.sequence
        self._staged.clear()
        return Fault.NONE

    def _has_other_master(self, master: str, instance: int) -> bool:
        """Whether the instance has another master. A deposed clusterconsensus master may continue for a moment."""
        return instance == self._promised and self.master not in ("", master)

    def confirm(self, changes: Changes) -> None:
        """Apply changes that the master has reported as committed, now or as soon as they arrive."""
        positions = [number for number, (_, value) in enumerate(self._staged) if value == changes]
        if positions:
            confirmed, self._staged = self._staged[: positions[0] + 1], self._staged[positions[0] + 1 :]
            for _, value in confirmed:
                self.apply(value)
        if changes in self._confirmed:
            self._confirmed.remove(changes)
        elif not positions:
            self._confirmed.append(changes)

    def apply_staged(self, before: int) -> None:
        """Apply the staged values before this sequence."""
        staged, self._staged = self._staged, []
        for sequence, value in staged:
            if sequence < before:
                self.apply(value)
            else:
                self._staged.append((sequence, value))

    def apply(self, value: Value | None) -> None:
        """Apply a decided value."""
        match value:
            case Changes(changes):
                for change in changes:
                    self.state.apply(change)
            case AddMember(member) if member.address not in self.members:
                self.members += (member.address,)
            case RemoveMember(address):
                self.members = () if address == self.me else tuple(other for other in self.members if other != address)

    def take_over(self) -> None:
        """Apply what is staged on becoming master: it may be acknowledged, and no other member would apply it."""
        for _, value in self._staged:
            if value != RemoveMember(self.me):
                self.apply(value)
        self._staged.clear()
        self.behind = False

    def resign(self, instance: int, undecided: Value | None) -> None:
        """Become a follower again after leading an instance. No later master continues its entries."""
        self.instance = self.sequence = 0
        self.master_instance = max(self.master_instance, instance)
        self._staged = [(0, undecided)] if undecided is not None else []
