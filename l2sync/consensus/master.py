"""The leader of one ballot: phase 2 of Paxos for one slot after the other, and reads."""

from __future__ import annotations

from collections import deque

from .change_probes import PROBE
from .client_sessions import Outcome
from .foreign import is_foreign
from .leases import Leases
from .membership import Membership
from .messages import Accept, Accepted, Changes, Entry, Fault, Member, RemoveMember, Submit, Submitted, Value
from .shared_state import SharedState


class Master:
    """The leader. It exists from a won election until a higher ballot is heard of.

    Changes that arrive while a value is proposed are gathered into the next value, so they cost one write on each disk
    (group commit). A question is answered after a majority has confirmed the master since it arrived. No clock is
    needed for that (decision 91).
    """

    def __init__(self, shared: SharedState, found: Value | None, now: int) -> None:
        self._shared = shared
        self.ballot = shared.acceptor.instance
        """The ballot number. Messages call it ``instance``."""
        self.round = 0
        """The number of the last message to all members."""
        self._here: tuple[str, ...] = ()
        """The addresses of the members that were heard lately."""
        self._rounds: dict[Member, int] = {}
        """The latest round that each member has answered."""
        self.known: dict[Member, int] = {}
        """The commit point of each member."""
        self._told: dict[Member, tuple[int, int]] = {}
        """The commit point at which each member was last sent missing entries, and the time (ns)."""
        self._value: Value | None = None
        self._carrying: set[int] = set()
        """The rounds that carried the proposed value."""
        self._accepted: set[Member] = set()
        self._followed: set[Member] = set()
        """The members that have accepted the last decided value, and with it all before."""
        self._informed: set[str] = set()
        """The addresses of those that were told since that it is decided."""
        self.recovering = found is not None
        """Whether a value of an earlier master is proposed again. Until it is decided, the state may be behind."""
        self._changes: deque[bytes] = deque()
        self._questions: deque[tuple[int, str, Submit]] = deque()
        """Each with its sender, and the round that must be confirmed before the answer."""
        self._waiting_bytes = 0
        self._callers: dict[tuple[int, int], str] = {}
        self._membership = Membership(shared)
        self._leases = Leases(shared.log.machine, shared.settings, now)
        self._began = now
        self._beats_at = now
        if found:
            self._propose(found)
        self.work(now)

    # --- what is asked of it ---------------------------------------------------------------------

    def take(self, sender: str, asked: Submit, now: int) -> None:
        """Take a client's request. The answer is sent when it is done."""
        settings = self._shared.settings
        waiting = len(self._changes) + len(self._questions)
        if waiting >= settings.max_waiting or self._waiting_bytes > settings.max_waiting_bytes:
            self._reply(sender, asked.client, asked.number, b"", Fault.STATE)
        elif len(asked.body) > 2 * settings.max_bytes:
            self._reply(sender, asked.client, asked.number, b"", Fault.DENIED)
        elif asked.what == "question":
            self._questions.append((self.round + 1, sender, asked))
            self._waiting_bytes += len(asked.body)
        elif asked.what == "change":
            if (asked.client, asked.number) not in self._callers:
                self._changes.append(asked.body)
                self._waiting_bytes += len(asked.body)
            self._callers[asked.client, asked.number] = sender
        else:
            self._membership.take(sender, asked, now)
            self._beats_at = now
        self.work(now)

    def report(self, outcomes: list[Outcome]) -> None:
        """Answer the clients of changes that are decided. A member that was told so finds the result in its own log."""
        for outcome in outcomes:
            sender = self._callers.pop((outcome.client, outcome.number), None)
            if sender is not None and sender not in self._informed:
                self._reply(sender, *outcome.answered_by(self._shared.log.machine), is_result=True)

    def _reply(
        self, address: str, client: int, number: int, result: bytes, fault: Fault = Fault.NONE, is_result: bool = False
    ) -> None:
        me, decided = self._shared.me.address, self._shared.log.decided
        self._shared.send(address, Submitted(client, number, result, fault, me, decided), is_result)

    # --- deciding --------------------------------------------------------------------------------

    def work(self, now: int) -> None:
        """Decide, propose and answer as much as possible, and then send one message to each member.

        Clients are answered at once. That a value is decided can wait for the next value, which tells it, too.
        """
        log = self._shared.log
        decided, proposed, members = log.decided, self._value, log.members
        while self._decide(now) or self._propose(self._next(now)):
            pass
        if log.decided > decided:
            settings = self._shared.settings
            delay = settings.awaited_delay if log.machine.is_awaited() else settings.commit_delay
            self._beats_at = min(self._beats_at, now + delay)
        is_new = self._value is not None and self._value is not proposed
        if is_new or log.members != members or now >= self._beats_at:
            self._beats_at = now + self._shared.settings.heartbeat_interval
            self._beat(now, carrying=True)
        elif self._questions and self._questions[0][0] > self.round and self._confirmed() == self.round:
            self._beat(now, carrying=False)
        self._answer_questions(now)

    def _next(self, now: int) -> Value | None:
        """The next value to propose; None: there is none, or one is proposed already."""
        log = self._shared.log
        if self._value is not None:
            return None
        if self._shared.me not in log.members:
            return None if log.removal_known else Changes(())
        if change := self._membership.next(now) or self._upgrade():
            return change
        settings = self._shared.settings
        batch: list[bytes] = []
        size = 0
        while self._changes and len(batch) < settings.max_changes and size < settings.max_bytes:
            batch.append(self._changes.popleft())
            size += len(batch[-1])
        self._waiting_bytes -= size
        return Changes(tuple(batch)) if batch or (log.last_removal and not log.removal_known) else None

    def _upgrade(self) -> Value | None:
        """The change after which later ones may be made that earlier versions don't know, if all members know them."""
        machine, versions = self._shared.log.machine, self._membership.versions
        change = machine.upgrade()
        if change is None:
            return None
        others = [member for member in self._shared.others() if not is_foreign(member)]
        return Changes((change,)) if all(versions.get(one, 0) > machine.version for one in others) else None

    def _propose(self, value: Value | None) -> bool:
        if value is None:
            return False
        self._value = value
        self._carrying = set()
        self._shared.acceptor.stage(value)
        self._accepted = {self._shared.me}
        return True

    def _decide(self, now: int) -> bool:
        """Append the proposed value to the log if a majority has accepted it; returns whether that is so."""
        log = self._shared.log
        if self._value is None or sum(member in self._accepted for member in log.members) < log.majority:
            return False
        value, self._value, self.recovering = self._value, None, False
        self._followed, self._informed = self._accepted, set()
        gone = log.at(value.address) if isinstance(value, RemoveMember) else None
        log.decide(value)
        self._leases.follow(now)
        if not isinstance(value, Changes):
            self._membership.changed()
        if gone and gone != self._shared.me:
            self._tell(gone)
        return True

    # --- speaking --------------------------------------------------------------------------------

    def _beat(self, now: int, carrying: bool) -> None:
        """Send an accept to all members: a heartbeat with the commit point and, if ``carrying``, the proposed value."""
        self.round += 1
        self._here = self._shared.here(now)
        if carrying:
            self._carrying.add(self.round)
        for member in self._shared.others():
            self._tell(member)
        for address in self._membership.called(now):
            self._tell(Member(address))
        others = self._followed - {self._shared.me}
        self._informed = {member.address for member in others if not is_foreign(member)}

    def _catch_up(self, member: Member, known: int, now: int) -> None:
        """Send a member the entries that it lacks. The same ones are sent again only after the retry interval."""
        before, since = self._told.get(member, (-1, 0))
        if known > before or now >= since + self._shared.settings.retry_interval:
            self._told[member] = known, now
            chosen = self._shared.log.since(known + 1)
            if chosen is None:
                self._membership.start(member, self.round, now)
            else:
                self._tell(member, chosen)

    def _tell(self, member: Member, chosen: tuple[Entry, ...] = ()) -> None:
        """Send an accept to one member."""
        log = self._shared.log
        lacks = member in log.members and member not in self._accepted and self.round in self._carrying
        value = self._value if lacks else None
        told = Accept(self.ballot, log.decided + 1, value, chosen, self.round, self._here)
        self._shared.send(member.address, told)

    def outdated(self) -> tuple[str, ...]:
        """The awaited hosts whose release is too old for the state."""
        log, versions = self._shared.log, self._membership.versions
        latest = {one.address: version for one, version in versions.items() if not is_foreign(one)}
        return tuple(name for name in log.awaited if name in latest and latest[name] < log.machine.version)

    def answered(self, sender: Member, told: Accepted, now: int) -> None:
        """Take a member's answer to accept or start. The caller has checked that it names no later instance."""
        probes = self._shared.probes
        if told.instance == PROBE.instance:
            probes.handle_reply(sender.address)
        if told.instance != self.ballot:
            return
        if is_foreign(sender) and probes.is_due(sender.address, now, restarted=told.fault is Fault.STATE):
            self._shared.send(sender.address, PROBE)
        self._membership.versions[sender] = told.version
        self._membership.go_on(sender, told, self.round, now)
        if told.fault is Fault.STATE:
            self._membership.introduce(sender, self.round, now)
        else:
            if told.fault is not Fault.DENIED:
                # A foreign member that follows another master denies this, too, and may not tell the later instance.
                self._rounds[sender] = max(told.round, self._rounds.get(sender, 0))
            log = self._shared.log
            if told.may_lead and not is_foreign(sender):
                self._membership.successors.add(sender.address)
            if told.known is None:
                self._membership.renew(sender, self.round, now, told.fault is Fault.GAP)
            else:
                self.known[sender] = max(told.known, self.known.get(sender, 0))
                if told.fault is Fault.GAP:
                    self._catch_up(sender, told.known, now)
            if told.accepted and told.round in self._carrying and told.sequence == log.decided + 1:
                self._accepted.add(sender)
        self.work(now)

    def refused(self, address: str) -> None:
        """A host that was to be added belongs to another quorum."""
        self._membership.refused(address)

    # --- questions -------------------------------------------------------------------------------

    def _confirmed(self) -> int:
        """The latest round that a majority has answered."""
        log = self._shared.log
        rounds = [self.round if member == self._shared.me else self._rounds.get(member, 0) for member in log.members]
        return sorted(rounds, reverse=True)[log.majority - 1]

    def _answer_questions(self, now: int) -> None:
        """Answer the confirmed questions, unless a value of an earlier master is still open."""
        machine = self._shared.log.machine
        confirmed = self._confirmed() if self._questions else 0
        while self._questions and self._questions[0][0] <= confirmed and not self.recovering:
            _, sender, asked = self._questions.popleft()
            self._waiting_bytes -= len(asked.body)
            lease = machine.renewed_by(asked.body)
            if lease is not None and not self._leases.renew(lease, now):
                self._reply(sender, asked.client, asked.number, b"", Fault.DENIED)
            else:
                self._reply(sender, asked.client, asked.number, machine.read(asked.body))

    # --- time ------------------------------------------------------------------------------------

    def next_deadline(self) -> int:
        """When `tick` is due."""
        ends = self._leases.next_deadline()
        return self._beats_at if ends is None else min(ends, self._beats_at)

    def tick(self, now: int) -> bool:
        """End expired leases, and send heartbeats. Returns False if no majority was heard for too long."""
        for lease in self._leases.over(now):
            self._changes.append(ending := self._shared.log.machine.ending(lease))
            self._waiting_bytes += len(ending)
        self.work(now)
        log = self._shared.log
        return (
            now < self._began + 2 * self._shared.settings.election_timeout
            or len(self._shared.here(now)) >= log.majority
        )
