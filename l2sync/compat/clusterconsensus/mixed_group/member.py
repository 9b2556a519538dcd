"""What a member of the group has accepted, and for whom it has voted."""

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

_MOST_CONFIRMED = 16
_MOST_MEMBERS = 100
_MOST_LEAP = 1 << 32
"""A master or candidate whose instance is later by more is refused. Otherwise no room might be left for later ones."""


class GroupMember:
    """Follows masters by the rules of the written protocol. A value is made with the next accept.

    Each instance counts its entries from the start. So what a new master lacks or has beyond this member is not known,
    and its entries are refused as a gap until it has sent its whole state. The program does that after three refusals.
    """

    def __init__(self, state: GroupState) -> None:
        self.state = state
        self.me = ""
        self.members: tuple[str, ...] = ()
        """Empty: no master has added this host, or one has removed it."""
        self.master = ""
        self.instance = self.sequence = 0
        """The place of the last accepted entry."""
        self.heard = 0
        """The latest instance of which a master was heard."""
        self.voted = 0
        """The latest instance in which this member has voted. It votes once in each."""
        self._voted_for = ""
        self._least = 0
        """Nothing is accepted from masters of earlier instances."""
        self.behind = False
        """Whether a master has told an entry that this member could not take."""
        self._staged: list[tuple[int, Value]] = []
        self._confirmed: deque[Changes] = deque(maxlen=_MOST_CONFIRMED)

    @property
    def others(self) -> tuple[str, ...]:
        """The addresses of the other members."""
        return tuple(address for address in self.members if address != self.me)

    # --- votes -----------------------------------------------------------------------------------

    def prepare(self, candidate: str, asked: Prepare) -> Promise:
        """Vote, or refuse with the fault DENIED. The program counts each answer, so a refusal must not reach it as one.

        The fault STATE is an answer: a member without state has nothing that a new master could lack.
        """
        again = (asked.instance, candidate) == (self.voted, self._voted_for) and asked.instance >= self.heard
        if not self.members:
            return Promise(asked.instance, 0, fault=Fault.STATE)
        if not candidate or not (again or self.latest < asked.instance <= self.latest + _MOST_LEAP):
            return Promise(asked.instance, 0, fault=Fault.DENIED)
        self.vote(asked.instance, candidate)
        return Promise(asked.instance, asked.instance)

    def vote(self, instance: int, candidate: str) -> None:
        """Vote for a candidate, and wait for it to become master."""
        self.voted, self._voted_for = instance, candidate
        self._least, self.master = max(self._least, instance), candidate

    @property
    def latest(self) -> int:
        """The latest instance that this member knows."""
        return max(self.voted, self.heard)

    def learn(self, instance: int) -> None:
        """Another member knows this instance, so it would obey no master of an earlier one."""
        if instance <= self.latest + _MOST_LEAP:
            self.voted = max(self.voted, instance)

    def lose_master(self) -> None:
        """The master is gone, or the candidate has not become one. So an earlier master may go on."""
        self._least, self.master = self.heard, ""

    # --- entries ---------------------------------------------------------------------------------

    def accept(self, master: str, told: Accept) -> Accepted:
        """Take the next entry of a master. Its address may be empty: the program does not name itself."""
        fault = self._objection(master, told)
        if fault is Fault.NONE:
            self.make_staged(told.sequence)
            self.sequence = told.sequence
            fault = self._stage(told.sequence, told.value)
        return Accepted(told.instance, told.sequence, not fault, told.round, self._least, None, fault)

    def _stage(self, place: int, value: Value | None) -> Fault:
        match value:
            case AddMember(member) if member.address in self.members or len(self.members) >= _MOST_MEMBERS:
                return Fault.DENIED
            case RemoveMember(address) if address not in self.members:
                return Fault.DENIED
        if value is not None and (place, value) not in self._staged:
            # There may be two values for one place: a program that is asked twice at once answers both as made.
            if sum(one == place for one, _ in self._staged) > 1:
                self._staged.pop()
            self._staged.append((place, value))
        if isinstance(value, Changes) and value in self._confirmed:
            self.confirm(value)
        return Fault.NONE

    def _objection(self, master: str, told: Accept) -> Fault:
        if not self.members:
            return Fault.STATE
        if not self._least <= told.instance <= self.latest + _MOST_LEAP:
            return Fault.DENIED
        if told.instance > self.heard:
            self.heard = self._least = told.instance
            if told.instance != self.voted:
                self.master = master
        if master and self._has_another(master, told.instance):
            return Fault.DENIED
        if told.instance != self.instance or told.sequence > self.sequence + 1:
            self.behind = self.behind or told.value is not None or told.sequence > 1
            return Fault.GAP
        return Fault.DENIED if told.sequence < self.sequence else Fault.NONE

    def start(self, master: str, told: Start) -> Accepted:
        """Replace the whole state by that of a master."""
        fault = self._install(master, told)
        return Accepted(told.instance, told.sequence, not fault, told.round, self._least, None, fault)

    def _install(self, master: str, told: Start) -> Fault:
        members = tuple(dict.fromkeys(member.address for member in told.participants))
        me = told.member.address
        if told.instance < self._least or (told.instance, told.sequence) < (self.instance, self.sequence):
            return Fault.SEQUENCE
        if told.instance > self.latest + _MOST_LEAP or len(members) > _MOST_MEMBERS:
            return Fault.DENIED
        if me not in members or master not in members or master == me:
            return Fault.DENIED
        if self._has_another(master, told.instance):
            return Fault.DENIED
        try:
            self.state.install(told.snapshot)
        except ValueError:
            return Fault.ENCODING
        self.me, self.members, self.master, self.behind = me, members, master, False
        self.instance = self.heard = self._least = told.instance
        self.sequence = told.sequence
        self._staged.clear()
        return Fault.NONE

    def _has_another(self, master: str, instance: int) -> bool:
        """Whether the instance has another master. A program that was replaced may go on for a moment."""
        return instance == self._least and self.master not in ("", master)

    def confirm(self, changes: Changes) -> None:
        """The master has said that these changes are made. So they are made here, too, as soon as they arrive."""
        here = [number for number, (_, value) in enumerate(self._staged) if value == changes]
        if here:
            made, self._staged = self._staged[: here[0] + 1], self._staged[here[0] + 1 :]
            for _, value in made:
                self.make(value)
        if changes in self._confirmed:
            self._confirmed.remove(changes)
        elif not here:
            self._confirmed.append(changes)

    def make_staged(self, before: int) -> None:
        """Make the staged values before this sequence."""
        staged, self._staged = self._staged, []
        for place, value in staged:
            if place < before:
                self.make(value)
            else:
                self._staged.append((place, value))

    def make(self, value: Value | None) -> None:
        """Make a value that is decided."""
        match value:
            case Changes(changes):
                for change in changes:
                    self.state.apply(change)
            case AddMember(member) if member.address not in self.members:
                self.members += (member.address,)
            case RemoveMember(address):
                self.members = () if address == self.me else tuple(one for one in self.members if one != address)

    def take_over(self) -> None:
        """Make what the last master had accepted here: it may have been answered, and no other member would."""
        for _, value in self._staged:
            if value != RemoveMember(self.me):
                self.make(value)
        self._staged.clear()
        self.behind = False

    def resign(self, instance: int, undecided: Value | None) -> None:
        """Follow others again, after this host was the master of an instance. Nobody goes on with its entries."""
        self.instance = self.sequence = 0
        self.heard = max(self.heard, instance)
        self._staged = [(0, undecided)] if undecided is not None else []
