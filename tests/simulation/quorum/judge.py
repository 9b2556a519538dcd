"""Checks the promises of a quorum at each message, each write and each answer."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from math import inf

from l2sync.consensus import Ballot, Envelope, Member
from l2sync.consensus.acceptor import Acceptor
from l2sync.consensus.messages import AddMember, Entry, Promise, RemoveMember, Staged, Value
from tests.rig.quorum.linearizable import Operation, linearizable
from tests.rig.quorum.models import Cell, Lock, lock, setting


class Broken(AssertionError):
    """A promise is broken."""


@dataclass(slots=True, eq=False)
class Hold:
    """The time in which a user knows that it holds a lock (true time, ns)."""

    token: int
    since: int
    until: int


class Judge:
    """Knows the messages, writes and answers of all hosts."""

    def __init__(self) -> None:
        self.log: dict[int, Value] = {}
        self._members: tuple[Member, ...] = ()
        """The members that vote on the next entry."""
        self._written: dict[int, dict[Value, set[Member]]] = defaultdict(dict)
        """By sequence: the accepted values, and the members that have them on their disks."""
        self._votes: dict[tuple[Member, int], str] = {}
        self.settings: dict[str, list[Operation]] = defaultdict(list)
        self.locks: dict[str, list[Operation]] = defaultdict(list)
        self._held: dict[str, list[Hold]] = defaultdict(list)

    def sent(self, address: str, envelope: Envelope) -> bool:
        """No member votes for two candidates in one instance. Returns whether the message is a vote."""
        voter, told = envelope.sender, envelope.message
        if isinstance(told, Promise) and not told.probe and told.accepted == told.instance:
            first = self._votes.setdefault((voter, told.instance), address)
            if first != address:
                raise Broken(f"{voter} votes for {first} and {address} in instance {told.instance}")
            return True
        return False

    def lasts(self, ballot: Ballot, entries: Iterable[Entry]) -> None:
        """Note what is durable on a member's disk."""
        if not self._members and ballot.group:
            self._members = (ballot.me,)
        accepted: list[Entry | Staged] = [*entries, *([ballot.staged] if ballot.staged else [])]
        for one in accepted:
            self.wrote(ballot.me, one.sequence, one.value)

    def wrote(self, member: Member, place: int, value: Value) -> None:
        """Note that a member has accepted a value, or knows that it is decided."""
        self._written[place].setdefault(value, set()).add(member)

    def decided(self, address: str, entries: Iterable[Entry]) -> None:
        """Each entry has one value, which a majority of its members has on disk."""
        for entry in entries:
            first = self.log.get(entry.sequence)
            if first is None:
                self._first(address, entry)
            elif first != entry.value:
                raise Broken(f"{address} takes {entry} for decided, and others {first}")

    def _first(self, address: str, entry: Entry) -> None:
        members, value = self._members, entry.value
        backed = len(self._written[entry.sequence].get(value, set()).intersection(members))
        if 2 * backed <= len(members):
            raise Broken(f"{address} takes {entry} for decided, which {backed} of {len(members)} have")
        self.log[entry.sequence] = value
        if isinstance(value, AddMember):
            self._members += (value.member,)
        elif isinstance(value, RemoveMember):
            self._members = tuple(member for member in members if member.address != value.address)

    def recovered(self, survivor: Member) -> None:
        """From now on, only this member and those that it adds may decide anything."""
        self._members = (survivor,)

    def has_all(self, acceptor: Acceptor) -> bool:
        """Whether a member has every decided entry, the last one at least as its accepted value."""
        return max(self.log) <= max(acceptor.log.decided, acceptor.staged.sequence if acceptor.staged else 0)

    def holds(self, name: str, hold: Hold) -> None:
        """No two users hold a lock at a time, and tokens grow."""
        for other in self._held[name]:
            if other is not hold and hold.since < other.until and other.since < hold.until:
                raise Broken(f"{name} is held by {hold} and by {other}")
            if other.since < hold.since and other.token > hold.token:
                raise Broken(f"{name} goes to a smaller token: {hold} after {other}")
        if hold not in self._held[name]:
            self._held[name].append(hold)

    def conclude(self) -> None:
        """Check that all histories are linearizable."""
        for name, history in self.settings.items():
            if not linearizable(history, Cell(), setting):
                raise Broken(f"no order explains what was read and written of {name}: {_told(history)}")
        for name, history in self.locks.items():
            if not linearizable(history, Lock(), lock):
                raise Broken(f"no order explains who had {name}: {_told(history)}")


def _told(history: list[Operation]) -> str:
    lines = []
    for one in sorted(history, key=lambda one: one.start):
        end = "" if one.end == inf else f"{one.end / 1e9:.4f}"
        lines.append(f"{one.start / 1e9:.4f}-{end} {one.what} -> {one.result}")
    return "\n" + "\n".join(lines)
