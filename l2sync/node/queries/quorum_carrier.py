"""Carries the messages of a quorum: those of this host's member to its peers, and theirs to it."""

from __future__ import annotations

import msgspec

from l2sync.cluster import Event, PeerOffline
from l2sync.consensus import Envelope, Member, Send, pack_message, unpack_message
from l2sync.frames import Consensus, Kind, LocalError, LongConsensus, Message, RemoteError
from l2sync.node.api import QuorumMessage, QuorumPeerLost
from l2sync.node.base.component import Component, Sender
from l2sync.node.base.context import Context


class QuorumCarrier(Component):
    """Members of a quorum have their node names as addresses. The segment has authenticated each sender.

    Messages may get lost: the member sends again what matters. So a message that fits into a frame is sent once, and
    not acked. Nothing is queued here for a peer that is offline or slow, so a stopped peer takes no memory.

    A longer message has to be acked. An agent of an earlier version would not do that, and be taken for dead. So it is
    only sent to peers whose member was heard. Each conversation begins with short messages.
    """

    messages = (Consensus, LongConsensus)
    concerns_others = False

    def __init__(self, context: Context) -> None:
        self.ctx = context
        self._talked_to: set[str] = set()
        self._heard: set[int] = set()
        """The sessions of online peers that have sent a message of a quorum."""

    def send(self, message: Send, now: int) -> bool:
        """Send a message to the peer with this name, unless it is offline, or earlier messages to it still wait.

        A message that can't be packed is dropped, so that it stops neither the others nor the sync. Returns whether an
        ack is awaited, so that there may be another deadline.
        """
        try:
            return self._send(message, now)
        except (LocalError, msgspec.MsgspecError, ValueError, OverflowError) as error:
            self.ctx.counters["quorum_unsendable"] += 1
            if self.ctx.counters["quorum_unsendable"] == 1:
                kind = type(message.envelope.message).__name__
                self.ctx.notify("quorum_not_sent", "error", peer=message.address, kind=kind, reason=str(error))
            return False

    def _send(self, message: Send, now: int) -> bool:
        group, sender, content = message.envelope
        if (peer := next((one for one in self.ctx.online() if one.name == message.address), None)) is None:
            return False
        if self.ctx.cluster.congested(peer.id):
            self.ctx.counters["quorum_dropped"] += 1
            return False
        self._talked_to.add(peer.name)
        body = Consensus(group, sender.incarnation, pack_message(content)).pack()
        if len(body) <= self.ctx.cluster.room:
            self.ctx.cluster.send_now(Kind.CONSENSUS, body, peer.id)
            return False
        if peer.session not in self._heard:
            self.ctx.counters["quorum_dropped"] += 1
            return False
        self.ctx.cluster.send(Kind.LONG_CONSENSUS, body, now, peer.id)
        return True

    def receive(self, sender: Sender, message: Message, now: int) -> None:
        """Pass on a peer's message. Raises RemoteError if it can't be decoded."""
        if not isinstance(message, Consensus | LongConsensus):
            return
        try:
            content = unpack_message(message.content)
        except msgspec.DecodeError as error:
            raise RemoteError("malformed", f"Consensus: {error}") from error
        self._heard.add(sender.session)
        member = Member(self.ctx.name_of(sender.id), message.incarnation)
        self.ctx.emit(QuorumMessage(Envelope(message.group, member, content), len(message.content)))

    def cluster_reported(self, event: Event, now: int) -> None:
        """Report a peer that has gone offline, but only once this host's member has talked to it."""
        if not isinstance(event, PeerOffline):
            return
        self._heard.discard(event.session)
        if event.name in self._talked_to:
            self._talked_to.discard(event.name)
            self.ctx.emit(QuorumPeerLost(event.name))
