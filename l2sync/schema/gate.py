"""What a gate asks of its agent over the control socket. The gate carries the quorum's messages to other hosts."""

from __future__ import annotations

from typing import Annotated, TypeAlias

import msgspec

Seconds = Annotated[float, msgspec.Meta(ge=0, le=60)]


Identity = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class CarriedMessage(msgspec.Struct, frozen=True):
    """A message of a quorum, with its sender's address and incarnation, and the random number of its quorum.

    ``content`` is packed by `l2sync.consensus.pack_message`.
    """

    group: Identity
    address: str
    incarnation: Identity
    content: bytes


class MessageToSend(msgspec.Struct, frozen=True):
    """A request to the member at ``url``. ``number`` identifies it."""

    number: int
    url: str
    cluster: str
    message: CarriedMessage


class GateTakeQuery(msgspec.Struct, frozen=True, tag="gate_take", tag_field="request"):
    """Answered with a list of :class:`MessageToSend` as soon as there are any, or empty after ``wait_s``.

    A gate counts as running while it asks this. ``problems``: why members could not be reached, by URL.
    """

    wait_s: Seconds = 5
    problems: dict[str, str] = {}


class GateAnswerQuery(msgspec.Struct, frozen=True, tag="gate_answer", tag_field="request"):
    """Passes on the answer to the request with this number. Its sender is the member that was asked."""

    number: int
    message: CarriedMessage


class GateRequestQuery(msgspec.Struct, frozen=True, tag="gate_request", tag_field="request"):
    """Passes on a request of another member. Answered with a list of one :class:`CarriedMessage`, or of none.

    Code ``unknown_cluster``: this host is not in that cluster. Code ``unknown_member``: the sender is no member that is
    reached over HTTP.
    """

    cluster: str
    message: CarriedMessage


class SealedMessage(msgspec.Struct, frozen=True):
    """A message of the quorum for a host of another segment. Only agents can open it."""

    host: str
    sealed: bytes


class TunnelTakeQuery(msgspec.Struct, frozen=True, tag="tunnel_take", tag_field="request"):
    """Answered with a list of :class:`SealedMessage` as soon as there are any, or empty after ``wait_s``."""

    wait_s: Seconds = 30


class TunnelBringQuery(msgspec.Struct, frozen=True, tag="tunnel_bring", tag_field="request"):
    """Passes on what the agent of another host has sealed."""

    sealed: bytes


GateQuery: TypeAlias = GateTakeQuery | GateAnswerQuery | GateRequestQuery | TunnelTakeQuery | TunnelBringQuery
