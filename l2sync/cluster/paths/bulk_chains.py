"""The order in which receivers pass bulk data on, where only unicast reaches them (decision 146)."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import pairwise

from l2sync.base.time_units import SECOND
from l2sync.cluster.base.peer import Peer

STALLED = 4 * SECOND
"""A receiver that wants data and gets none for so long (ns) is served directly. A dead host is offline earlier."""
_DIRECT_FOR = 60 * SECOND


class BulkChains:
    """Plans one chain if it can, and begins another at each receiver that its predecessor doesn't reach."""

    def __init__(self) -> None:
        self._serials: dict[int, int] = {}
        """By node id, the last serial that it has reported."""
        self._awaited: dict[int, int] = {}
        """By node id, when data was first sent after its last progress (ns)."""
        self._direct_until: dict[int, int] = {}
        self._sent_at = 0

    def plan(self, receivers: Iterable[Peer], now: int) -> list[list[Peer]] | None:
        """Chains through all receivers, in their order where possible; None if one can be reached by relays only."""
        chains = list[list[Peer]]()
        for peer in sorted(receivers, key=lambda peer: not peer.relay.reached):
            tails = () if self._direct_until.get(peer.id, now) > now else reversed(chains)
            if (chain := next((one for one in tails if _hear_each_other(one[-1], peer)), None)) is not None:
                chain.append(peer)
            elif peer.relay.reached:
                chains.append([peer])
            else:
                return None
        return chains

    def on_sent(self, chains: list[list[Peer]], wanting: Collection[int], now: int) -> None:
        """Data goes along these chains. The nodes in ``wanting`` have asked for it, and so report their progress."""
        earlier = self._awaited if now - self._sent_at < STALLED // 2 else {}
        self._awaited, self._sent_at = {node: earlier.get(node, now) for node in wanting}, now
        for chain in chains:
            stalled = (peer for _, peer in pairwise(chain) if now - self._awaited.get(peer.id, now) > STALLED)
            if (first := next(stalled, None)) is not None:
                self._direct_until[first.id] = now + _DIRECT_FOR
                self._awaited.clear()

    def on_report(self, node: int, last_serial: int) -> None:
        """A receiver has reported the last serial that it got of a batch."""
        if last_serial > self._serials.get(node, -1):
            self._serials[node] = last_serial
            self._awaited.pop(node, None)

    def forget(self, node: int) -> None:
        """A node has come online, or gone offline."""
        for table in self._serials, self._awaited, self._direct_until:
            table.pop(node, None)


def _hear_each_other(one: Peer, other: Peer) -> bool:
    return bool(one.relay.hears >> other.id & other.relay.hears >> one.id & 1)
