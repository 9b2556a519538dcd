"""The consensus protocol of one host: a member of a quorum, or a client of one. Pure."""

from __future__ import annotations

import dataclasses
from random import Random

from msgspec.structs import replace

from .acceptor import MAX_LEAP, Acceptor
from .api import Ballot, DurableState, Effect, QuorumSettings, QuorumStatus, Snapshot, StateMachine
from .client_requests import ClientRequests
from .election import Election
from .log import Log
from .master import Master
from .messages import Accept, Accepted, Envelope, Fault, Member, Prepare, Promise, Start, Submit, Submitted, Wish
from .recovery import BALLOT_JUMP, Backup, backup_of, first_snapshot
from .shared_state import SharedState


class Quorum:
    """Pass it messages, requests and the time, and then carry out the effects of `take_effects` in order (see `api`).

    ``election`` and ``mastership`` are its parts, and ``shared`` is their common state.

    ``now`` is in ns, of a clock that never goes back and goes on while the host is suspended. ``kept`` is what was
    written before, or None: then the host is no member until `bootstrap` is called or a master adds it. ``contacts``
    are addresses to ask while this host is no member. A host that only answers need not know its own address: if that
    is empty, the master that adds it tells it.
    """

    def __init__(
        self,
        address: str,
        machine: StateMachine,
        kept: DurableState | None,
        rng: Random,
        now: int,
        settings: QuorumSettings | None = None,
        contacts: tuple[str, ...] = (),
    ) -> None:
        settings = settings or QuorumSettings()
        self._address = address
        known = kept or DurableState(Ballot(Member(address, rng.getrandbits(63) | 1)))
        log = Log(machine, known.snapshot, known.entries, settings)
        acceptor = Acceptor(known.ballot, log, settings, written=kept is not None)
        self.shared = SharedState(acceptor, log, settings, rng)
        self.election = Election(self.shared, now)
        self._requests = ClientRequests(self.shared, contacts)
        self.mastership: Master | None = None
        self._last_master: Member | None = None
        """The master that was followed last."""
        self._discarded: DurableState | None = None
        """For the next `Persist`."""

    # --- what it is told -------------------------------------------------------------------------

    def receive(self, envelope: Envelope, now: int) -> None:
        """Take a message. The carrier has authenticated the sender."""
        group, sender, message = envelope
        acceptor = self.shared.acceptor
        if sender.address == acceptor.me.address:
            return
        if isinstance(message, Submit):
            self._asked(sender.address, message, now)
        elif isinstance(message, Submitted):
            self._requests.answered(message)
        elif isinstance(message, Start):
            self._start(group, sender, message, now)
        elif (group and acceptor.group not in (0, group)) or not (acceptor.group or isinstance(message, Prepare)):
            self._refuse(sender, message)
        else:
            if sender in self.shared.log.members:
                self.shared.heard[sender.address] = now
            self._take(sender, message, now)
        self._settle(now)

    def bootstrap(self, cluster: str, now: int) -> None:
        """Start a quorum with this host as its only member. Raises ValueError if it is a member already."""
        acceptor = self.shared.acceptor
        if acceptor.group:
            raise ValueError(f"this host is a member of quorum {acceptor.cluster} already")
        acceptor.group, acceptor.cluster = self.shared.rng.getrandbits(63) | 1, cluster
        acceptor.vote(acceptor.instance + 1, acceptor.me)
        self.shared.log.install(Snapshot(0, (acceptor.me,)))
        self.mastership = Master(self.shared, None, now)
        self._settle(now)

    def backup(self, machine: StateMachine, with_accepted: bool) -> Backup:
        """Copy this member's state. See `backup_of`."""
        return backup_of(self._state(), machine, with_accepted)

    def _state(self) -> DurableState:
        own = self.shared.acceptor
        ballot = Ballot(own.me, own.group, own.cluster, own.instance, own.master, own.staged)
        return DurableState(ballot, self.shared.log.snapshot())

    def _state_to_save(self) -> DurableState | None:
        """What to save if the log is dropped now.

        A member that has not seen its own removal may be left out by a recovery, and have changes that the survivor
        lacks. It can't tell that from a removal in its absence.
        """
        return self._discarded or (self._state() if self._votes else None)

    def recover(self, source: Backup, wall_time_us: int, now: int) -> None:
        """Become the only member of the quorum that ``source`` is of, with that state (see `recovery`).

        Raises msgspec.DecodeError if the state can't be decoded. Then nothing is changed.
        """
        acceptor, log, rng = self.shared.acceptor, self.shared.log, self.shared.rng
        # With another incarnation, no answer of this host counts for the former members' majority.
        me = Member(self._address, rng.getrandbits(63) | 1)
        before = self._state_to_save()
        log.install(first_snapshot(source.snapshot, log, me, wall_time_us))
        self._discarded = before
        acceptor.me, acceptor.staged = me, None
        acceptor.group, acceptor.cluster = source.group or rng.getrandbits(63) | 1, source.cluster
        acceptor.vote(max(acceptor.instance, source.instance) + BALLOT_JUMP, me)
        self._last_master = None
        self.election.wait(now)
        self.mastership = Master(self.shared, None, now)
        self._requests.hurry(me.address)
        self._settle(now)

    def change(self, request: int, change: bytes, now: int, patience: int) -> None:
        """Make a change once. `Answer` has the result, or the fault after ``patience`` ns.

        Raises ValueError if the change is too large.
        """
        most = self.shared.settings.max_bytes
        if len(change) > most:
            raise ValueError(f"a change has {most} bytes at the most, not {len(change)}")
        self._ask(request, change, "change", now, patience)

    def ask(self, request: int, question: bytes, now: int, patience: int) -> None:
        """Ask a question. The answer includes every change that was answered before it was asked."""
        self._ask(request, question, "question", now, patience)

    def add(self, request: int, address: str, now: int, patience: int) -> None:
        """Add the host at this address as a member."""
        self._ask(request, address.encode(), "add", now, patience)

    def remove(self, request: int, address: str, now: int, patience: int) -> None:
        """Remove the member at this address."""
        self._ask(request, address.encode(), "remove", now, patience)

    def _ask(self, request: int, body: bytes, what: Wish, now: int, patience: int) -> None:
        self._requests.ask(request, body, what, now + patience)
        self._settle(now)

    def ask_at(self, contacts: tuple[str, ...]) -> None:
        """Set the addresses to ask while this host is no member."""
        self._requests.contacts = contacts

    def cancel(self, request: int) -> None:
        """Drop a request. Its change may still be made."""
        self._requests.cancel(request)

    def address_gone(self, address: str, now: int) -> None:
        """The host at this address is known to be gone. If it was the master, an election starts at once."""
        master = self.shared.acceptor.master
        if master and master.address == address and not self.mastership and self.shared.acceptor.group:
            self.election.master_gone(now)

    def handle_timer(self, now: int) -> None:
        """Do everything whose time has come."""
        if self.mastership:
            if now >= self.mastership.next_deadline() and not self.mastership.tick(now):
                self._step_down(now)
        elif self._stands and now >= self.election.starts_at:
            self.election.start_election(now)
        self._settle(now)

    @property
    def _votes(self) -> bool:
        """Whether this host is on the member list."""
        return bool(self.shared.acceptor.group) and self.shared.me in self.shared.log.members

    @property
    def _stands(self) -> bool:
        """Whether this host may become master."""
        return self._votes and self.shared.settings.may_lead

    @property
    def identity(self) -> tuple[int, Member]:
        """The quorum's random number, and this member. Carriers fill them in for peers whose protocol has neither."""
        return self.shared.acceptor.group, self.shared.me

    # --- what it wants ---------------------------------------------------------------------------

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called (ns); None: nothing is due."""
        due = [self._requests.next_deadline()]
        if self.mastership:
            due.append(self.mastership.next_deadline())
        elif self._stands:
            due.append(self.election.starts_at)
        return min((time for time in due if time is not None), default=None)

    def take_effects(self) -> list[Effect]:
        """The effects to carry out, in order. The list is cleared."""
        shared = self.shared
        told = shared.acceptor.unsaved()
        if told and self._discarded:
            told, self._discarded = dataclasses.replace(told, discarded=self._discarded), None
        effects = [*shared.before_persist, *([told] if told else []), *shared.after_persist]
        shared.before_persist, shared.after_persist = [], []
        return effects

    def master(self, now: int) -> str | None:
        """The address of the master, if it was heard within the election time-out."""
        master = self.shared.acceptor.master
        return master.address if master and (self.mastership or self.election.has_master(now)) else None

    @property
    def leads(self) -> bool:
        """Whether this host is the master, and its state has all changes that earlier masters have decided."""
        return self.mastership is not None and not self.mastership.recovering

    def status(self, now: int) -> QuorumStatus:
        """The quorum as this host sees it."""
        acceptor, log, mastership = self.shared.acceptor, self.shared.log, self.mastership
        role = "master" if mastership else "member" if self._votes else "none"
        known = {member.address: known for member, known in mastership.known.items()} if mastership else {}
        here = self.shared.here(now) if acceptor.group else ()
        name = self.master(now)
        surely = bool(mastership)
        if name and not mastership and (told := self.shared.here_by_master):
            here, surely = tuple(one.address for one in log.members if one.address in (*told, name)), True
        return QuorumStatus(
            acceptor.cluster,
            role,
            acceptor.instance,
            name,
            log.decided,
            log.members,
            log.awaited,
            here,
            known,
            surely,
            incompatible=self.shared.incompatible(now),
            outdated=mastership.outdated() if mastership else (),
        )

    # --- messages --------------------------------------------------------------------------------

    def _take(self, sender: Member, message: Prepare | Accept | Promise | Accepted, now: int) -> None:
        """Take a message of our own quorum."""
        acceptor = self.shared.acceptor
        before = acceptor.instance
        if isinstance(message, Prepare):
            has_master = bool(self.mastership) or self.election.has_master(now)
            self.shared.send(sender.address, acceptor.prepare(sender, message, has_master))
            if acceptor.instance > before:
                self._step_down(now)
        elif isinstance(message, Accept):
            answer = acceptor.accept(sender, message)
            if not self._votes and message.sequence - 1 > self.shared.log.last_removal:
                self._leave(now)
                self._refuse(sender, message)
                return
            self.shared.send(sender.address, answer)
            if answer.fault is not Fault.DENIED:
                self.shared.here_by_master = message.here
                self._follow(sender, now)
        elif isinstance(message, Promise):
            if message.fault is Fault.STATE and message.known > self.shared.log.decided:
                self._leave(now)
            if self.mastership:
                return  # (a late one; the log goes on under a master by what it proposes alone)
            self.election.answered(sender, message)
        elif message.newest > acceptor.instance:
            if message.newest <= acceptor.instance + MAX_LEAP:
                self.election.heard_ballot(message.newest)
                self._step_down(now)
        elif self.mastership:
            self.mastership.answered(sender, message, now)

    def _start(self, group: int, sender: Member, message: Start, now: int) -> None:
        before = None if self.shared.me in message.participants else self._state_to_save()
        answer = self.shared.acceptor.start(sender, message, group)
        self.shared.send(sender.address, answer)
        if answer.accepted and not self._votes:
            self._discarded = before
            self._leave(now)
        elif answer.fault in (Fault.NONE, Fault.SEQUENCE):
            self._follow(sender, now)

    def _refuse(self, sender: Member, message: Prepare | Accept | Promise | Accepted) -> None:
        """Refuse a message, because this host is no member, or one of another quorum."""
        fault = Fault.DENIED if self.shared.acceptor.group else Fault.STATE
        if isinstance(message, Accept):
            self.shared.acceptor.introduce()
            told = Accepted(message.instance, message.sequence, False, message.round, 0, None, fault)
            told = replace(told, version=self.shared.log.machine.VERSION)
            self.shared.send(sender.address, told)
        elif isinstance(message, Prepare):
            beyond = message.instance + 1
            self.shared.send(sender.address, Promise(message.instance, beyond, message.probe, fault=fault))
        elif isinstance(message, Accepted) and self.mastership:
            self.mastership.refused(sender.address)

    def _asked(self, sender: str, message: Submit, now: int) -> None:
        if self.mastership:
            self.mastership.take(sender, message, now)
            return
        if not self.shared.acceptor.group:
            return  # the client would take us for a member
        master = self.shared.acceptor.master
        name = master.address if master and self.election.has_master(now) else ""
        known = self.shared.log.decided
        self.shared.send(sender, Submitted(message.client, message.number, b"", Fault.STATE, name, known))

    # --- who is master ---------------------------------------------------------------------------

    def _follow(self, master: Member, now: int) -> None:
        self.mastership = None
        is_new = not self.election.has_master(now) or self._last_master != master
        self._last_master = master
        self.election.heard_master(master, now)
        if is_new:
            self._requests.hurry(master.address)

    def _step_down(self, now: int) -> None:
        self.mastership = None
        self.election.wait(now)

    def _settle(self, now: int) -> None:
        """Draw the consequences of a call: elections won or lost, requests to send, results to report."""
        shared = self.shared
        if self.mastership and (shared.acceptor.instance, shared.acceptor.master) != (
            self.mastership.ballot,
            shared.me,
        ):
            self._step_down(now)  # we have voted for another, or heard one, whatever we answered
        if shared.acceptor.group and not self.mastership and self.election.won():
            self.mastership = Master(shared, self.election.value_to_recover(), now)
            self._requests.hurry(shared.me.address)
        self._send_requests(now)
        while shared.log.outcomes or shared.to_self:
            outcomes, shared.log.outcomes = shared.log.outcomes, []
            if self.mastership:
                self.mastership.report(outcomes)
            self._requests.report(outcomes, self.mastership is not None)
            told, shared.to_self = shared.to_self, []
            for message in told:
                if isinstance(message, Submitted):
                    self._requests.answered(message, by_us=True)
        if shared.acceptor.group and not self._votes and shared.log.removal_known:
            self._leave(now)
        elif (
            self._last_master
            and not self.mastership
            and self._last_master not in shared.log.members
            and shared.log.removal_known
        ):
            self._last_master = None
            self.election.master_gone(now)

    def _send_requests(self, now: int) -> None:
        for submit in self._requests.due(now):
            if self.mastership:
                self.mastership.take(self.shared.me.address, submit, now)
            elif address := self._requests.whom():
                self.shared.send(address, submit)

    def _leave(self, now: int) -> None:
        """This host is no member any more. If it is added again, it has another incarnation."""
        self._discarded = self._state_to_save()
        self.mastership = None
        self.election.wait(now)
        self._requests.leave(tuple(member.address for member in self.shared.others()))
        self.shared.acceptor.forget(Member(self._address, self.shared.rng.getrandbits(63) | 1))
