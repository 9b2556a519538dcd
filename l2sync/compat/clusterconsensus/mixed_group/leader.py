"""The leader of a mixed group: log replication that clusterconsensus followers accept."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from l2sync.consensus.messages import Accept, Accepted, Changes, Fault, Member, Prepare, Promise, Start, Value

from .acceptor import Acceptor
from .api import GroupReply, GroupRequest, GroupSettings


@dataclass(slots=True, eq=False)
class Follower:
    """The leader's replication state for one other member.

    clusterconsensus crashes if it gets an entry before it knows the instance's master. If it has voted or been a
    candidate, it also rejects snapshots until the first accept.
    """

    address: str
    prepared: bool
    """Whether it knows the master."""
    accepted_at: int
    entered: bool = False
    match_sequence: int | None = None
    """The sequence up to which it has accepted all entries; None: it needs a snapshot."""
    busy: bool = False
    idle: bool = False
    """Whether it is up to date, and only gets heartbeats."""
    next_send_at: int = 0


@dataclass(frozen=True, slots=True)
class _PendingSubmit:
    number: int
    changes: tuple[bytes, ...]
    deadline: int


class Leader:
    """This host as the master of one instance.

    A change is acknowledged once a majority has applied it, not merely accepted it: clusterconsensus drops accepted
    values when the master changes. So each entry with changes is followed by another, which may be empty.
    """

    def __init__(
        self, member: Acceptor, cluster: str, instance: int, voters: set[str], settings: GroupSettings, now: int
    ) -> None:
        self.instance = instance
        self.beaten_by = 0
        """The instance that has deposed this leader; 0: none has."""
        self.outcomes: list[tuple[int, Fault]] = []
        """The results of finished submits, by request number. `MixedGroup` drains the list."""
        self._member = member
        self._cluster = cluster
        self._settings = settings
        member.take_over()
        self._followers = [Follower(address, address in voters, now) for address in member.others]
        self._entries: dict[int, Value | None] = {}
        self._sizes: deque[int] = deque()
        """The bytes of each of these entries."""
        self._sequence = self._decided = 1
        """Entry 1 is empty. With it, members enter the instance."""
        self._waiting: deque[_PendingSubmit] = deque()
        self._proposed: list[_PendingSubmit] = []
        """The requests in the last entry."""
        self._applied: list[_PendingSubmit] = []
        """The requests in the entry before, which this host has applied."""
        self._has_removals = True

    # --- changes ---------------------------------------------------------------------------------

    def submit(self, number: int, changes: tuple[bytes, ...], deadline: int) -> None:
        """Queue changes. The request gets an outcome by the deadline."""
        self._waiting.append(_PendingSubmit(number, changes, deadline))
        self._advance()

    def _advance(self) -> None:
        """Commit what a majority has accepted, and propose what is queued."""
        while True:
            if self._decided < self._sequence:
                acks = 1 + sum((follower.match_sequence or 0) >= self._sequence for follower in self._followers)
                if 2 * acks <= 1 + len(self._followers):
                    return
                self._decide()
            if not self._propose():
                return

    def _decide(self) -> None:
        self._decided = self._sequence
        self._member.apply(self._entries[self._decided])
        self.outcomes += [(pending.number, Fault.NONE) for pending in self._applied]
        self._applied, self._proposed = self._proposed, []

    def _propose(self) -> bool:
        changes: tuple[bytes, ...] = ()
        if self._has_removals:
            # clusterconsensus merges a snapshot into its state, so deleted keys would survive there.
            self._has_removals = False
            changes = self._member.state.removals()
        size = sum(map(len, changes))
        while self._waiting and size < self._settings.entry_bytes:
            self._proposed.append(self._waiting.popleft())
            changes += self._proposed[-1].changes
            size += sum(map(len, self._proposed[-1].changes))
        if not changes and self._entries.get(self._sequence) is None:
            return False
        self._sequence += 1
        self._entries[self._sequence] = Changes(changes) if changes else None
        self._sizes.append(size)
        self._trim_log()
        for follower in self._followers:
            if follower.idle:
                follower.idle, follower.next_send_at = False, 0
        return True

    def _trim_log(self) -> None:
        """Keep the last entries only."""
        settings = self._settings
        while len(self._sizes) > 1 and (
            len(self._sizes) > settings.log_entries or sum(self._sizes) > settings.log_bytes
        ):
            del self._entries[self._sequence + 1 - len(self._sizes)]
            self._sizes.popleft()

    # --- followers -------------------------------------------------------------------------------

    def requests(self, now: int) -> list[tuple[Follower, GroupRequest]]:
        """What to send now. Each member has one request at a time."""
        due = [follower for follower in self._followers if not follower.busy and now >= follower.next_send_at]
        for follower in due:
            follower.busy = True
        return [(follower, self._request(follower)) for follower in due]

    def _request(self, follower: Follower) -> GroupRequest:
        if not follower.prepared:
            return Prepare(self.instance)
        if not follower.entered:
            return Accept(self.instance, 1)
        if follower.match_sequence is not None and follower.match_sequence == self._sequence:
            return Accept(self.instance, follower.match_sequence)
        if follower.match_sequence is not None and follower.match_sequence + 1 in self._entries:
            return Accept(self.instance, follower.match_sequence + 1, self._entries[follower.match_sequence + 1])
        members = tuple(map(Member, self._member.members))
        state = self._member.state.snapshot()
        return Start(self.instance, self._decided, self._cluster, Member(follower.address), members, state)

    def handle_reply(self, follower: Follower, request: GroupRequest, reply: GroupReply | None, now: int) -> None:
        """Handle a follower's reply; None: the request has timed out or failed."""
        follower.busy = False
        follower.next_send_at = now + self._settings.ping_interval
        if isinstance(reply, Promise):
            self._on_promise(follower, reply, now)
        elif isinstance(reply, Accepted) and reply.accepted:
            self._on_accepted(follower, request, now)
        elif isinstance(reply, Accepted):
            self._on_rejected(follower, request, reply)
        self._advance()

    def _on_promise(self, follower: Follower, reply: Promise, now: int) -> None:
        if not reply.fault and reply.accepted > self.instance:
            self.beaten_by = reply.accepted
        elif reply.fault or reply.accepted == self.instance:
            # Only l2sync rejects a vote with a fault, and it does not crash on an unknown master.
            follower.prepared, follower.next_send_at = True, now

    def _on_accepted(self, follower: Follower, request: GroupRequest, now: int) -> None:
        follower.accepted_at = now
        if isinstance(request, Start):
            follower.match_sequence = request.sequence
            self._has_removals = True
        elif isinstance(request, Accept) and follower.entered:
            follower.match_sequence = request.sequence
        follower.entered = True
        follower.idle = follower.match_sequence == self._sequence
        if not follower.idle:
            follower.next_send_at = now

    def _on_rejected(self, follower: Follower, request: GroupRequest, reply: Accepted) -> None:
        if reply.fault in (Fault.DENIED, Fault.SEQUENCE):
            self.beaten_by = max(self.instance, reply.newest)
        elif isinstance(request, Start):
            follower.prepared = follower.entered = False  # it has voted for another, or stood for election itself
        else:
            follower.entered, follower.match_sequence = True, None
            follower.next_send_at = 0

    # --- time ------------------------------------------------------------------------------------

    def has_majority(self, now: int) -> bool:
        """Whether a majority has accepted a request within the lease."""
        return now < self._lease_end()

    def _lease_end(self) -> int:
        accepted_at = sorted((follower.accepted_at for follower in self._followers), reverse=True)
        needed = (1 + len(accepted_at)) // 2
        return accepted_at[needed - 1] + self._settings.lease if needed else 1 << 62

    def handle_timer(self, now: int) -> None:
        """Fail expired submits, and step down if the majority is lost."""
        if not self.has_majority(now):
            self.beaten_by = self.instance
        for waiting in (self._waiting, self._proposed, self._applied):
            for pending in [pending for pending in waiting if now >= pending.deadline]:
                waiting.remove(pending)
                self.outcomes.append((pending.number, Fault.MAJORITY))

    def next_deadline(self) -> int:
        """When something is due (ns)."""
        times = [pending.deadline for waiting in (self._waiting, self._proposed, self._applied) for pending in waiting]
        times += [follower.next_send_at for follower in self._followers if not follower.busy]
        return min([self._lease_end(), *times])

    def end(self) -> None:
        """Fail all submits, and hand the undecided entry to the acceptor."""
        self.outcomes += [
            (pending.number, Fault.MAJORITY) for pending in (*self._applied, *self._proposed, *self._waiting)
        ]
        undecided = self._entries[self._sequence] if self._decided < self._sequence else None
        self._member.resign(self.instance, undecided)
