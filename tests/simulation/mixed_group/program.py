"""A model of a clusterconsensus process as follower, candidate and master, with its bugs."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable

from l2sync.compat.clusterconsensus.mixed_group import GroupReply, GroupRequest, KeyValues
from l2sync.consensus.messages import (
    Accept,
    Accepted,
    AddMember,
    Changes,
    Fault,
    Member,
    Prepare,
    Promise,
    RemoveMember,
    Start,
    Submitted,
)
from tests.simulation.quorum.original import OriginalMember

from .world import Reply, World

Done = Callable[[Fault], None]
_FAILURES = 3


class Program(OriginalMember):
    """A host with clusterconsensus.

    Faults beside those of `OriginalMember`: half of the others are a majority. The refusal of a member without state is
    a vote. A candidate that hears of a later instance waits for ever. A new master drops what it has accepted. A state
    is added to the one that is there. A member that does not know its master ends.
    """

    ours = False

    def __init__(self, world: World, address: str) -> None:
        super().__init__(address)
        self.world = world
        self.up = False
        self.ended_in: set[int] = set()
        """The instances in which it has ended by itself."""
        world.hosts[address] = self
        self.begin()

    def begin(self) -> None:
        """Start without any state."""
        super().__init__(self.address)
        self.up = True
        self.state = KeyValues()
        self._failures = 0
        self._refused: Counter[str] = Counter()
        self._waiting: deque[tuple[Changes, Done]] = deque()
        self._busy = False

    @property
    def is_master(self) -> bool:
        """Whether it takes itself for a master."""
        return self.up and self.role == "master"

    @property
    def others(self) -> list[str]:
        return [address for address in self.members if address != self.address]

    def make(self, value: Changes | AddMember | RemoveMember) -> None:
        super().make(value)
        if isinstance(value, Changes):
            for change in value.changes:
                self.state.apply(change)

    def install(self, snapshot: bytes) -> None:
        response = KeyValues()
        response.install(snapshot)
        self.state.values |= response.values

    def handle_request(self, sender: str, request: GroupRequest, reply: Reply) -> None:
        """Answer another member."""
        if isinstance(request, Prepare):
            accepted = self.vote(sender, request)
            reply(Promise(request.instance, accepted, fault=Fault.NONE if accepted else Fault.STATE))
        elif isinstance(request, Changes):
            self._handle_submit(request, lambda fault: reply(Submitted(0, 0, fault=fault)))
        else:
            fault = self.accept(request) if isinstance(request, Accept) else self.start(sender, request)
            newest = self.instance if fault is Fault.DENIED else 0
            reply(Accepted(request.instance, request.sequence, not fault, newest=newest, fault=fault))

    # --- as master ---------------------------------------------------------------------------------

    def boot(self, others: list[str]) -> None:
        """Start a group as its master."""
        self.members = [self.address, *others]
        self.role, self.instance, self.sequence, self.masters = "master", 1, 1, {1: self.address}
        for address in others:
            self.world.call(self, address, self._state_for(address), lambda response: None)

    def _state_for(self, address: str) -> Start:
        members = tuple(map(Member, self.members))
        snapshot = self.state.snapshot()
        return Start(self.instance, self.sequence, "cluster1", Member(address), members, snapshot)

    def _handle_submit(self, changes: Changes, done: Done) -> None:
        if self.role != "master":
            done(Fault.STATE)
        elif not changes.changes:
            done(Fault.NONE)
        else:
            self._waiting.append((changes, done))
            self._propose()

    def _propose(self) -> None:
        if self._busy or not self._waiting:
            return
        self._busy = True
        changes, done = self._waiting.popleft()
        sequence, needed = self.sequence + 1, (len(self.members) - 1) // 2
        votes, open_calls, ended = 0, len(self.others), False

        def end(fault: Fault) -> None:
            nonlocal ended
            if ended:
                return
            ended, self._busy = True, False
            if not fault:
                self.sequence = sequence
                self.make(changes)
            done(fault)
            self._propose()

        def answered(address: str, response: GroupReply | None) -> None:
            nonlocal votes, open_calls
            accepted = isinstance(response, Accepted) and response.accepted
            self._refused[address] = 0 if accepted else self._refused[address] + 1
            if self._refused[address] == _FAILURES:
                self._refused[address] = 0
                self.world.call(self, address, self._state_for(address), lambda response: again(address, response))
                return
            votes += accepted
            open_calls -= 1
            if votes >= needed or not open_calls:
                end(Fault.NONE if votes >= needed else Fault.MAJORITY)

        def again(address: str, response: GroupReply | None) -> None:
            # If another member has accepted it meanwhile, it is sent under the next number.
            retry = Accept(self.instance, self.sequence + 1, changes)
            self.world.call(self, address, retry, lambda response: answered(address, response))

        for address in self.others:
            accept = Accept(self.instance, sequence, changes)
            self.world.call(self, address, accept, lambda response, address=address: answered(address, response))
        if not needed:
            end(Fault.NONE)

    # --- as a member -------------------------------------------------------------------------------

    def submit(self, change: bytes, done: Callable[[bool], None]) -> None:
        """Have a change made for a user; an empty one is a ping."""
        changes = Changes((change,) if change else ())
        if not self.members:
            done(False)
            return
        if self.instance not in self.masters:
            self.up = False
            self.ended_in.add(self.instance)
            return

        def answered(response: GroupReply | None) -> None:
            if isinstance(response, Submitted) and not response.fault:
                self._failures = 0
                done(True)
                return
            self._failures += 1
            if self._failures >= _FAILURES and self.role in ("participant", "pending master"):
                self._stand(changes, done)
            else:
                done(False)

        self.world.call(self, self.masters[self.instance], changes, answered)

    def _stand(self, changes: Changes, done: Callable[[bool], None]) -> None:
        self.role = "candidate"
        self._failures = 0
        instance, needed = self.instance + 1, (len(self.members) - 1) // 2
        votes = 0

        def ask(rest: list[str]) -> None:
            if votes >= needed:
                self.role, self.instance, self.sequence = "master", instance, 0
                self.masters[instance] = self.address
                self.staged.clear()
                self._handle_submit(changes, lambda fault: done(not fault))
            elif rest:
                address, *after = rest
                self.world.call(self, address, Prepare(instance), lambda response: voted(response, after))
            else:
                self.role = "participant"
                done(False)

        def voted(response: GroupReply | None, rest: list[str]) -> None:
            nonlocal votes
            if isinstance(response, Promise) and response.accepted > instance:
                done(False)
                return
            votes += response is not None
            ask(rest)

        ask(self.others)
