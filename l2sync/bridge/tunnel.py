"""Passes the quorum's sealed messages between this host's agent and the gates of other hosts (decision 113)."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress

import msgspec
import trio

from l2sync.base.decoders import msgpack_decoder
from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.schema.gate import SealedMessage, TunnelBringQuery, TunnelTakeQuery

from .coordinator.base import NotReached
from .links import Links, Refused

_KIND = "quorum"
_AGAIN_S = 0.5
_TIMEOUT_S = 3.0
_SLOWEST = 50_000
"""The least speed at which a long message has to travel (bytes per second)."""
_LONG = 64 << 10
_MOST_SHORT = 16
"""So many messages may be on their way to one host, and one long one. The quorum sends again what matters."""
_decode = msgpack_decoder(SealedMessage)


class TunnelEnd:
    """A message goes straight to its host if there is a link with it, and by an overlord otherwise. It may get lost."""

    def __init__(self, name: str, agent: TrioClient, links: Links) -> None:
        """``name``: that of this host."""
        self._name, self._agent, self._links = name, agent, links
        self._on_way = Counter[tuple[str, bool]]()
        """By host, and by whether they are long."""
        links.answerers[_KIND] = self._arrived

    async def run(self) -> None:
        """Send the agent's messages until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                try:
                    messages = await self._agent.ask(TunnelTakeQuery(), list[SealedMessage])
                except AgentError:  # the courier tells that the agent is away
                    await trio.sleep(_AGAIN_S)
                    continue
                for message in messages:
                    is_long = len(message.sealed) > _LONG
                    if self._on_way[message.host, is_long] < (1 if is_long else _MOST_SHORT):
                        self._on_way[message.host, is_long] += 1
                        nursery.start_soon(self._send, message, is_long)

    async def _send(self, message: SealedMessage, is_long: bool) -> None:
        for host in [message.host] if self._links.reaches(message.host) else self._links.overlords():
            with suppress(NotReached):
                await self._pass_to(host, msgspec.msgpack.encode(message))
                break
        self._on_way -= Counter([(message.host, is_long)])

    async def _pass_to(self, host: str, body: bytes) -> None:
        await self._links.request(host, _KIND, body, _TIMEOUT_S + len(body) / _SLOWEST)

    async def _arrived(self, sender: str, body: bytes) -> bytes:
        """Give a message to the agent, or to the host that it is for, and to no other. So none goes in circles."""
        try:
            message = _decode(body)
            if message.host == self._name:
                await self._agent.request(TunnelBringQuery(message.sealed), _TIMEOUT_S)
            elif self._links.reaches(message.host):
                await self._pass_to(message.host, body)
            else:
                raise Refused("there is no link to that host")
        except (msgspec.DecodeError, AgentError) as error:
            raise Refused(str(error)) from None
        return b""
