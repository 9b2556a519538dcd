"""The agent's status, asked once for many clients."""

from __future__ import annotations

from typing import NamedTuple

import msgspec

from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.gate.single_flight import SingleFlight
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status

from .errors import Refused, refusal

_PAUSE_S = 0.025
"""The agent is not asked again within this time, however many clients there are."""
PATIENCE_S = 10.0
"""An agent that takes longer hangs. Then nobody may go on believing its last status."""


class Seen(NamedTuple):
    """A status, and the JSON that it came as. The JSON may have fields of a newer agent."""

    status: Status
    text: bytes


class StatusSource:
    """Asks for the status. Nobody gets one that is older than his request."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._shared = SingleFlight(self._ask, _PAUSE_S)

    async def take(self, oldest_s: float = 0) -> Seen:
        """The status now, or one that is at most ``oldest_s`` old. Raises Refused."""
        answer = await self._shared.get(oldest_s)
        if isinstance(answer, Refused):
            raise Refused(answer.status, answer.code, answer.text)
        return answer

    async def _ask(self) -> Seen | Refused:
        try:
            reply = await self._agent.request(StatusQuery(), PATIENCE_S)
            return Seen(self._agent.decode(reply, Status), bytes(reply.data))
        except AgentError as error:
            return refusal(error)


def same(one: Status, other: Status) -> bool:
    """Whether two statuses tell the same, but for events, and for counters, durations and free space."""
    return _settled(one) == _settled(other)


def _settled(status: Status) -> Status:
    change = msgspec.structs.replace
    peers = tuple(change(peer, last_seen_s=None, rtt_ms=None) for peer in status.peers)
    trees = tuple(
        change(tree, disk_free=0, open_s=0, failing=tuple(change(one, retry_s=None) for one in tree.failing))
        for tree in status.trees
    )
    return change(status, peers=peers, trees=trees, counters={}, happened={}, latest=())
