"""Three members of a quorum that are led, move by move, through a run of docs/model/consensus.pml.

A message is delivered when the model's move says so and never otherwise. What the model proposes in an instance is the
instance's number.
"""

from __future__ import annotations

from random import Random

from l2sync.consensus import Ballot, DurableState, Envelope, Member, Persist, Quorum, QuorumSettings, Send, Snapshot
from l2sync.consensus.messages import Accept, Accepted, Changes, Prepare, Promise
from l2sync.replicated import ReplicatedState

NEVER = 1 << 50
BEAT = 10
SETTINGS = QuorumSettings(heartbeat_interval=BEAT, election_timeout=NEVER, retry_interval=0)
MEMBERS = tuple(Member(str(n), n + 1) for n in range(3))


class Voters:
    """The members, their disks, and the latest of each kind that one has sent to another."""

    def __init__(self) -> None:
        self.now = 0
        self.kept = [DurableState(Ballot(me, 1, "quorum"), Snapshot(0, MEMBERS)) for me in MEMBERS]
        self.members = [self._begun(n) for n in range(3)]
        self.mail: dict[tuple[object, ...], Envelope] = {}

    def _begun(self, n: int) -> Quorum:
        return Quorum(str(n), ReplicatedState(), self.kept[n], Random(n), self.now, SETTINGS)

    def _collect(self, n: int) -> None:
        for effect in self.members[n].take_effects():
            if isinstance(effect, Persist):
                self.kept[n] = self.kept[n].after(effect)
            elif isinstance(effect, Send):
                to, told = int(effect.address), effect.envelope.message
                self.mail[type(told), n, to] = effect.envelope
                if isinstance(told, Accept) and told.value:
                    self.mail["value", told.instance, told.sequence, to] = effect.envelope

    def _deliver(self, n: int, envelope: Envelope | None) -> None:
        assert envelope, "the code has not sent what the model has"
        self.members[n].receive(envelope, self.now)
        self._collect(n)

    # --- the model's moves -------------------------------------------------------------------------

    def stand(self, n: int) -> None:
        self.members[n].election.begin(probing=False)
        self._collect(n)

    def vote(self, n: int, c: int) -> None:
        self._deliver(n, self.mail.get((Prepare, c, n)))

    def count(self, c: int, n: int) -> None:
        """Send the vote again, and deliver it."""
        self.vote(n, c)
        self._deliver(c, self.mail.pop((Promise, n, c), None))

    def propose(self, n: int) -> None:
        member = self.members[n]
        member.change(1, b"%d" % member.status(0).instance, self.now, NEVER)
        member.cancel(1)
        self._collect(n)

    def accept(self, n: int, instance: int, place: int) -> None:
        proposed = self.mail.get(("value", instance, place, n))
        self._deliver(n, proposed)
        assert proposed
        master = int(proposed.sender.address)
        self._deliver(master, self.mail.pop((Accepted, n, master), None))

    def hear(self, n: int, m: int) -> None:
        """Deliver a heartbeat of the master, and then the entries that the member lacks."""
        self.now += BEAT
        self.members[m].handle_timer(self.now)
        self._collect(m)
        known = False
        while not known:
            self._deliver(n, self.mail.get((Accept, m, n)))
            answer = self.mail[Accepted, n, m]
            assert isinstance(answer.message, Accepted)
            known = answer.message.accepted
            self._deliver(m, answer)

    def crash(self, n: int) -> None:
        """End a member after it has written all that it knows, as in the model's printed runs."""
        log = self.members[n].shared.log
        self.kept[n] = self.kept[n].after(Persist(self.kept[n].ballot, tuple(log.unsaved_entries)))
        self.members[n] = self._begun(n)

    # --- where they are ----------------------------------------------------------------------------

    def state(self, n: int) -> list[int]:
        """The state, as the model prints it."""
        member = self.members[n]
        acceptor, reign = member.shared.acceptor, member.mastership
        staged = [0, 0, 0]
        if one := acceptor.staged:
            assert isinstance(one.value, Changes)
            staged = [int(one.value.changes[0][-1:]), one.instance, one.sequence]
        stands = reign.ballot if reign else member.election.instance
        return [acceptor.instance, *staged, acceptor.log.decided, stands, int(reign is not None)]


def follow(lines: list[str]) -> int:
    """Follow a printed run. Returns the number of its moves."""
    voters, moves = Voters(), []
    for line in lines:
        word, *rest = line.split() or [""]
        try:
            if word == "MOVE":
                moves.append(line[5:])
                getattr(voters, rest[0])(*map(int, rest[1:]))
            elif word == "NODE":
                n, *told = map(int, rest)
                assert voters.state(n) == told, f"node {n}: {voters.state(n)}"
        except AssertionError as error:
            raise AssertionError(f"{error}\nmodel: {line}\nafter: {'; '.join(moves)}") from error
    return len(moves)
