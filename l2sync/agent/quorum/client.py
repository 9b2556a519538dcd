"""The requests of this host's users to the quorum, and the reasons why they fail."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import trio

from l2sync.consensus import Answer, Fault
from l2sync.replicated import (
    AcquireLock,
    ListLocks,
    ListSettings,
    LockState,
    ReleaseLock,
    RenewLock,
    Settings,
    pack,
    result_of,
)
from l2sync.replicated.commands import Change, Question, Result

from .member import QuorumError, QuorumMember

_START_S = 5.0
_NEWS_S = 1.0
"""A member hears within this time what was decided."""
INCOMPATIBLE = "answers heartbeats, but acknowledges no change; its program has to accept arbitrary bytes as changes"


class IncompatibleMember(QuorumError):
    """A foreign program that was to be added can't decode changes."""


class QuorumClient:
    """Asks the quorum through this host's member, whether the host is on the member list or not."""

    def __init__(self, member: QuorumMember) -> None:
        self.member = member

    async def start(self, cluster: str, away: Sequence[str] | None = ()) -> None:
        """Start a quorum with this host as its only member.

        Raises QuorumError if there is one already, or if the log can't be written. Also if a node is ``away`` that may
        be in one, or if a master was heard lately, unless ``away`` is None.
        """
        quorum = await self.member.on()
        if not quorum.identity[0]:
            await self.member.find_members(quorum)
        if quorum.identity[0]:
            state = "see l2sync quorum status" if self.member.master() else self.member.majority()
            raise QuorumError(f"this host is a member of a quorum already: {state}")
        if self.member.contacts:
            name = self.member.contacts[0]
            raise QuorumError(
                f"{name} is a member of a quorum already: run l2sync quorum add {self.member.name} there; "
                "if its majority is lost for good, run l2sync quorum recover there first"
            )
        if away is not None and (silent := ", ".join(away) or self.member.master()):
            reason = f"{silent} may be a member of a quorum already, but is away or does not answer"
            raise QuorumError(f"{reason}; if there is none, repeat the command with --anyway")
        self.member.bootstrap(cluster)
        await self.ask(ListLocks(), _START_S)  # the answer comes after the quorum is on the disk

    async def add(self, node: str, timeout_s: float) -> None:
        """Add a node as a member. Raises QuorumError."""
        answer = await self.member.submit(lambda quorum: quorum.add, node, timeout_s)
        if answer.fault is Fault.DENIED:
            raise QuorumError(f"{node} is a member of another quorum")
        if answer.fault is Fault.ENCODING:
            raise QuorumError(
                f"{node} runs an earlier version, which can't read the quorum's queues: update its agent first"
            )
        if answer.fault is Fault.GAP:
            raise IncompatibleMember(f"{node} was not added: it {INCOMPATIBLE}")
        status = self.member.status()
        if answer.fault is Fault.MAJORITY and status is not None and len(status.here) >= status.needed:
            raise QuorumError(f"{node} does not answer: its agent has to run, and to be online")
        self._check(answer)

    async def remove(self, node: str, timeout_s: float) -> None:
        """Remove a member. Raises QuorumError."""
        if not await self._is_member(node):
            raise QuorumError(f"{node} is not a member: see l2sync quorum status")
        answer = await self.member.submit(lambda quorum: quorum.remove, node, timeout_s)
        if answer.fault is Fault.DENIED:
            raise QuorumError(
                f"without {node}, the members that are here would be no majority, or none could be master"
            )
        self._check(answer)

    async def _is_member(self, node: str) -> bool:
        """Whether the quorum has this member. A host that is no member itself does not know, and believes it."""
        for patience in (_NEWS_S, 0):
            status = self.member.status()
            if status is None or node in (*(member.address for member in status.members), *status.awaited):
                return True
            await trio.sleep(patience)  # it may have been added just now
        return False

    async def change(self, change: Change, timeout_s: float, late: Callable[[Answer], None] | None = None) -> Result:
        """Make a change, and return its result. ``late``: see `QuorumMember.submit`. Raises QuorumError."""
        return self.result(await self.member.submit(lambda quorum: quorum.change, pack(change), timeout_s, late))

    async def lock(self, request: AcquireLock, timeout_s: float) -> Result:
        """Request a lock. Raises QuorumError.

        If the answer comes too late, or the user has gone meanwhile, the lock is released again. Otherwise nobody could
        have it before its time is over.
        """
        return await self.change(request, timeout_s, self._give_back)

    def _give_back(self, answer: Answer) -> None:
        lock = result_of(answer.result) if answer.result else None
        if isinstance(lock, LockState) and lock.token:
            self.member.post(pack(ReleaseLock(lock.token)))

    async def ask(self, question: Question, timeout_s: float) -> Result:
        """Ask a question. The answer includes all changes that were made before. Raises QuorumError."""
        return self.result(await self.member.submit(lambda quorum: quorum.ask, pack(question), timeout_s))

    async def renew(self, token: int, wait_s: float, timeout_s: float) -> LockState:
        """Renew a lock. If it is still queued, wait up to ``wait_s`` until it is held. Raises QuorumError."""
        lock = await self.ask(RenewLock(token), timeout_s)
        assert isinstance(lock, LockState)
        if not lock.token or lock.held or not wait_s:
            return lock
        with trio.move_on_after(wait_s):
            while not self._seems_held(token):
                await self.member.hear_news()
        lock = await self.ask(RenewLock(token), timeout_s)
        assert isinstance(lock, LockState)
        return lock

    def _seems_held(self, token: int) -> bool:
        """Whether this host's copy of the state says that the lock is held, or gone."""
        lock = result_of(self.member.state.read(pack(RenewLock(token))))
        return self.member.status() is not None and isinstance(lock, LockState) and (lock.held or not lock.token)

    async def settings(self, prefix: str, after: int | None, wait_s: float, timeout_s: float) -> Settings:
        """List settings. ``after``: first wait up to ``wait_s`` for a change after this revision.

        Raises QuorumError.
        """
        if after is not None:
            with trio.move_on_after(wait_s):
                while self.member.settings_changed_at <= after:
                    await self.member.hear_news()
                    if self.member.status() is None:
                        break
        found = await self.ask(ListSettings(prefix), timeout_s)
        assert isinstance(found, Settings)
        return found

    def result(self, answer: Answer) -> Result:
        """The result of a request. Raises QuorumError if it has failed."""
        self._check(answer)
        return result_of(answer.result)

    def _check(self, answer: Answer) -> None:
        """Raise QuorumError if a request has failed."""
        if answer.fault is Fault.NONE:
            return
        if answer.fault is Fault.MAJORITY:
            raise QuorumError(self.member.majority(), no_majority=True, unsure=answer.unsure)
        raise QuorumError(f"the quorum has refused the request ({answer.fault})", unsure=answer.unsure)
