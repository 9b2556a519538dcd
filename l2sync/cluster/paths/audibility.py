"""Whether this node's frames arrive anywhere. An interface may receive, keep its carrier, and send nothing."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.time_units import SECOND
from l2sync.cluster.base.component import Component
from l2sync.cluster.base.peer import Peer, PeerState
from l2sync.cluster.base.state import ClusterState, OutFrame
from l2sync.frames import Asking, Header, Kind, Message, Ping, Probe, ProbePath, Tally

from .relay_routes import MAX_IDS

_UNHEARD_AFTER = 5 * SECOND
"""Longer than peers wait for a silent node. So they have taken this one offline before it gives them up."""
_ECHOES_KEPT = 64


class Audibility(Component):
    """Notices that no peer hears this node, and asks peers for echoes by given addresses.

    Each ping lists the nodes that its sender hears. Only new pings of known sessions count, so no recording does.
    """

    messages = (Ping, Tally)

    def __init__(self, cluster_state: ClusterState) -> None:
        self.cluster_state = cluster_state
        self._missed: tuple[int, int] | None = None
        """When the first and the last of the pings in a row arrived that do not list this node (ns)."""
        self._echoes = BoundedDict[int, tuple[int, Callable[[], None]]](_ECHOES_KEPT)
        """By the number of a probe: the session that was asked, and who waits for its tally."""

    def unheard(self, now: int) -> bool:
        """Whether pings arrive, and all have long said that their senders don't hear this node."""
        if self._missed is None or self._is_over(self._missed[1], now):
            return False
        return self.cluster_state.stalls.running_time(self._missed[0], now) >= _UNHEARD_AFTER

    def _is_over(self, last: int, now: int) -> bool:
        settings = self.cluster_state.settings
        return now - last > settings.ping_interval * settings.pings_missed

    def pinged(self, peer: Peer, ping: Ping, now: int) -> None:
        """Handle a ping of a peer, online or not."""
        own = self.cluster_state.id
        if own >= MAX_IDS or int.from_bytes(ping.hears[: MAX_IDS // 8], "little") >> own & 1:
            self._missed = None
        elif not peer.far:  # what gets lost between segments says nothing of an interface
            goes_on = self._missed is not None and not self._is_over(self._missed[1], now)
            self._missed = (self._missed[0] if self._missed and goes_on else now, now)

    def ask_for_echo(self, session: int, addresses: Sequence[bytes], echoed: Callable[[], None]) -> bool:
        """Probe a peer at these addresses; ``echoed`` is called if it answers. Returns False if it is not online."""
        peer = self.cluster_state.sessions.get(session)
        if peer is None or peer.state is not PeerState.ONLINE:
            return False
        number = self.cluster_state.next_trial()
        self._echoes[number] = session, echoed
        body = Probe(number, ProbePath.UNICAST, Asking.TALLY).pack()
        for address in addresses:
            self.cluster_state.queue(OutFrame(Kind.PROBE, peer.id, self.cluster_state.next_serial(), body, address))
        return True

    def receive(self, peer: Peer, message: Message, header: Header, now: int) -> None:
        """A peer has pinged, or has answered a probe."""
        match message:
            case Ping():
                self.pinged(peer, message, now)
            case Tally(number) if number in self._echoes and self._echoes[number][0] == peer.session:
                self._echoes.pop(number)[1]()

    def met(self, peer: Peer, now: int) -> None:
        """A handshake shows that this node is heard."""
        self._missed = None
