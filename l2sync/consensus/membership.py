"""Changes of the member list, and members that need the whole state."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from msgspec.structs import replace

from l2sync.base.time_units import SECOND

from .foreign import is_foreign
from .messages import Accepted, AddMember, Fault, Member, RemoveMember, Snapshot, Start, Submit, Submitted
from .shared_state import SharedState

_CALLS = 10 * SECOND
"""How long a host that is to be added is sent heartbeats (ns)."""
_MOST_CALLED = 16
"""The most hosts that are to be added at a time. Each is sent heartbeats."""
_MOST_CALLERS = 256
_LONGEST = 1024
"""The most bytes of an address."""
_STALLED = 10 * SECOND
"""A state is kept in memory for a member that takes its parts, until it has not answered for so long (ns)."""


@dataclass(slots=True)
class _Transfer:
    """A state that is sent in parts. ``offset``: where the last part that was sent begins."""

    state: Snapshot
    offset: int
    sent_at: int
    heard_at: int


class Membership:
    """Members change one at a time. A host is added only after it has answered, so a wrong address adds nobody.

    A member that has lost its log is removed. Every master then awaits another one at its address.
    """

    def __init__(self, shared: SharedState) -> None:
        self._shared = shared
        self._wanted: deque[AddMember | RemoveMember] = deque()
        self._invited: dict[str, int] = {}
        self._callers: dict[tuple[int, int], tuple[str, Submit]] = {}
        self._started: dict[Member, int] = {}
        """When each member was last sent the whole state (ns)."""
        self._transfers: dict[Member, _Transfer] = {}
        self.versions: dict[Member, int] = {}
        """Which changes each member knows, and each host that is to be added."""
        self.successors = {shared.me.address}
        """The addresses of members that may be master. Witnesses may not."""

    # --- changes that users want -----------------------------------------------------------------

    def take(self, sender: str, asked: Submit, now: int) -> None:
        """Add or remove a member, and answer when that is decided. The remaining members must have a majority."""
        address = asked.body.decode(errors="replace")
        log = self._shared.log
        there = log.at(address) is not None
        self._callers[asked.client, asked.number] = sender, asked
        is_full = len(self._invited) >= _MOST_CALLED and address not in self._invited
        if len(asked.body) > _LONGEST or len(self._callers) > _MOST_CALLERS or (is_full and asked.what == "add"):
            self._reply(asked, Fault.STATE)
        elif asked.what == "add" and not there:
            if address not in self._invited:
                self._shared.probes.forget(address)
            self._invited[address] = now + _CALLS
        elif asked.what == "remove" and (there or address in log.awaited):
            self._invited.pop(address, None)
            if there and not self._can_spare(address, now):
                self._reply(asked, Fault.DENIED)
            else:
                self._want(RemoveMember(address))
        else:
            self._reply(asked)

    def _can_spare(self, address: str, now: int) -> bool:
        """Whether the remaining members have a majority that was heard lately, and one that may be master."""
        rest = [other for other in self._shared.here(now) if other != address]
        return len(rest) > (len(self._shared.log.members) - 1) // 2 and not self.successors.isdisjoint(rest)

    def _reply(self, asked: Submit, fault: Fault = Fault.NONE) -> None:
        sender, _ = self._callers.pop((asked.client, asked.number))
        me, decided = self._shared.me.address, self._shared.log.decided
        self._shared.send(sender, Submitted(asked.client, asked.number, b"", fault, me, decided))

    def changed(self) -> None:
        """Answer the clients whose change of the member list is decided."""
        log = self._shared.log
        for member in log.members:
            self._invited.pop(member.address, None)
        for _, asked in list(self._callers.values()):
            address = asked.body.decode(errors="replace")
            if (log.at(address) is None and address not in log.awaited) == (asked.what == "remove"):
                self._reply(asked)

    def refused(self, address: str) -> None:
        """Refuse to add a host, because it belongs to another quorum."""
        if self._invited.pop(address, None):
            self._deny(address)

    def _deny(self, address: str, fault: Fault = Fault.DENIED) -> None:
        for _, asked in list(self._callers.values()):
            if asked.body == address.encode():
                self._reply(asked, fault)

    # --- who is called, and what comes of it -----------------------------------------------------

    def called(self, now: int) -> list[str]:
        """The addresses of hosts that are no members, but are to be added when they answer."""
        for member in [one for one, transfer in self._transfers.items() if transfer.heard_at + _STALLED <= now]:
            del self._transfers[member]
        for address in [address for address, until in self._invited.items() if until <= now]:
            del self._invited[address]
            self._callers = {key: one for key, one in self._callers.items() if one[1].body != address.encode()}
        return sorted({*self._shared.log.awaited, *self._invited})

    def next(self, now: int) -> AddMember | RemoveMember | None:
        """The next change of the member list that still changes anything, and is allowed."""
        log = self._shared.log
        while self._wanted:
            change = self._wanted.popleft()
            if isinstance(change, AddMember):
                if log.at(change.member.address) is None:
                    return change
            elif log.at(change.address) is None:
                if change.address in log.awaited and not change.rejoins:
                    return change
            elif change.rejoins or self._can_spare(change.address, now):
                return change
            else:
                self._deny(change.address)
        return None

    def _want(self, change: AddMember | RemoveMember) -> None:
        if change not in self._wanted:
            self._wanted.append(change)

    def introduce(self, sender: Member, number: int, now: int) -> None:
        """Take the answer of a host without a state: a new member, one to be added, or one that has lost its log."""
        log = self._shared.log
        there = log.at(sender.address)
        if there == sender:
            self.start(sender, number, now)
        elif there:
            self._want(RemoveMember(sender.address, rejoins=True))
        elif not is_foreign(sender) and self.versions.get(sender, 0) < log.machine.version:
            if self._invited.pop(sender.address, None):
                self._deny(sender.address, Fault.ENCODING)
        elif is_foreign(sender) and not self._shared.probes.has_passed(sender.address):
            if self._shared.probes.has_failed(sender.address) and sender.address in self._invited:
                del self._invited[sender.address]
                self._deny(sender.address, Fault.GAP)  # it would lack every entry
        elif sender.address in self._invited or sender.address in log.awaited:
            self._want(AddMember(sender))

    # --- the state -------------------------------------------------------------------------------

    def start(self, member: Member, number: int, now: int) -> None:
        """Send a member the whole state. The same member gets it again only after the election time-out.

        A member that takes it in parts has to answer each, and the last one is sent again after the retry interval.
        """
        log, settings = self._shared.log, self._shared.settings
        if transfer := self._transfers.get(member):
            if now >= transfer.sent_at + settings.retry_interval:
                self._send(member, transfer, number, now)
            return
        again = self._started.get(member, 0) + settings.election_timeout
        if (member in self._started and now < again) or not (member in log.members or log.removal_known):
            return
        self._started[member] = now
        # A former member only has to see that it is none, and can decode an empty state in any release.
        needs_state = member in log.members or is_foreign(member)
        state = log.snapshot() if needs_state else Snapshot(log.decided, log.members, log.awaited)
        transfer = _Transfer(state, 0, now, now)
        if self.versions.get(member) and len(transfer.state.state) > settings.part_bytes:
            self._transfers[member] = transfer
        self._send(member, transfer, number, now)

    def _send(self, member: Member, transfer: _Transfer, number: int, now: int) -> None:
        acceptor, state = self._shared.acceptor, transfer.state
        transfer.sent_at = now
        told = Start(
            acceptor.instance,
            state.sequence,
            acceptor.cluster,
            member,
            state.members,
            state.state,
            state.awaited,
            number,
        )
        if member in self._transfers:
            part = state.state[transfer.offset : transfer.offset + self._shared.settings.part_bytes]
            told = replace(told, snapshot=part, offset=transfer.offset, size=len(state.state))
        self._shared.send(member.address, told)

    def go_on(self, member: Member, told: Accepted, number: int, now: int) -> None:
        """Send a member the next part of the state, or forget the state if the member has it."""
        transfer = self._transfers.get(member)
        if transfer is None:
            return
        transfer.heard_at = now
        if told.fault is Fault.PARTS and told.sequence == transfer.state.sequence:
            if told.received != transfer.offset:
                transfer.offset = told.received
                self._send(member, transfer, number, now)
        elif told.fault is Fault.ENCODING or (told.known or 0) >= transfer.state.sequence:
            del self._transfers[member]

    def renew(self, member: Member, number: int, now: int, gap: bool) -> None:
        """Send the state to a peer that tells no commit point. It drops what it had accepted at each new instance."""
        if gap or member not in self._started:
            self.start(member, number, now)
