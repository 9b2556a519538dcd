"""The requests of this host's users to the message queues."""

from __future__ import annotations

import trio
from msgspec.structs import replace

from l2sync.consensus import Answer, Fault
from l2sync.replicated import Refused, Result, pack, result_of
from l2sync.replicated.message_queues import MessageQueues
from l2sync.replicated.queue_commands import (
    Affected,
    ClearQueue,
    Delivery,
    Done,
    FreeMessage,
    IsMessageThere,
    ListQueues,
    QueueChange,
    QueueKey,
    QueueStates,
    ReceiveMessage,
    RedriveQueue,
    RenewMessage,
    RetryMessage,
    ReturnMessage,
)
from l2sync.replicated.state_machine import NOT_UPGRADED

from .client import QuorumClient
from .member import QuorumError
from .waiting_receivers import Wanted

_ASSURE_S = 30.0
"""A receiver that waits asks the quorum at this interval, so that a lost majority is noticed."""
_TRIES = 5
_AGAIN_S = 0.1
_MOST_LIVELY = 1024
_POLL_S = 3.0
"""A host that is no member has no copy of the state, so it asks whether there is a message. The master tells it when to
ask again, but that may get lost, or there may be another master."""


class QueueClient:
    """Asks the quorum through this host's member. All methods raise QuorumError, also if the quorum refuses."""

    def __init__(self, client: QuorumClient) -> None:
        self._client = client
        self._member = client.member
        self._lively: set[Wanted] = set()
        """The queues that had a message when they were last asked, if this host is no member."""

    @property
    def own_queues(self) -> MessageQueues | None:
        """This host's copy of all queues; None: it is no member."""
        status = self._member.status()
        return None if status is None or status.role == "none" else self._member.state.queues

    async def change(self, change: QueueChange, timeout_s: float) -> None:
        """Make a change of version 1, except `ReceiveMessage`."""
        _check(await self._change(change, timeout_s))

    async def retry(self, change: RetryMessage, timeout_s: float) -> None:
        """Give back a failed message: with its delay, or at once while a member does not know delays."""
        result = await self._change(change, timeout_s)
        if isinstance(result, Refused):
            result = await self._change(ReturnMessage(change.token), timeout_s)
        _check(result)

    async def change_all(self, change: ClearQueue | RedriveQueue, timeout_s: float) -> Affected:
        """Clear or redrive a queue. If there is nothing to do, nothing is written, and the state keeps its version."""
        dead = isinstance(change, RedriveQueue) or change.dead
        if not any(one.dead if dead else one.waiting for one in (await self.queues(change.queue, timeout_s)).queues):
            return Affected()
        result = await self._change(change, timeout_s)
        if not isinstance(result, Affected):  # an earlier release only says that it does not know the change
            raise QuorumError(NOT_UPGRADED.reason)
        return result

    async def _change(self, change: QueueChange, timeout_s: float) -> Result:
        for _ in range(_TRIES):
            result = await self._client.change(change, timeout_s)
            if not (isinstance(result, Refused) and result.again):
                break
            await trio.sleep(_AGAIN_S)  # the master raises the state's version meanwhile
        return result

    async def renew(self, token: int, timeout_s: float) -> None:
        """Let the holder keep a message for its whole time again."""
        answer = await self._member.submit(lambda quorum: quorum.ask, pack(RenewMessage(token)), timeout_s)
        if answer.fault is Fault.DENIED:
            raise QuorumError("this message is not held any more")
        _check(self._client.result(answer))

    async def queues(self, queue: QueueKey | None, timeout_s: float, stale: bool = False) -> QueueStates:
        """All queues that have messages or a name, or one. ``stale``: from this member's copy."""
        question = ListQueues(queue)
        found = await (self._member.read_stale(question) if stale else self._client.ask(question, timeout_s))
        if isinstance(found, Refused):
            raise QuorumError(found.reason)
        assert isinstance(found, QueueStates)
        return found

    async def receive(self, asked: ReceiveMessage, wait_s: float, timeout_s: float) -> Delivery:
        """Get a message. If there is none, wait up to ``wait_s`` for one. If the user goes, it is given back."""
        wanted, until = (asked.queue, asked.dead), trio.current_time() + wait_s
        if asked.free and not self._may_ask(wanted):
            # There may be no message for long.
            await self.change(FreeMessage(asked.free), timeout_s)
            asked = replace(asked, free=0)
        while True:
            left, called = until - trio.current_time(), self._member.receivers.call
            if is_afar := self._is_afar:
                got = await self._receive_from_afar(asked, wanted, timeout_s)
            else:
                got = await self._receive_in_turn(asked, wanted, min(left, _ASSURE_S), timeout_s)
            if got.token or left <= 0:
                return got
            asked = replace(asked, free=0)
            if is_afar:
                with trio.move_on_after(min(_POLL_S, left)):
                    await called.wait()

    @property
    def _is_afar(self) -> bool:
        """Whether this host's copy of the state tells of no messages: it has none, or hears no master.

        A member that was removed keeps its copy until it knows that the others know.
        """
        status = self._member.status()
        return status is None or status.role == "none" or status.master is None

    def _may_ask(self, wanted: Wanted) -> bool:
        """Whether `receive` would ask the quorum for a message at once."""
        if self._is_afar:
            return wanted in self._lively
        return self._member.receivers.has_turn(wanted)

    async def _receive_in_turn(
        self, asked: ReceiveMessage, wanted: Wanted, patience: float, timeout_s: float
    ) -> Delivery:
        receivers = self._member.receivers
        if not await receivers.turn(wanted, patience):
            # Our copy may be behind.
            return await self._take(asked, timeout_s) if await self._is_there(wanted, timeout_s) else Delivery()
        change = 0
        try:
            got = await self._take(asked, timeout_s)
            change = got.change
        finally:
            receivers.end(wanted, change)
        return got

    async def _receive_from_afar(self, asked: ReceiveMessage, wanted: Wanted, timeout_s: float) -> Delivery:
        if wanted not in self._lively and not await self._is_there(wanted, timeout_s):
            return Delivery()
        self._lively.discard(wanted)
        got = await self._take(asked, timeout_s)
        if got.token and len(self._lively) < _MOST_LIVELY:
            self._lively.add(wanted)
        return got

    async def _is_there(self, wanted: Wanted, timeout_s: float) -> bool:
        found = await self._client.ask(IsMessageThere(*wanted), timeout_s)
        return isinstance(found, Done) and found.ok

    async def _take(self, asked: ReceiveMessage, timeout_s: float) -> Delivery:
        while True:
            result = _check(await self._client.change(asked, timeout_s, self._give_back))
            if isinstance(result, Delivery):
                return result
            asked = replace(asked, free=0)  # this was done, but the message's time was over before the answer came

    def _give_back(self, answer: Answer) -> None:
        """Give back a message whose receiver has gone. Otherwise nobody could have it before its time is over."""
        got = result_of(answer.result) if answer.result else None
        if isinstance(got, Delivery) and got.token:
            self.give_back(got.token)

    def give_back(self, token: int) -> None:
        """Give back a message that has never reached its receiver."""
        self._member.post(pack(ReturnMessage(token, failed=False)))


def _check(result: Result) -> Result:
    """Raise QuorumError if the quorum has refused a change."""
    if isinstance(result, Refused) or (isinstance(result, Done) and not result.ok):
        raise QuorumError(result.reason)
    return result
