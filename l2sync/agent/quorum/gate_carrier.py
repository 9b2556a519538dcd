"""Carries the quorum's messages to and from members at URLs. A gate fetches and brings them over the control socket."""

from __future__ import annotations

import secrets
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

import trio

from l2sync.base.bounded_dict import BoundedDict
from l2sync.consensus import Envelope, Member, Message, Send, pack_message
from l2sync.consensus.foreign import answers, is_foreign, is_url, refuse
from l2sync.consensus.messages import Accepted, Promise, Submitted

from .member import Carrier, QuorumMember

_MOST_WAITING = 256
_MOST_BYTES = 32 << 20
"""A member that runs another program gets the whole state in one message."""
_MOST_TAKEN = 8 << 20
"""The bytes after which no further message is handed to the gate at once."""
_MOST_UNANSWERED = 1024
_MOST_PROBLEMS = 64
_LONGEST_ADDRESS = 255
_LONGEST_REASON = 500
_MOST_REQUESTS = 64
_ABSENT_S = 10.0
"""A gate that has not asked for so long does not run."""
_NO_GATE = "no gate runs here, so nothing can be sent there; start it: l2sync service enable gate"
_ANSWER_S = 4.0
"""How long another member's request waits for our member's answer."""


class Outgoing(NamedTuple):
    """A request to a member at a URL, and its size."""

    number: int
    address: str
    envelope: Envelope
    content: bytes


@dataclass(slots=True, eq=False)
class _Incoming:
    """A request of a member at a URL, which waits for our member's answer."""

    address: str
    message: Message
    answer: Envelope | None
    answered: trio.Event


class NotBelieved(Exception):
    """The gate has brought something that it can't have from a member at a URL."""


class GateCarrier:
    """The form of an address chooses the carrier: URLs go by the gate, and all others by the segment.

    The gate may have been taken over. So it is believed only as the voice of members at URLs: answers only to requests
    that went there, and requests only from addresses on the member list. Without a gate, messages are lost, as they may
    be on the segment.
    """

    def __init__(self, member: QuorumMember, segment: Carrier) -> None:
        self._member, self._segment = member, segment
        self._waiting: deque[Outgoing] = deque()
        self._waiting_bytes = 0
        self._more = trio.Event()
        self._unanswered: BoundedDict[int, Outgoing] = BoundedDict(_MOST_UNANSWERED)
        self._incoming: list[_Incoming] = []
        # Random, so that a late answer to an earlier session of the agent isn't taken for one to a request of this.
        self._number = secrets.randbits(48)
        self._gates = 0
        """How many gates wait for messages now."""
        self._seen_at = trio.current_time()  # a gate that waits for this agent to start may yet ask
        self._problems: BoundedDict[str, str] = BoundedDict(_MOST_PROBLEMS)

    @property
    def has_gate(self) -> bool:
        """Whether a gate runs, as far as the agent knows."""
        return self.absent_s() < _ABSENT_S

    def absent_s(self) -> float:
        """For how long no gate has polled, in this session."""
        return 0.0 if self._gates else trio.current_time() - self._seen_at

    def problem(self, address: str) -> str | None:
        """Why this member at a URL could not be reached, as far as that is known."""
        return self._problems.get(address) if self.has_gate else _NO_GATE

    # --- out -------------------------------------------------------------------------------------

    def send_quorum(self, messages: Sequence[Send]) -> None:
        """Send each message by the carrier that fits its address."""
        if near := [message for message in messages if not is_url(message.address)]:
            self._segment.send_quorum(near)
        for message in messages:
            if is_url(message.address):
                self._send(message)

    def _send(self, message: Send) -> None:
        content = message.envelope.message
        if isinstance(content, Promise | Accepted | Submitted):
            self._answer(message.address, message.envelope)
        elif self.has_gate:
            self._number += 1
            packed = pack_message(content)
            self._waiting.append(Outgoing(self._number, message.address, message.envelope, packed))
            self._waiting_bytes += len(packed)
            while len(self._waiting) > _MOST_WAITING or self._waiting_bytes > _MOST_BYTES:
                self._waiting_bytes -= len(self._waiting.popleft().content)
            self._more.set()

    async def take(self, wait_s: float, problems: dict[str, str]) -> list[Outgoing]:
        """The requests to send now. If there are none, wait for some."""
        for address, reason in problems.items():
            if len(address) <= _LONGEST_ADDRESS:
                self._problems[address] = reason[:_LONGEST_REASON]
        self._gates += 1
        try:
            with trio.move_on_after(wait_s):
                while not self._waiting:
                    if self._more.is_set():
                        self._more = trio.Event()
                    await self._more.wait()
        finally:
            self._gates -= 1
            self._seen_at = trio.current_time()
        taken: list[Outgoing] = []
        size = 0
        while self._waiting and size < _MOST_TAKEN:
            one = self._waiting.popleft()
            self._unanswered[one.number] = one
            size += len(one.content)
            taken.append(one)
        self._waiting_bytes -= size
        return taken

    def take_answer(self, number: int, group: int, incarnation: int, told: Message, size: int) -> None:
        """Pass an answer to our member. Its sender is who was asked, whatever the gate says. Raises NotBelieved."""
        if (asked := self._unanswered.pop(number, None)) is None:
            return  # it is too late
        if not answers(asked.envelope.message, told):
            raise NotBelieved("this is no answer to that request")
        self._problems.pop(asked.address, None)
        sender = Member(asked.address, incarnation)
        if isinstance(told, Promise) and self._is_foreign(sender):
            # It does not know what is decided. So nobody may tell us in its name, and change our state by it.
            told = Promise(told.instance, told.accepted, told.probe, fault=told.fault)
        self._member.receive(Envelope(group, sender, told), size)

    def _is_foreign(self, sender: Member) -> bool:
        """Whether a member is foreign, by what the gate says or by the member list."""
        status = self._member.status()
        return is_foreign(sender) or (status is not None and Member(sender.address) in status.members)

    # --- in --------------------------------------------------------------------------------------

    async def ask(self, envelope: Envelope, size: int) -> Envelope | None:
        """Have our member answer another member's request; None: it doesn't in time. Raises NotBelieved."""
        status = self._member.status()
        address, asked = envelope.sender.address, envelope.message
        if isinstance(asked, Promise | Accepted | Submitted):
            raise NotBelieved("this is no request")
        if is_foreign(envelope.sender):
            instance, is_master = (status.instance, status.role == "master") if status else (0, False)
            return Envelope(0, Member(self._member.name), refuse(asked, instance, is_master))
        if not is_url(address) or status is None or envelope.sender not in status.members:
            raise NotBelieved(f"{address or 'the sender'} is no member of this quorum that is reached over HTTP")
        if len(self._incoming) >= _MOST_REQUESTS:
            return None
        waiter = _Incoming(address, asked, None, trio.Event())
        self._incoming.append(waiter)
        try:
            self._member.receive(envelope, size)
            with trio.move_on_after(_ANSWER_S):
                await waiter.answered.wait()
        finally:
            self._incoming.remove(waiter)
        return waiter.answer

    def _answer(self, address: str, envelope: Envelope) -> None:
        """Give an answer to the requests that wait for it. If there are none, it is lost."""
        for one in self._incoming:
            if one.address == address and answers(one.message, envelope.message):
                one.answer = envelope
                one.answered.set()
