"""The program that knows only the written protocol, as its recordings show it: faults included. It stores nothing."""

from __future__ import annotations

from l2sync.consensus import Envelope, Fault, Member
from l2sync.consensus.messages import Accept, Accepted, AddMember, Changes, Prepare, Promise, RemoveMember, Start

from .world import World


class OriginalMember:
    """What it answers to prepare, accept and start.

    Faults that are seen: it votes as often as it is asked, also in its own instance. It obeys an earlier master after a
    vote. In a new instance it drops what it has accepted, and counts no entry until the second one.
    """

    def __init__(self, address: str) -> None:
        self.address = address
        self.members: list[str] = []
        self.masters: dict[int, str] = {}
        """The masters that have named themselves, by instance."""
        self.instance = self.sequence = 0
        self.role = "unjoined"
        self.staged: dict[int, Changes | AddMember | RemoveMember] = {}

    def vote(self, candidate: str, asked: Prepare) -> int:
        """The number that it answers."""
        if self.role == "unjoined":
            return 0
        if asked.instance > self.instance:
            self.masters[asked.instance] = candidate
            self.role = "pending master"
            return asked.instance
        return self.instance

    def accept(self, told: Accept) -> Fault:
        """Stage a value, and make those before it."""
        if self.role == "unjoined":
            return Fault.STATE
        if told.instance < self.instance or (told.instance == self.instance and told.sequence < self.sequence):
            return Fault.DENIED
        if told.instance > self.instance:
            self.instance, self.sequence = told.instance, 0
            self.staged.clear()
        elif told.sequence > self.sequence + 1:
            return Fault.GAP
        else:
            self.sequence = told.sequence
        self.role = "participant"
        for place in sorted(place for place in self.staged if place < told.sequence):
            self.make(self.staged.pop(place))
        if told.value is not None:
            self.staged[told.sequence] = told.value
        return Fault.NONE

    def start(self, master: str, told: Start) -> Fault:
        """Take a state."""
        if self.role not in ("unjoined", "participant"):
            return Fault.STATE
        if (told.instance, told.sequence) < (self.instance, self.sequence):
            return Fault.SEQUENCE
        self.role, self.instance, self.sequence = "participant", told.instance, told.sequence
        self.members = [member.address for member in told.participants]
        self.masters[told.instance] = master
        self.staged.clear()
        self.install(told.snapshot)
        return Fault.NONE

    def make(self, value: Changes | AddMember | RemoveMember) -> None:
        """Make what was accepted."""
        if isinstance(value, AddMember):
            self.members.append(value.member.address)

    def install(self, snapshot: bytes) -> None:
        """Take the state of a master."""


class Original(OriginalMember):
    """Takes the place of a host of a quorum. Its carrier fills in the fields that its protocol does not have."""

    def __init__(self, world: World, address: str, decodes: bool = True) -> None:
        super().__init__(address)
        self.decodes = decodes
        """False: like the library's example, it fails on each request with a change of ours, and does not answer."""
        self.world = world
        self.snapshot = b""
        self.changes: list[bytes] = []
        world.hosts[address] = self

    def hear(self, envelope: Envelope) -> None:
        """Answer at once."""
        told = envelope.message
        answer: Promise | Accepted
        if isinstance(told, Prepare) and not told.probe:
            answer = Promise(told.instance, self.vote(envelope.sender.address, told))
        elif isinstance(told, Accept):
            if not self.decodes and isinstance(told.value, Changes) and told.value.changes:
                return
            fault = self.accept(told)
            if not fault and isinstance(told.value, Changes):
                self.world.judge.wrote(Member(self.address), told.sequence, told.value)
            answer = Accepted(told.instance, told.sequence, not fault, told.round, 0, None, fault)
        elif isinstance(told, Start):
            fault = self.start(envelope.sender.address, told)
            answer = Accepted(told.instance, told.sequence, not fault, told.round, 0, None, fault)
        else:
            return
        back = Envelope(envelope.group, Member(self.address), answer)
        self.world.after(1_000_000, self.world.hosts[envelope.sender.address].hear, back)

    def make(self, value: Changes | AddMember | RemoveMember) -> None:
        if isinstance(value, Changes):
            self.changes += value.changes

    def install(self, snapshot: bytes) -> None:
        self.snapshot, self.changes = snapshot, []
