"""Elections: a member that hears no master first asks whether it would be elected, and then for the votes."""

from __future__ import annotations

from contextlib import suppress

import msgspec

from .acceptor import MAX_LEAP
from .messages import AddMember, Fault, Member, Prepare, Promise, Snapshot, Staged, Value
from .shared_state import SharedState
from .state_parts import StateParts

_START_TIMEOUTS = 3
"""For so many election time-outs after its start, a member needs the pre-votes of all members."""


class Election:
    """When to start an election, and who has voted. A probe (pre-vote) comes first, and changes nothing."""

    def __init__(self, shared: SharedState, now: int) -> None:
        self._shared = shared
        self._has_master_until = 0
        """Until this time (ns) the last master counts as alive."""
        self._newest = 0
        """The latest instance that another member has named."""
        self.instance = 0
        """The instance of our election; 0: none is running."""
        self._probing = False
        self._votes: dict[Member, Staged | None] = {}
        self._asked: set[Member] = set()
        self._parts = StateParts()
        """What a witness has sent of its state."""
        self._parts_of: tuple[Member | None, int, int] = None, 0, 0
        """That witness, the sequence of its state, and its size."""
        self._needs_all = bool(shared.acceptor.group)
        """Whether a mere majority is not enough yet. The member that is missing may have recovered the quorum."""
        self._needs_all_until = now + _START_TIMEOUTS * shared.settings.election_timeout
        self.starts_at = 0
        self.wait(now)

    # --- waiting ---------------------------------------------------------------------------------

    def wait(self, now: int, patience: int | None = None) -> None:
        """End our election. The next one starts after this time (ns) and a random one, so that they don't collide."""
        patience = self._shared.settings.election_timeout if patience is None else patience
        self.instance = 0
        self.starts_at = now + patience + self._shared.rng.randrange(1 + self._shared.settings.election_timeout // 2)

    def heard_master(self, master: Member, now: int) -> None:
        """Note that a master was heard. One that is no member here may have recovered the quorum."""
        self._has_master_until = now + self._shared.settings.election_timeout
        self._needs_all = self._needs_all and master not in self._shared.log.members
        self.wait(now)

    def has_master(self, now: int) -> bool:
        """Whether a master was heard within the election time-out."""
        return now < self._has_master_until

    def master_gone(self, now: int) -> None:
        """Start the next election soon, because the master is known to be gone."""
        self._has_master_until = 0
        self.wait(now, 0)

    def heard_ballot(self, instance: int) -> None:
        """Note another member's ballot, so that our next one is higher."""
        self._newest = max(self._newest, instance)

    # --- elections -------------------------------------------------------------------------------

    def start_election(self, now: int) -> None:
        """Ask all members whether they would vote for us (pre-vote)."""
        self.wait(now, self._shared.settings.election_timeout // 2)
        self._needs_all = self._needs_all and now < self._needs_all_until
        self.begin(probing=True)

    def begin(self, probing: bool) -> None:
        """Ask for votes, or probe. A member without incarnation knows no probes: it counts as willing."""
        acceptor = self._shared.acceptor
        self.instance = max(acceptor.instance, self._newest) + 1
        self._probing = probing
        known = [self._shared.me, *(member for member in self._shared.others() if probing and not member.incarnation)]
        self._votes, self._asked = dict.fromkeys(known), set(known)
        if not probing:
            acceptor.vote(self.instance, self._shared.me)
        self._ask()

    def _ask(self) -> None:
        """Ask the members that were not asked yet. The list may have changed by entries that voters told.

        A member whose addition we have only accepted is asked, too. If it was added, it says so, and its vote counts
        from then on. Otherwise we might never find a witness, which asks nobody.
        """
        acceptor, members = self._shared.acceptor, self._shared.others()
        if acceptor.staged is not None and isinstance(acceptor.staged.value, AddMember):
            members.append(acceptor.staged.value.member)
        for member in members:
            if member not in self._asked:
                self._asked.add(member)
                self._ask_one(member)

    def _ask_one(self, member: Member) -> None:
        offset = self._parts.received(self._parts_of) if self._parts_of[0] == member else 0
        asked = Prepare(self.instance, self._shared.log.decided + 1, self._probing, offset)
        self._shared.send(member.address, asked)

    def answered(self, voter: Member, told: Promise) -> None:
        """Take the decided entries that the voter told, and count its vote."""
        log = self._shared.log
        before = log.decided
        if told.state and told.state.sequence > before and not self._take_state(voter, told, told.state):
            return
        log.learn(told.chosen)
        if told.instance != self.instance or told.probe != self._probing:
            return
        if told.fault is Fault.GAP and log.decided > before:
            self.begin(probing=True)
            return
        if told.accepted > self._shared.acceptor.instance + MAX_LEAP:
            return  # nobody would vote for such an instance
        if told.accepted - 1 > told.instance:
            self._newest = max(self._newest, told.accepted - 1)
            self.instance = 0
            if self._probing:
                self.begin(probing=True)
        elif told.accepted > told.instance:
            # The voter has a master, or its vote in this instance is given. Only another instance can help then.
            self._newest = max(self._newest, told.instance)
        elif told.accepted == told.instance and log.decided >= told.known:
            self._votes[voter] = told.staged
            self._ask()

    def _take_state(self, voter: Member, told: Promise, state: Snapshot) -> bool:
        """Take a witness's state; returns whether it is whole. If parts are missing, ask for the next one.

        A lost part is asked for again with the next election.
        """
        self._parts_of = of = voter, state.sequence, told.size
        before = self._parts.received(of)
        whole = self._parts.take(of, told.offset, told.size, state.state)
        if whole is not None:
            with suppress(msgspec.DecodeError):
                self._shared.log.install(msgspec.structs.replace(state, state=whole))
        elif self.instance and (not before or self._parts.received(of) > before):
            self._ask_one(voter)
        return whole is not None

    def won(self) -> bool:
        """Whether a majority of the members has voted for us. After a won probe the election itself begins."""
        log, acceptor = self._shared.log, self._shared.acceptor
        if not self._probing and (acceptor.instance, acceptor.master) != (self.instance, self._shared.me):
            return False
        while self.instance and (votes := sum(member in self._votes for member in log.members)) >= log.majority:
            if not self._probing:
                return True
            if self._needs_all and votes < len(log.members):
                return False
            self._needs_all = False
            self.begin(probing=False)
        return False

    def value_to_recover(self) -> Value | None:
        """The value that may already be decided for the open entry: the one accepted in the latest instance.

        The new master proposes it before anything else. Otherwise an acknowledged change could be lost.
        """
        open_place = self._shared.log.decided + 1
        seen = [*self._votes.values(), self._shared.acceptor.staged]
        staged = [one for one in seen if one is not None and one.sequence == open_place]
        return max(staged, key=lambda one: one.instance).value if staged else None
