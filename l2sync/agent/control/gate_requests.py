"""Answers the gate's requests: it fetches messages of the quorum for members at URLs or far away, and brings theirs."""

from __future__ import annotations

import msgspec

from l2sync.agent.quorum.gate_carrier import GateCarrier, NotBelieved, Outgoing
from l2sync.agent.quorum.tunnel import Tunnel
from l2sync.consensus import Envelope, Member, Message, pack_message, unpack_message
from l2sync.consensus.messages import Start
from l2sync.schema.gate import (
    CarriedMessage,
    GateAnswerQuery,
    GateQuery,
    GateRequestQuery,
    GateTakeQuery,
    MessageToSend,
    TunnelBringQuery,
    TunnelTakeQuery,
)

from .path_names import Refusal


class GateRequests:
    """``cluster``: the name of this host's cluster. ``tunnel``: None if the cluster has one segment."""

    def __init__(self, carrier: GateCarrier, cluster: str, tunnel: Tunnel | None = None) -> None:
        self.carrier = carrier
        self._cluster = cluster
        self._tunnel = tunnel

    async def answer(self, query: GateQuery) -> object:
        """Carry out a request. Raises Refusal."""
        try:
            match query:
                case GateTakeQuery(wait_s, problems):
                    return [self._to_send(one) for one in await self.carrier.take(wait_s, problems)]
                case GateAnswerQuery(number, message):
                    told = _unpacked(message)
                    self.carrier.take_answer(number, message.group, message.incarnation, told, len(message.content))
                    return None
                case GateRequestQuery(cluster, message):
                    return await self._ask(cluster, message)
                case TunnelTakeQuery(wait_s) if self._tunnel is not None:
                    return await self._tunnel.take(wait_s)
                case TunnelBringQuery(sealed) if self._tunnel is not None:
                    self._tunnel.bring(sealed)
                    return None
                case _:
                    raise Refusal("failed", "this agent joins no segments")
        except NotBelieved as error:
            raise Refusal("unknown_member", str(error)) from None

    def _to_send(self, one: Outgoing) -> MessageToSend:
        group, sender, message = one.envelope
        cluster = message.cluster if isinstance(message, Start) else self._cluster
        return MessageToSend(one.number, one.address, cluster, CarriedMessage(group, *sender, one.content))

    async def _ask(self, cluster: str, message: CarriedMessage) -> list[CarriedMessage]:
        if cluster != self._cluster:
            raise Refusal("unknown_cluster", f"this host is in the cluster {self._cluster}, not {cluster}")
        envelope = Envelope(message.group, Member(message.address, message.incarnation), _unpacked(message))
        answered = await self.carrier.ask(envelope, len(message.content))
        if answered is None:
            return []
        group, member, told = answered
        return [CarriedMessage(group, *member, pack_message(told))]


def _unpacked(message: CarriedMessage) -> Message:
    try:
        return unpack_message(message.content)
    except msgspec.DecodeError as error:
        raise Refusal("bad_request", f"the message can't be decoded: {error}") from None
