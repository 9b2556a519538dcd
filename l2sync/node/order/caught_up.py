"""Whose pointers this node may commit in one tree: it must have all that their sender had before (decision 121)."""

from __future__ import annotations

from dataclasses import dataclass, field

from l2sync.base.time_units import SECOND
from l2sync.cluster import Peer

RELAY_PERIOD = 20 * SECOND
"""For so long (ns) after a comparison, its responder counts all batches as maybe missed. Its peer relies on half."""


@dataclass(slots=True)
class CaughtUp:
    """The peers of which this node has missed nothing, and those with which it has to catch up. Keys are sessions."""

    deferred: dict[int, int] = field(default_factory=dict)
    """The peers with which this node has to catch up, each with the last batch of which pointers were deferred."""
    misses: int = 0
    """How often a batch was missed."""
    missed_at: int = -(1 << 62)
    """When the last one was, or was still under way (ns)."""
    _since: dict[int, tuple[int, int, int]] = field(default_factory=dict)
    """The peers that are caught up with: the last batch that came too early, `stream_gaps`, and ``relays_until``."""

    def with_peer(self, peer: Peer, batch: int | None = None) -> bool:
        """Whether the pointers in this batch of a peer may be committed. None: in those that it begins from now on."""
        since = self._since.get(peer.session)
        return since is not None and since[1] == stream_gaps(peer) and (batch is None or batch > since[0])

    def reached(self, peer: Peer, last_batch: int = 0, relays_until: int = 0) -> None:
        """This node has everything of a peer, or will get it before the pointers in batches after ``last_batch``."""
        self.forget(peer.session)
        self._since[peer.session] = last_batch, stream_gaps(peer), relays_until

    def defer(self, peer: Peer, batch: int, now: int) -> None:
        """Pointers of this batch were not taken. Until a catch-up, only peers that relay them may send later ones."""
        # Expired comparisons are repeated at once. Else two peers with backlogs would defer each other's replays.
        self.deferred |= {session: 0 for session, since in self._since.items() if 0 < since[2] <= now}
        self._since = {
            session: since for session, since in self._since.items() if session != peer.session and now < since[2]
        }
        self.deferred[peer.session], self.missed_at = max(batch, self.deferred.get(peer.session, 0)), now

    def missed(self, now: int) -> None:
        """A batch will not be committed here. Any peer may have committed it."""
        self._since.clear()
        self.misses, self.missed_at = self.misses + 1, now

    def met_peer(self, now: int) -> None:
        """A peer has come online. Others may have met it earlier, and got batches of it that this node has not."""
        if self._since:
            self.missed(now)

    def forget(self, session: int) -> None:
        """A peer is offline, or can't help this node to catch up."""
        self._since.pop(session, None)
        self.deferred.pop(session, None)


def stream_gaps(peer: Peer) -> int:
    """How often messages of this peer to all were skipped."""
    return 0 if peer.broadcast_in is None else peer.broadcast_in.gaps
