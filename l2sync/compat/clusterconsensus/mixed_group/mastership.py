"""What a master of ours does. The program takes it for one of its own."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from l2sync.consensus.messages import Accept, Accepted, Changes, Fault, Member, Prepare, Promise, Start, Value

from .api import GroupReply, GroupRequest, GroupSettings
from .member import GroupMember


@dataclass(slots=True, eq=False)
class Follower:
    """Another member, and the next thing that it needs.

    The program has to be told who the master of an instance is before it gets an entry of it: otherwise it ends. It
    takes no state before the first accept, if it has voted or stood for election.
    """

    address: str
    knows: bool
    """Whether it knows the master."""
    obeyed_at: int
    entered: bool = False
    has: int | None = None
    """The sequence up to which it has accepted all entries; None: it needs the whole state."""
    busy: bool = False
    idle: bool = False
    """Whether it needs nothing, and rests until the next heartbeat."""
    rests_until: int = 0


@dataclass(frozen=True, slots=True)
class _Waiting:
    number: int
    changes: tuple[bytes, ...]
    until: int


class Mastership:
    """The mastership of one instance.

    A change is answered when a majority has made it, and not only accepted: a member of theirs drops what it has
    accepted when there is another master. So each entry with changes is followed by another one, which may be empty.
    """

    def __init__(
        self, member: GroupMember, cluster: str, instance: int, voters: set[str], settings: GroupSettings, now: int
    ) -> None:
        self.instance = instance
        self.beaten_by = 0
        """The instance that has ended this mastership; 0: it goes on."""
        self.outcomes: list[tuple[int, Fault]] = []
        """The answered requests. The group takes them away."""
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
        self._waiting: deque[_Waiting] = deque()
        self._open: list[_Waiting] = []
        """The requests in the last entry."""
        self._made: list[_Waiting] = []
        """The requests in the entry before: this host has made their changes."""
        self._has_removals = True

    # --- changes ---------------------------------------------------------------------------------

    def take(self, number: int, changes: tuple[bytes, ...], until: int) -> None:
        """Take changes. The request is answered until this time."""
        self._waiting.append(_Waiting(number, changes, until))
        self._go_on()

    def _go_on(self) -> None:
        """Decide what a majority has, and propose what waits."""
        while True:
            if self._decided < self._sequence:
                have = 1 + sum((one.has or 0) >= self._sequence for one in self._followers)
                if 2 * have <= 1 + len(self._followers):
                    return
                self._decide()
            if not self._propose():
                return

    def _decide(self) -> None:
        self._decided = self._sequence
        self._member.make(self._entries[self._decided])
        self.outcomes += [(one.number, Fault.NONE) for one in self._made]
        self._made, self._open = self._open, []

    def _propose(self) -> bool:
        changes: tuple[bytes, ...] = ()
        if self._has_removals:
            # The program adds a state to its own. What was removed meanwhile would stay there.
            self._has_removals = False
            changes = self._member.state.removals()
        size = sum(map(len, changes))
        while self._waiting and size < self._settings.entry_bytes:
            self._open.append(self._waiting.popleft())
            changes += self._open[-1].changes
            size += sum(map(len, self._open[-1].changes))
        if not changes and self._entries.get(self._sequence) is None:
            return False
        self._sequence += 1
        self._entries[self._sequence] = Changes(changes) if changes else None
        self._sizes.append(size)
        self._forget_entries()
        for one in self._followers:
            if one.idle:
                one.idle, one.rests_until = False, 0
        return True

    def _forget_entries(self) -> None:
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
        due = [one for one in self._followers if not one.busy and now >= one.rests_until]
        for one in due:
            one.busy = True
        return [(one, self._request(one)) for one in due]

    def _request(self, one: Follower) -> GroupRequest:
        if not one.knows:
            return Prepare(self.instance)
        if not one.entered:
            return Accept(self.instance, 1)
        if one.has is not None and one.has == self._sequence:
            return Accept(self.instance, one.has)
        if one.has is not None and one.has + 1 in self._entries:
            return Accept(self.instance, one.has + 1, self._entries[one.has + 1])
        members = tuple(map(Member, self._member.members))
        state = self._member.state.snapshot()
        return Start(self.instance, self._decided, self._cluster, Member(one.address), members, state)

    def answered(self, one: Follower, asked: GroupRequest, told: GroupReply | None, now: int) -> None:
        """Take a member's answer to a request; None: there was none."""
        one.busy = False
        one.rests_until = now + self._settings.ping_interval
        if isinstance(told, Promise):
            self._promised(one, told, now)
        elif isinstance(told, Accepted) and told.accepted:
            self._obeyed(one, asked, now)
        elif isinstance(told, Accepted):
            self._refused(one, asked, told)
        self._go_on()

    def _promised(self, one: Follower, told: Promise, now: int) -> None:
        if not told.fault and told.accepted > self.instance:
            self.beaten_by = told.accepted
        elif told.fault or told.accepted == self.instance:
            # A member that refuses its vote is no program that ends: its refusal would have been no answer.
            one.knows, one.rests_until = True, now

    def _obeyed(self, one: Follower, asked: GroupRequest, now: int) -> None:
        one.obeyed_at = now
        if isinstance(asked, Start):
            one.has = asked.sequence
            self._has_removals = True
        elif isinstance(asked, Accept) and one.entered:
            one.has = asked.sequence
        one.entered = True
        one.idle = one.has == self._sequence
        if not one.idle:
            one.rests_until = now

    def _refused(self, one: Follower, asked: GroupRequest, told: Accepted) -> None:
        if told.fault in (Fault.DENIED, Fault.SEQUENCE):
            self.beaten_by = max(self.instance, told.newest)
        elif isinstance(asked, Start):
            one.knows = one.entered = False  # it has voted for another, or stood for election itself
        else:
            one.entered, one.has = True, None
            one.rests_until = 0

    # --- time ------------------------------------------------------------------------------------

    def has_majority(self, now: int) -> bool:
        """Whether a majority has obeyed lately."""
        return now < self._majority_until()

    def _majority_until(self) -> int:
        obeyed = sorted((one.obeyed_at for one in self._followers), reverse=True)
        needed = (1 + len(obeyed)) // 2
        return obeyed[needed - 1] + self._settings.lease if needed else 1 << 62

    def handle_timer(self, now: int) -> None:
        """Give up requests that have waited too long, and the mastership if there is no majority."""
        if not self.has_majority(now):
            self.beaten_by = self.instance
        for waiting in (self._waiting, self._open, self._made):
            for one in [one for one in waiting if now >= one.until]:
                waiting.remove(one)
                self.outcomes.append((one.number, Fault.MAJORITY))

    def next_deadline(self) -> int:
        """When something is due (ns)."""
        times = [one.until for waiting in (self._waiting, self._open, self._made) for one in waiting]
        times += [one.rests_until for one in self._followers if not one.busy]
        return min([self._majority_until(), *times])

    def end(self) -> None:
        """Fail all requests, and leave what is not decided to the member."""
        self.outcomes += [(one.number, Fault.MAJORITY) for one in (*self._made, *self._open, *self._waiting)]
        undecided = self._entries[self._sequence] if self._decided < self._sequence else None
        self._member.resign(self.instance, undecided)
