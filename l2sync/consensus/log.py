"""The decided part of the log, and what follows from it: the members, the client sessions and the state."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

import msgspec

from l2sync.base.decoders import msgpack_decoder

from .api import QuorumSettings, Snapshot, StateMachine
from .client_sessions import ClientSessions, Outcome
from .messages import AddMember, Changes, Entry, Member, RemoveMember, Value

_whole = msgpack_decoder(tuple[bytes, bytes])


def _size(entry: Entry) -> int:
    return sum(map(len, entry.value.changes)) if isinstance(entry.value, Changes) else 0


class Log:
    """All members have the same entries up to ``decided``. The latest entries are kept in memory.

    The members that vote on an entry follow from the entries before it. Only the entry after ``decided`` is open, so
    nobody votes by a list of members that may still change (decision 90).
    """

    def __init__(
        self, machine: StateMachine, snapshot: Snapshot, entries: Iterable[Entry], settings: QuorumSettings
    ) -> None:
        self.machine = machine
        self._settings = settings
        self._sessions = ClientSessions()
        self.entries: list[Entry] = []
        self._size = 0
        """The bytes of changes in the kept entries."""
        self.outcomes: list[Outcome] = []
        """The results of changes that have not been reported yet."""
        self.unsaved_entries: list[Entry] = []
        """Entries that are not written yet."""
        self.new_snapshot: Snapshot | None = None
        """A snapshot that is not written yet."""
        self.log_replaced = False
        """Whether the entries that were written before have to be deleted."""
        self._kept_entries, self._kept_bytes = settings.log_entries, settings.log_bytes
        """What a compaction keeps. The next one is due at twice as much. Both grow with the state."""
        self._packed: Snapshot | None = None
        """A snapshot of the current state."""
        self._install(snapshot)
        for entry in entries:
            if entry.sequence > self.decided:
                self._apply(entry)
            self.entries.append(entry)
            self._size += _size(entry)
        self.outcomes.clear()

    def _install(self, snapshot: Snapshot) -> None:
        sessions, state = b"", snapshot.state
        with suppress(msgspec.DecodeError):  # a state that does not come from us has no sessions
            sessions, state = _whole(snapshot.state)
        self._packed = None
        known = ClientSessions()
        known.install(sessions)  # it may raise, too, so it comes before anything is replaced
        self.machine.install(state)
        self._sessions = known
        self._measure(snapshot)
        self.decided = snapshot.sequence
        self.members = snapshot.members
        self.awaited = snapshot.awaited
        # A later one, which no honest member tells, would never be known: a master would decide empty entries for ever.
        self.last_removal = min(snapshot.last_removal, snapshot.sequence)

    def install(self, snapshot: Snapshot) -> None:
        """Replace the whole state by a snapshot.

        Raises msgspec.DecodeError if the state machine can't decode it. Then nothing is replaced.
        """
        self._install(snapshot)
        self.entries.clear()
        self._size = 0
        self.unsaved_entries.clear()
        self.new_snapshot, self.log_replaced = snapshot, True

    def decide(self, value: Value) -> None:
        """Append an entry that a majority has accepted."""
        entry, version = Entry(self.decided + 1, value), self.machine.version
        self._apply(entry)
        self.entries.append(entry)
        self.unsaved_entries.append(entry)
        self._size += _size(entry)
        if len(self.entries) >= 2 * self._kept_entries or self._size >= 2 * self._kept_bytes:
            self._shorten()
        elif self.machine.version != version:
            # An earlier version of this program must not go on without the changes that it does not know.
            self.new_snapshot = self.snapshot()

    def _measure(self, snapshot: Snapshot) -> None:
        size, settings = len(snapshot.state), self._settings
        self._kept_bytes = settings.log_bytes * max(1, size // settings.log_bytes)
        # By default 512 bytes of snapshot for each entry, which is little beside the pages of the entry's own write.
        self._kept_entries = max(settings.log_entries, 4 * settings.log_entries * size // settings.log_bytes)

    def _shorten(self) -> None:
        """Take a snapshot, and drop the older entries (compaction)."""
        self.new_snapshot = self.snapshot()
        self._measure(self.new_snapshot)
        gone = max(0, len(self.entries) - self._kept_entries)
        self._size -= sum(map(_size, self.entries[:gone]))
        while self._size > self._kept_bytes:
            self._size -= _size(self.entries[gone])
            gone += 1
        del self.entries[:gone]

    def learn(self, entries: Iterable[Entry]) -> None:
        """Append entries that another member knows to be decided, if they follow the last one here."""
        for entry in entries:
            if entry.sequence == self.decided + 1:
                self.decide(entry.value)

    def _apply(self, entry: Entry) -> None:
        self._packed = None
        self.decided = entry.sequence
        value = entry.value
        if isinstance(value, Changes):
            for change in value.changes:
                self.outcomes.append(self._sessions.apply(change, entry.sequence, self.machine))
        else:
            self._change_members(value)

    def _change_members(self, value: AddMember | RemoveMember) -> None:
        """Add or remove one member. So each majority before shares a member with each majority after."""
        address = value.member.address if isinstance(value, AddMember) else value.address
        there = self.at(address)
        if isinstance(value, AddMember):
            self.members += () if there else (value.member,)
        elif len(self.members) > 1:
            self.last_removal = self.decided
            self.members = tuple(member for member in self.members if member != there)
        self.awaited = tuple(other for other in self.awaited if other != address)
        if isinstance(value, RemoveMember) and value.rejoins:
            self.awaited += (address,)

    def at(self, address: str) -> Member | None:
        """The member at this address, or None."""
        return next((member for member in self.members if member.address == address), None)

    @property
    def removal_known(self) -> bool:
        """Whether a majority of the remaining members knows of the last removal, because a later entry is decided.

        Before that, the vote of the removed member may be needed to find out that it was removed (decision 90).
        """
        return self.decided > self.last_removal

    @property
    def majority(self) -> int:
        """How many members are a majority."""
        return len(self.members) // 2 + 1

    def value(self, sequence: int) -> Value | None:
        """The decided value of an entry; None: it is open, or not kept any more."""
        place = sequence - self.decided - 1 + len(self.entries)
        return self.entries[place].value if 0 <= place < len(self.entries) else None

    def since(self, sequence: int) -> tuple[Entry, ...] | None:
        """The entries from this sequence on, as many as fit a message; None: they are not kept any more."""
        if sequence > self.decided:
            return ()
        first = self.decided + 1 - len(self.entries)
        if sequence < first:
            return None
        told: list[Entry] = []
        size = 0
        for entry in self.entries[sequence - first :]:
            size += _size(entry)
            if told and size > self._settings.max_bytes:
                break
            told.append(entry)
        return tuple(told)

    def snapshot(self) -> Snapshot:
        """A snapshot of the current state."""
        if self._packed is None:
            state = msgspec.msgpack.encode((self._sessions.snapshot(), self.machine.snapshot()))
            self._packed = Snapshot(self.decided, self.members, self.awaited, self.last_removal, state)
        return self._packed
