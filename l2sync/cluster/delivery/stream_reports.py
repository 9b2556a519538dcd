"""Stream reports: a receiver tells a sender which fragment it expects, so that a rollback of either is noticed.

Acks name serials, not places in a stream. So after a rollback of its memory, a receiver would ack later fragments
while it waits for those that it has forgotten, and a sender's new messages would pass for retransmissions.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from l2sync.cluster.base.peer import Peer
from l2sync.cluster.base.state import ClusterState
from l2sync.cluster.base.streams import is_later_epoch, same_epoch
from l2sync.frames import TreeState, tree_tag

_TAG = tree_tag("\0stream")
"""The tag of this extension of a ping. No tree has it, because no name has a NUL."""
_SESSION_AND_NONCE = struct.Struct(">Q8s")


class StreamReport(NamedTuple):
    """The sequence number that a receiver expects next in one of a sender's two streams."""

    unicast: bool
    expected: int
    nonce: bytes
    """The receiver's current nonce, for the sender's die."""

    def is_ahead(self, peer: Peer, broadcast_next: int) -> bool:
        """Whether this peer has got fragments that the sender has not sent: then the sender was rolled back."""
        if not self.unicast:
            return self.expected > broadcast_next
        if same_epoch(self.expected, peer.unicast_next):
            return self.expected > peer.unicast_next
        return is_later_epoch(self.expected, peer.unicast_next)

    def was_owed(self, peer: Peer, broadcast_next: int) -> bool:
        """Whether the expected fragment was sent since this peer came online, so that the peer had to ack it."""
        if self.unicast:
            return same_epoch(self.expected, peer.unicast_next) and self.expected < peer.unicast_next
        return peer.owed_base <= self.expected < broadcast_next


def report_in(states: tuple[TreeState, ...], session: int) -> StreamReport | None:
    """The report for this session in a ping's tree states, if they have one. It is the last of them."""
    if not states or (state := states[-1]).tree != _TAG:
        return None
    sender, nonce = _SESSION_AND_NONCE.unpack(state.digest)
    return StreamReport(bool(state.state), state.replica, nonce) if sender == session else None


class StreamReporter:
    """The streams in which fragments are missing or came out of order. Each ping reports one of them, in turn."""

    def __init__(self, cluster_state: ClusterState) -> None:
        self._cluster_state = cluster_state
        self._due: dict[tuple[int, bool], Peer] = {}
        """By session, and whether it is the unicast stream. Only online peers are in it."""

    def add(self, peer: Peer, unicast: bool) -> None:
        """Have a stream of an online peer reported."""
        self._due[peer.session, unicast] = peer

    def forget(self, peer: Peer) -> None:
        """A peer has gone offline."""
        for unicast in (False, True):
            self._due.pop((peer.session, unicast), None)

    def take(self, now: int) -> tuple[TreeState, ...]:
        """The extension for the next ping, if one is due. A stream is reported again while fragments wait in it."""
        if not self._due:
            return ()
        session, unicast = key = next(iter(self._due))
        peer = self._due.pop(key)
        stream = peer.unicast_in if unicast else peer.broadcast_in
        assert stream is not None
        if stream.held:
            self.add(peer, unicast)
        names = _SESSION_AND_NONCE.pack(session, self._cluster_state.nonces.tell(now))
        return (TreeState(_TAG, names, 0, unicast, stream.expected),)
