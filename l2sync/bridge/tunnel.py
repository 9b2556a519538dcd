"""Tunnels the quorum's sealed messages between this host's agent and the gates of other hosts (decision 113)."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from functools import partial

import msgspec
import trio

from l2sync.base.decoders import msgpack_decoder
from l2sync.client.errors import AgentError
from l2sync.client.retry import retry
from l2sync.client.trio_client import TrioClient
from l2sync.schema.gate import SealedMessage, TunnelBringQuery, TunnelTakeQuery

from .coordinator.base import Unreachable
from .links import Links, Refused

TUNNEL = "quorum"
"""The kind of these requests between gates."""
_RETRY_DELAY_S = 0.5
_TIMEOUT_S = 3.0
_MIN_RATE = 50_000
"""The lowest rate that the timeout of a large message allows for (bytes per second)."""
_LARGE_BYTES = 64 << 10
_MAX_IN_FLIGHT = 16
"""The most small messages in flight to one host, besides one large one. The quorum retransmits what matters."""
_decode = msgpack_decoder(SealedMessage)


class QuorumTunnel:
    """This gate's end of the tunnel. Best effort: sends directly if there is a link, or else through an overlord."""

    def __init__(self, name: str, agent: TrioClient, links: Links) -> None:
        """``name``: that of this host."""
        self._name, self._agent, self._links = name, agent, links
        self._in_flight = Counter[tuple[str, bool]]()
        """Counts by host, and by whether the messages are large."""

    async def run(self) -> None:
        """Send the agent's messages until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                messages = await retry(partial(self._agent.ask, TunnelTakeQuery(), list[SealedMessage]), _RETRY_DELAY_S)
                for message in messages:
                    is_large = len(message.sealed) > _LARGE_BYTES
                    if self._in_flight[message.host, is_large] < (1 if is_large else _MAX_IN_FLIGHT):
                        self._in_flight[message.host, is_large] += 1
                        nursery.start_soon(self._send, message, is_large)

    async def _send(self, message: SealedMessage, is_large: bool) -> None:
        for host in [message.host] if self._links.reaches(message.host) else self._links.overlords():
            with suppress(Unreachable):
                await self._forward(host, msgspec.msgpack.encode(message))
                break
        self._in_flight -= Counter([(message.host, is_large)])

    async def _forward(self, host: str, body: bytes) -> None:
        await self._links.request(host, TUNNEL, body, _TIMEOUT_S + len(body) / _MIN_RATE)

    async def handle_request(self, sender: str, body: bytes) -> bytes:
        """Deliver a message to the agent, or forward it straight to its host. Forwarding only there prevents loops."""
        try:
            message = _decode(body)
            if message.host == self._name:
                await self._agent.request(TunnelBringQuery(message.sealed), _TIMEOUT_S)
            elif self._links.reaches(message.host):
                await self._forward(message.host, body)
            else:
                raise Refused("there is no link to that host")
        except (msgspec.DecodeError, AgentError) as error:
            raise Refused(str(error)) from None
        return b""
