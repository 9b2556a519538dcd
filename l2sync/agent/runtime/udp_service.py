"""Opens the UDP link, and gives it what it has no I/O for: the time, resolved names, and remembered addresses."""

from __future__ import annotations

import errno
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from random import SystemRandom

import structlog
import trio

from l2sync.agent.config.file import Config
from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.agent.host.known_peers import KNOWN_PEERS, load_known_peers
from l2sync.agent.host.passed_socket import APPLY_COMMAND, passed_udp_socket
from l2sync.agent.host.resolver import resolve
from l2sync.base.addresses import is_ip
from l2sync.base.peer_address import PeerAddress, parse_peer
from l2sync.cluster.base.underlay import Underlay
from l2sync.frames import UNHURRIED, Keyring
from l2sync.link import LinkDown
from l2sync.link.udp.candidates import MAX_REMEMBERED
from l2sync.link.udp.endpoint import Endpoint, format_endpoint, pack_endpoint
from l2sync.link.udp.link import UdpLink
from l2sync.link.udp.udp_socket import UdpSocket, bind_udp

_DISCOVERY_S, _MULTICAST_DISCOVERY_S, _MIN_DISCOVERY_S = 1.5, 0.3, 0.05
"""How long a node waits for neighbors before it starts: at most, at most with no address to call, and at least."""
_POLL_S = 0.01
_LOOKUP_S = 5.0
_RESOLVE_S, _RESOLVE_ALONE_S = 60.0, 5.0
"""How often names are resolved again; and while no member is known."""
_SAVE_S = 1.0
_REMEDIES = {
    errno.EADDRINUSE: "end the program that has it (ss -ulpn), or set another cluster.port",
    errno.EACCES: "set a cluster.port above 1023",
}
_NO_SOCKET = f"the service may not open it by itself: run {APPLY_COMMAND}, so that systemd passes it in"


class UdpService:
    """The UDP link of one session. ``is_visitor``: it is for a preview, and takes any free port."""

    def __init__(self, config: Config, keyring: Keyring, is_visitor: bool = False) -> None:
        self.name, self.is_preferred = f"UDP port {config.cluster.port}", config.cluster.transports[0] == "udp"
        self.link: UdpLink | None = None
        """None until `open` has succeeded."""
        self._cluster, self._keyring, self._is_visitor = config.cluster, keyring, is_visitor
        self._state_dir = Path(config.node.state_dir)
        self._seeds = {parse_peer(peer, config.cluster.port): list[Endpoint]() for peer in config.cluster.peers}
        self._unresolved: dict[PeerAddress, str] = {}
        self._saved = self._load()

    def _load(self) -> tuple[Endpoint, ...]:
        found = list[Endpoint]()
        for text in load_known_peers(self._state_dir)[:MAX_REMEMBERED]:
            with suppress(ValueError):
                found.append(pack_endpoint(*parse_peer(text)))
        return tuple(found)

    def open(self) -> UdpLink:
        """Open the link. Raises LinkDown."""
        unhurried = b"" if self._is_visitor else UNHURRIED
        link = UdpLink(self._open_socket, self._keyring, time.monotonic_ns, SystemRandom(), self._is_visitor, unhurried)
        self.link, link.neighbors.candidates.remembered = link, self._saved
        self._set_seeds()
        return link

    def _open_socket(self) -> UdpSocket:
        port = self._cluster.port
        udp = _take_port(0 if self._is_visitor else port)
        return UdpSocket(udp, self._keyring.tag, port, next(iter(self._cluster.interfaces), ""))

    def address_of(self, link_id: bytes | None) -> str:
        """The IP address and port of the neighbor with this link id; empty if there is none."""
        neighbor = None if self.link is None or link_id is None else self.link.neighbors.by_id.get(link_id)
        return "" if neighbor is None else format_endpoint(neighbor.endpoint)

    def faults(self) -> list[str]:
        """Reasons and remedies, while no member is known."""
        if self.link is None or self.link.neighbors.members:
            return []
        faults = [f"{peer.host} in cluster.peers can't be resolved: {why}" for peer, why in self._unresolved.items()]
        if silent := ", ".join(map(format_endpoint, self.link.neighbors.unanswered_seeds()[:5])):
            faults.append(f"no reply from {silent}: does an agent with this key run there, and is that UDP port open?")
        return faults

    async def discover(self) -> None:
        """Find the neighbors, within a limit, so that the node doesn't begin alone. Frames are dropped meanwhile."""
        with trio.move_on_after(_LOOKUP_S):
            await self._resolve_all()
        if (link := self.link) is None:
            return
        earliest = trio.current_time() + _MIN_DISCOVERY_S
        with trio.move_on_after(_DISCOVERY_S if self._seeds or self._saved else _MULTICAST_DISCOVERY_S):
            while trio.current_time() < earliest or not link.neighbors.is_complete:
                link.receive_runs(1024)
                with trio.move_on_after(_POLL_S):
                    await trio.lowlevel.wait_readable(link.fileno())

    async def run(self, timers: CoalescedTimers, set_underlay: Callable[[Underlay], None]) -> None:
        """Serve the link until cancelled, and tell the node what the network is like."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_names, timers)
            nursery.start_soon(self._save_changes, timers)
            while (link := self.link) is None:  # another transport works meanwhile
                await timers.sleep(_SAVE_S)
            is_udp_only = not self._cluster.ethernet_interfaces and not self._cluster.segment

            def follow() -> None:
                nap.deadline = trio.current_time() + (link.neighbors.deadline - time.monotonic_ns()) / 1e9
                set_underlay(Underlay(True, link.neighbors.is_routed, is_udp_only, tuple(self.faults())))

            link.on_change = follow
            while True:
                with trio.CancelScope() as nap:
                    link.handle_timer()
                    follow()
                    await trio.sleep_forever()

    async def _save_changes(self, timers: CoalescedTimers) -> None:
        try:
            while True:
                await self._save()
                await timers.sleep(_SAVE_S)
        finally:
            with trio.CancelScope(shield=True):
                await self._save()

    async def _save(self) -> None:
        if self.link is not None and {*(known := self.link.neighbors.candidates.remembered)} != {*self._saved}:
            with suppress(OSError):  # it is tried again
                await trio.to_thread.run_sync(KNOWN_PEERS.save, self._state_dir, list(map(format_endpoint, known)))
                self._saved = known

    async def _follow_names(self, timers: CoalescedTimers) -> None:
        resolved_at, logged = trio.current_time(), list[str]()
        while self._seeds:
            await timers.sleep(_RESOLVE_ALONE_S)
            before, logged = logged, self.faults()
            for fault in logged:
                if fault not in before:
                    structlog.get_logger().warning("no_udp_peer", reason=fault)
            if self.link is None or not self.link.neighbors.members or trio.current_time() - resolved_at > _RESOLVE_S:
                resolved_at = trio.current_time()
                await self._resolve_all()

    async def _resolve_all(self) -> None:
        limiter = trio.CapacityLimiter(8)  # a name server that hangs must not take the threads of other work
        async with trio.open_nursery() as nursery:
            for peer in self._seeds:
                nursery.start_soon(self._resolve, peer, limiter)

    async def _resolve(self, peer: PeerAddress, limiter: trio.CapacityLimiter) -> None:
        """After a failure, a name keeps its last addresses."""
        try:
            hosts = [peer.host]
            if not is_ip(peer.host):
                hosts = await trio.to_thread.run_sync(resolve, peer.host, abandon_on_cancel=True, limiter=limiter)
            self._seeds[peer] = [_endpoint(host, peer.port) for host in hosts]
        except (OSError, ValueError) as error:
            self._unresolved[peer] = getattr(error, "strerror", None) or str(error)
        else:
            self._unresolved.pop(peer, None)
            self._set_seeds()

    def _set_seeds(self) -> None:
        if self.link is not None:
            self.link.neighbors.set_seeds([one for some in self._seeds.values() for one in some], time.monotonic_ns())


def _take_port(port: int) -> socket.socket:
    """The socket that systemd has passed, or a new one. Raises LinkDown."""
    try:
        return (passed_udp_socket(port) if port else None) or bind_udp(port)
    except OSError as error:
        raise LinkDown(
            f"UDP port {port}", f"{error.strerror}; {_REMEDIES.get(error.errno or 0, _NO_SOCKET)}"
        ) from error


def port_objections(old: Config, new: Config) -> list[str]:
    """Why a reload is refused: the agent can't have the UDP port that is newly configured."""
    if new.cluster.uses_udp and not (old.cluster.uses_udp and old.cluster.port == new.cluster.port):
        try:
            _take_port(new.cluster.port).close()
        except LinkDown as error:
            return [f"{new.file}: {error}"]
    return []


def _endpoint(host: str, port: int) -> Endpoint:
    address, _, zone = host.partition("%")
    return pack_endpoint(address, port, socket.if_nametoindex(zone) if zone else 0)
