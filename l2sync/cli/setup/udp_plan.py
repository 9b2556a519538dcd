"""The keys `transport`, `port` and `peers` that `l2sync init` sets, by its options and an invitation."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import click
from msgspec.structs import replace

from l2sync.agent.config.file import MAX_PEERS, ClusterSection
from l2sync.base.peer_address import parse_peer

from .invitation import Invitation, InvitedUdp

NEW_CLUSTER = ClusterSection("", "", ())
"""The defaults, which are not written."""
SWITCH_TO_UDP = "l2sync init --udp --start"


class PeerParameter(click.ParamType[str]):
    """An IP address or a host name, and perhaps a port."""

    name = "host[:port]"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> str:
        """Check the text of an option."""
        try:
            parse_peer(str(value))
        except ValueError as error:
            self.fail(str(error), param, ctx)
        return str(value).strip()


@dataclass(frozen=True, slots=True)
class UdpPlan:
    """The options --udp, --peer and --port, and what an invitation says about UDP."""

    udp: bool
    peers: Sequence[str]
    port: int | None
    invited: InvitedUdp | None

    def applied_to(self, cluster: ClusterSection) -> ClusterSection:
        """The section with these settings. It keeps its peers, and if it has UDP, its transports and port."""
        if not (self.udp or self.peers or self.port or self.invited):
            return cluster
        invited = self.invited or InvitedUdp(("udp",), self.port or cluster.port)
        if not cluster.uses_udp:
            is_only = self.udp or invited.transports == ("udp",)
            cluster = replace(cluster, transport="udp" if is_only else invited.transports, port=invited.port)
        port = self.port or cluster.port
        if port != cluster.port:  # the peers keep theirs
            cluster = replace(cluster, peers=tuple(str(parse_peer(peer, cluster.port)) for peer in cluster.peers))
        present = {parse_peer(peer, port) for peer in cluster.peers}
        wanted = dict.fromkeys(parse_peer(peer, invited.port) for peer in (*self.peers, *invited.peers))
        added = [peer.host if peer.port == port else str(peer) for peer in wanted if peer not in present]
        return replace(cluster, port=port, peers=(*cluster.peers, *added)[:MAX_PEERS])


def udp_plan(udp: bool, peers: Sequence[str], port: int | None, invitation: Invitation | None) -> UdpPlan:
    """Combine the options with an invitation. Raises UsageError if they contradict it."""
    if invitation is not None and not invitation.udp and (udp or peers or port):
        raise click.UsageError(f"the inviting host does not use UDP; first run there: {SWITCH_TO_UDP}")
    return UdpPlan(udp, peers, port, (invitation and invitation.udp) or None)


def changed_keys(old: ClusterSection, new: ClusterSection) -> dict[str, str | int | list[str]]:
    """The keys for UDP that differ, with their new values."""
    changed = {
        key: getattr(new, key) for key in ("transport", "port", "peers") if getattr(new, key) != getattr(old, key)
    }
    return {key: list(value) if isinstance(value, tuple) else value for key, value in changed.items()}
