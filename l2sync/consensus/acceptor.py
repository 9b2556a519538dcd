"""The acceptor of a member: its vote, and the value that it has accepted. It must never forget either."""

from __future__ import annotations

import msgspec

from .api import Ballot, Persist, QuorumSettings, Snapshot
from .log import Log
from .messages import Accept, Accepted, Entry, Fault, Member, Prepare, Promise, Staged, Start, Value
from .state_parts import StateParts

MAX_LEAP = 1 << 32
"""The most by which an instance may exceed ours, so that nobody can use up all numbers."""


class Acceptor:
    """A member votes once in an instance, and accepts nothing of an earlier one.

    Only the entry after the decided ones is open. A master proposes one value for an entry in its instance. So a value
    accepted from it is decided when the same master goes on to the next entry. A value accepted from another master may
    not be.
    """

    def __init__(self, ballot: Ballot, log: Log, settings: QuorumSettings, written: bool) -> None:
        self.log = log
        self.me = ballot.me
        self.group = ballot.group
        self.cluster = ballot.cluster
        self.instance = ballot.instance
        self.master = ballot.master
        self.staged = ballot.staged
        self._settings = settings
        self._written = ballot if written else None
        self._introduced = False
        """Whether a master was told this host's incarnation, and may have added it as a member."""
        self.durable = ballot.staged.sequence if ballot.staged else 0
        """The sequence up to which our own accepted values are on the disk."""
        self._parts = StateParts()
        """What a master has sent of its state."""

    # --- votes -----------------------------------------------------------------------------------

    def vote(self, instance: int, master: Member) -> None:
        """Vote for a master, or follow it. Nothing of an earlier instance is accepted from now on."""
        self.instance, self.master = instance, master

    def prepare(self, candidate: Member, asked: Prepare, has_master: bool) -> Promise:
        """Answer a candidate. A probe changes nothing, and is refused while this member ``has_master``."""
        chosen = self.log.since(asked.sequence or self.log.decided + 1)
        known = chosen[-1].sequence if chosen else self.log.decided
        if chosen is None:
            gone = candidate not in self.log.members and self.log.removal_known
            refusal = self._refuse(asked, Fault.STATE if gone else Fault.GAP, ())
            if gone or has_master or self._settings.may_lead:
                return refusal
            # Any other voter would become master itself, and then send the state.
            return self._with_state(refusal, asked.offset)
        if known < self.log.decided:
            return self._refuse(asked, Fault.GAP, chosen)
        again = asked.instance == self.instance and candidate == self.master and not asked.probe
        if not (again or self.instance < asked.instance <= self.instance + MAX_LEAP) or (asked.probe and has_master):
            return self._refuse(asked, Fault.DENIED, chosen)
        if not asked.probe:
            self.vote(asked.instance, candidate)
        return Promise(asked.instance, asked.instance, asked.probe, known, self.staged, chosen)

    def _with_state(self, refusal: Promise, offset: int | None) -> Promise:
        state = self.log.snapshot()
        if offset is None:
            return msgspec.structs.replace(refusal, state=state)
        size = len(state.state)
        offset = offset if offset < size else 0  # it has begun with a longer one
        part = msgspec.structs.replace(state, state=state.state[offset : offset + self._settings.part_bytes])
        return msgspec.structs.replace(refusal, state=part, size=size, offset=offset)

    def _refuse(self, asked: Prepare, fault: Fault, chosen: tuple[Entry, ...]) -> Promise:
        beyond = max(self.instance, asked.instance) + 1
        return Promise(asked.instance, beyond, asked.probe, self.log.decided, None, chosen, fault)

    def introduce(self) -> None:
        """A master is told this host's incarnation, so it must last: the new member may be needed for a majority."""
        self._introduced = True

    # --- values ----------------------------------------------------------------------------------

    def accept(self, master: Member, told: Accept) -> Accepted:
        """Append what the master says to be decided, and accept its value for the open entry."""
        if not self.instance <= told.instance <= self.instance + MAX_LEAP or self._is_former(master, told.sequence):
            return self.answer(told, Fault.DENIED)
        self.vote(told.instance, master)
        self.log.learn(told.chosen)
        staged = self.staged
        if staged and staged.instance == told.instance and self.log.decided + 1 == staged.sequence < told.sequence:
            self.log.decide(staged.value)
        if told.sequence > self.log.decided + 1:
            return self.answer(told, Fault.GAP)
        if told.value is None:
            return self.answer(told)
        if told.sequence == self.log.decided + 1:
            self.stage(told.value)
        elif self.log.value(told.sequence) not in (None, told.value):
            return self.answer(told, Fault.DENIED)
        return self.answer(told)

    def _is_former(self, master: Member, open_slot: int) -> bool:
        """Whether this master is no member, and is behind all kept entries, as one from before a recovery is."""
        return master not in self.log.members and self.log.since(open_slot) is None

    def stage(self, value: Value) -> None:
        """Accept a value for the open entry in the current instance."""
        self.staged = Staged(self.instance, self.log.decided + 1, value)

    def start(self, master: Member, told: Start, group: int) -> Accepted:
        """Replace the whole state by the master's."""
        if not self.me.address and told.member.incarnation == self.me.incarnation:
            self.me = told.member
        if told.member != self.me or self.group not in (0, group):
            return self.answer(told, Fault.STATE)
        if told.instance < self.instance or (self.group and told.instance > self.instance + MAX_LEAP):
            return self.answer(told, Fault.DENIED)
        if self._is_former(master, told.sequence + 1):
            return self.answer(told, Fault.DENIED)
        if self.group and told.sequence <= self.log.decided:
            self.vote(told.instance, master)
            return self.answer(told, Fault.SEQUENCE)
        of = group, master, told.instance, told.sequence, told.size
        whole = self._parts.take(of, told.offset, told.size, told.snapshot)
        if whole is None:
            return msgspec.structs.replace(self.answer(told, Fault.PARTS), received=self._parts.received(of))
        self.vote(told.instance, master)
        state = Snapshot(told.sequence, told.participants, told.awaited, told.sequence, whole)
        try:
            self.log.install(state)
        except msgspec.DecodeError:
            return self.answer(told, Fault.ENCODING)
        self.group, self.cluster = group, told.cluster
        return self.answer(told)

    def answer(self, told: Accept | Start, fault: Fault = Fault.NONE) -> Accepted:
        """The answer, with our instance and commit point."""
        ok, leads = fault is Fault.NONE, self._settings.may_lead
        version, known = self.log.machine.VERSION, self.log.decided
        return Accepted(told.instance, told.sequence, ok, told.round, self.instance, known, fault, leads, version)

    def forget(self, me: Member) -> None:
        """Leave the quorum, and forget its state. ``me`` has another incarnation."""
        self._parts.clear()
        self.me, self.group, self.cluster = me, 0, ""
        self.instance, self.master, self.staged = 0, None, None
        self.log.install(Snapshot())

    # --- what lasts ------------------------------------------------------------------------------

    def unsaved(self) -> Persist | None:
        """What has to be written now; None: nothing.

        Entries that were decided since are written with the next value, or with a snapshot. A member that lacks them
        after its end has still accepted the last one, and learns the others from the master.
        """
        log = self.log
        ballot = Ballot(self.me, self.group, self.cluster, self.instance, self.master, self.staged)
        # Nobody counts on a host that has met no master. So it writes nothing, and may be another member later.
        matters = bool(self._written or self._introduced or self.group)
        changed = matters and ballot != self._written
        if not (changed or log.new_snapshot):
            return None
        first = log.decided + 1 - len(log.entries)
        told = Persist(
            ballot, tuple(log.unsaved_entries), log.new_snapshot, first, log.log_replaced, changed or log.log_replaced
        )
        log.unsaved_entries, log.new_snapshot, log.log_replaced = [], None, False
        self._written = ballot
        self.durable = self.staged.sequence if self.staged else 0
        return told
