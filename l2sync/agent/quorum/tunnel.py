"""Carries the quorum's messages between segments from gate to gate, without a bridge (decision 113).

The quorum chooses the bridges. If its members needed them to reach each other, none could be chosen after a power loss.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Sequence

import msgspec
import trio

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.decoders import msgpack_decoder
from l2sync.consensus import Envelope, Member, Send, pack_message, unpack_message
from l2sync.schema.gate import Identity, SealedMessage

from .member import Carrier, QuorumMember
from .tunnel_seal import TunnelSeal

_WORKS_S = 2.0
"""For so long after a message of a host, the tunnel counts as working. A master sends five in that time."""
_MOST_WAITING = 256
_MOST_BYTES = 8 << 20
_MOST_HOSTS = 4096
_decode: Callable[[bytes], tuple[int, int, bytes]] = msgpack_decoder(tuple[Identity, Identity, bytes])


class Tunnel:
    """A carrier in front of the segment's. Until a far host has answered by the tunnel, its messages go both ways.

    ``is_near`` tells whether a node is online on this host's own segment, and ``is_banned`` whether it is banned.
    """

    def __init__(
        self,
        member: QuorumMember,
        segment: Carrier,
        seal: TunnelSeal,
        is_near: Callable[[str], bool],
        is_banned: Callable[[str], bool],
    ) -> None:
        self._member = member
        self._segment, self._seal, self._is_near, self._is_banned = segment, seal, is_near, is_banned
        self._heard_at = BoundedDict[str, float](_MOST_HOSTS)
        self._waiting = deque[SealedMessage]()
        self._waiting_bytes = 0
        self._more = trio.Event()

    def send_quorum(self, messages: Sequence[Send]) -> None:
        """Send each message by the tunnel, by the segment, or both ways."""
        by_segment = []
        for message in messages:
            name = message.address
            is_far = not self._is_near(name) and not self._is_banned(name)
            works = is_far and self._works(name)
            if works or (is_far and self._is_member(name)):
                group, sender, content = message.envelope
                packed = msgspec.msgpack.encode((group, sender.incarnation, pack_message(content)))
                self._put(name, self._seal.seal(name, packed))
            if not works:
                by_segment.append(message)
        if by_segment:
            self._segment.send_quorum(by_segment)

    def peer_lost(self, name: str) -> None:
        """A peer is offline. If only a bridge has failed, that is no reason for an election."""
        if not self._works(name):
            self._member.peer_lost(name)

    async def take(self, wait_s: float) -> list[SealedMessage]:
        """The messages for the gate. If there are none, wait for some."""
        with trio.move_on_after(wait_s):
            while not self._waiting:
                await self._more.wait()
        taken = list(self._waiting)
        self._waiting.clear()
        self._waiting_bytes = 0
        return taken

    def bring(self, sealed: bytes) -> None:
        """Take what the gate has brought. What is not a new message of a node of the cluster is counted and dropped."""
        opened = self._seal.open(sealed)
        if opened is None or self._is_banned(opened.sender):
            self._member.counters["quorum_refused"] += 1
        elif opened.answer is not None:
            self._put(opened.sender, opened.answer)
        elif opened.content:
            self._receive(opened.sender, opened.content)

    def _receive(self, sender: str, packed: bytes) -> None:
        try:
            group, incarnation, content = _decode(packed)
            message = unpack_message(content)
        except msgspec.DecodeError:
            self._member.counters["quorum_refused"] += 1
            return
        self._heard_at[sender] = trio.current_time()
        self._member.receive(Envelope(group, Member(sender, incarnation), message), len(content))

    def _works(self, name: str) -> bool:
        return trio.current_time() < self._heard_at.get(name, -math.inf) + _WORKS_S

    def _is_member(self, name: str) -> bool:
        if (status := self._member.status()) is None:
            return name in self._member.contacts
        return name in status.awaited or any(one.address == name for one in status.members)

    def _put(self, host: str, sealed: bytes) -> None:
        """Keep a message for the gate. The quorum sends again what matters, so the oldest are dropped."""
        self._waiting.append(SealedMessage(host, sealed))
        self._waiting_bytes += len(sealed)
        while len(self._waiting) > _MOST_WAITING or self._waiting_bytes > _MOST_BYTES:
            self._waiting_bytes -= len(self._waiting.popleft().sealed)
        self._more.set()
        self._more = trio.Event()
