"""What the network below a node is like, as far as the protocol has to know."""

from __future__ import annotations

from typing import NamedTuple


class Underlay(NamedTuple):
    """The default is an Ethernet segment. The driver keeps it up to date."""

    uses_udp: bool = False
    is_routed: bool = False
    """Whether multicast doesn't reach all members. Then the link copies frames for all, and shares paths with TCP."""
    is_udp_only: bool = False
    """Whether there is no other link. Then no peer is of a release that lacks bulk chains."""
    faults: tuple[str, ...] = ()
    """For the status: why the link may find no member."""

    @property
    def chains_bulk(self) -> bool:
        """Whether bulk data goes along a relay chain."""
        return self.is_routed and self.is_udp_only
