"""The link over UDP. Each frame is one datagram, and is exchanged with validated endpoints only."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Sequence
from itertools import takewhile
from random import Random

from l2sync.base.time_units import SECOND
from l2sync.frames import Keyring, Kind, RemoteError
from l2sync.frames.beacon import open_beacon, seal_beacon
from l2sync.frames.header import MAGIC
from l2sync.link.base import FrameTooLong, LinkDown, LinkStatistics, Received, ReceivedRun, frame_count, one_by_one
from l2sync.native import FrameRun

from .endpoint import Endpoint
from .neighbors import Neighbors
from .udp_socket import DatagramSocket

FLOOD = 8192
"""At most about so many datagrams of unknown sources are read in a second. Of more, the kernel takes a sample."""
_MAX_SAMPLING = 1024
_MAX_UNHURRIED = 4096
_KIND_AT = 3
_PROBE = bytes([Kind.PROBE])


class UdpLink:
    """A `Link` whose addresses are the link ids of `Neighbors`. The owner calls `handle_timer` by their deadline.

    ``opener`` may raise LinkDown. ``unhurried``: the kinds that `receive` sets aside for `receive_unhurried`.
    """

    queue_full = False

    def __init__(
        self,
        opener: Callable[[], DatagramSocket],
        keyring: Keyring,
        clock: Callable[[], int],
        rng: Random,
        is_visitor: bool = False,
        unhurried: bytes = b"",
    ) -> None:
        self.neighbors = Neighbors(rng, is_visitor)
        self.mac = self.neighbors.link_id
        self.on_change: Callable[[], None] | None = None
        """Is called when the neighbors, or their deadline, may have changed."""
        self._opener, self._keyring, self._clock, self._unhurried = opener, keyring, clock, unhurried
        self._socket: DatagramSocket | None = opener()
        self.interface, self.mtu = self._socket.name, self._socket.mtu
        self._counters = Counter[str]()
        self._lazy = deque[Received](maxlen=_MAX_UNHURRIED)
        self._surplus: list[ReceivedRun] = []
        """What was read beyond a caller's limit."""
        self._ahead: tuple[bytes, dict[Endpoint, int]] | None = None
        """The first payload that a send has left, and how many from there on some destinations have taken."""
        self._admitted: tuple[frozenset[Endpoint], int, int] | None = None
        self._strangers, self._strangers_since, self._sampling = 0, clock(), 1
        self.neighbors.set_group(self._socket.group, clock())

    def _live(self) -> DatagramSocket:
        if self._socket is None:
            raise LinkDown(self.interface, "the link is closed")
        return self._socket

    def fileno(self) -> int:
        """The descriptor to wait for. Raises LinkDown after `close()`."""
        return self._live().fileno()

    def handle_timer(self) -> None:
        """Send the beacons that are due, and adapt the socket to the neighbors. Raises LinkDown."""
        udp, neighbors, now = self._live(), self.neighbors, self._clock()
        if now >= neighbors.deadline:
            neighbors.handle_timer(now)
            if self.on_change is not None:
                self.on_change()
        if self._strangers >= FLOOD or now - self._strangers_since >= SECOND:
            offered = self._strangers * self._sampling * SECOND // max(now - self._strangers_since, 1)
            self._sampling = min(1 << (offered // FLOOD).bit_length(), _MAX_SAMPLING)
            self._strangers, self._strangers_since = 0, now
        if (admitted := (neighbors.expected, self._sampling, neighbors.silent)) != self._admitted:
            self._admitted = admitted
            udp.admit(*admitted)  # first: the beacons ask for replies that only the new filter accepts
        out, neighbors.out = neighbors.out, []
        for beacon, destination in out:
            udp.send((seal_beacon(self._keyring, beacon),), destination)  # without room it is lost, and called again

    # Sending

    def send(self, payload: bytes, address: bytes | None = None) -> bool:
        """Send a payload to one address, or to all (None). Returns False if there is no room."""
        return self.send_run((payload,), address) == 1

    def send_run(self, payloads: Sequence[bytes], address: bytes | None = None) -> int:
        """Send payloads in order; returns how many all destinations have taken. Raises LinkDown and FrameTooLong."""
        if isinstance(payloads, FrameRun):
            fitting: Sequence[bytes] = payloads if payloads.size <= self.mtu else ()
        else:
            fitting = tuple(takewhile(lambda payload: len(payload) <= self.mtu, payloads))
        if address is None or address[0] & 1:
            destinations = self.neighbors.to_all
        else:
            destinations = (one.endpoint,) if (one := self.neighbors.by_id.get(address)) else ()
        taken = self._replicate(fitting, destinations) if fitting else 0
        if taken == len(fitting) < len(payloads):
            raise FrameTooLong(f"{self.interface}: {len(payloads[taken])} bytes exceed the interface's MTU")
        return taken

    def _replicate(self, payloads: Sequence[bytes], destinations: Sequence[Endpoint]) -> int:
        udp, first = self._live(), payloads[0]
        ahead = self._ahead[1] if self._ahead is not None and self._ahead[0] == first else {}
        # A probe finds the path MTU (RFC 8899). Other frames are fragmented if the kernel has learnt of a lower one.
        may_fragment, counts = first[_KIND_AT : _KIND_AT + 1] != _PROBE, dict[Endpoint, int]()
        for destination in destinations:
            rest = payloads[ahead.get(destination, 0) :]
            sent = udp.send(rest, destination, may_fragment)
            counts[destination] = len(payloads) - len(rest) + sent
            self._counters["frames_out"] += sent
            self._counters["bytes_out"] += (
                sent * rest.size if isinstance(rest, FrameRun) else sum(map(len, rest[:sent]))
            )
        if (taken := min(counts.values(), default=len(payloads))) < len(payloads):
            self._counters["refused"] += 1
            self._ahead = payloads[taken], {one: count - taken for one, count in counts.items()}
        elif ahead:
            self._ahead = None
        return taken

    # Receiving

    def receive(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` waiting payloads. Raises LinkDown."""
        received = one_by_one(self.receive_runs(limit))
        self._surplus += received[limit:]
        return received[:limit]

    def receive_runs(self, limit: int = 64) -> list[ReceivedRun]:
        """As `receive`, but frames that were sealed together come as one run, valid until the next call.

        The last run may exceed the limit.
        """
        udp, by_endpoint, now = self._live(), self.neighbors.by_endpoint, self._clock()
        received, self._surplus = self._surplus, []
        has_news = False
        for item, source in udp.receive(limit - frame_count(received)):
            neighbor = by_endpoint.get(source)
            head, count = (item[:8], 1) if isinstance(item, bytes) else (bytes(item.buffer[:8]), len(item))
            if neighbor is None or head[:2] != MAGIC or head[4:] != self._keyring.tag:
                self._strangers += (neighbor is None) * count
                self._take_beacon(item if isinstance(item, bytes) else item[0], source, now)  # the rest are copies
                has_news = True
                continue
            if source == neighbor.endpoint:
                neighbor.heard_at = now
            self._counters["frames_in"] += count
            self._counters["bytes_in"] += len(item) if isinstance(item, bytes) else count * item.size
            if head[_KIND_AT] in self._unhurried:
                self._lazy += one_by_one([(item, neighbor.link_id)])
            else:
                received.append((item, neighbor.link_id))
        if has_news or now >= self.neighbors.deadline:
            self.handle_timer()
        return received

    def _take_beacon(self, datagram: bytes, source: Endpoint, now: int) -> None:
        try:
            beacon = open_beacon(self._keyring, datagram)
        except RemoteError:
            return
        self.neighbors.receive(beacon, source, now)

    def receive_unhurried(self, limit: int = 64) -> list[Received]:
        """Return at most `limit` payloads of the unhurried kinds that `receive` has come across."""
        return [self._lazy.popleft() for _ in range(min(limit, len(self._lazy)))]

    def receive_strangers(self, limit: int = 64) -> list[Received]:
        """None: frames of unknown sessions come with the others, because their source has proved to have the key."""
        return []

    def hear(self, sessions: Collection[int]) -> None:
        """Nothing: this link filters by source."""

    # The socket

    def connected(self) -> bool:
        """True: any interface may carry the datagrams."""
        return True

    def refresh(self) -> bool:
        """Read the interface again; returns whether the MTU has changed. Raises LinkDown."""
        udp, before = self._live(), self.mtu
        udp.refresh()
        self.mtu = udp.mtu
        self.neighbors.set_group(udp.group, self._clock())
        return self.mtu != before

    def reopen(self) -> None:
        """Open the socket again. The neighbors stay. Raises LinkDown."""
        self.close()
        self._socket, self._admitted = self._opener(), None
        self._counters["reopened"] += 1
        self.refresh()
        self.handle_timer()

    def statistics(self) -> LinkStatistics:
        """Return the counters. A frame counts once for each destination."""
        return LinkStatistics(**self._counters + Counter(kernel_drops=self._socket.drops() if self._socket else 0))

    def close(self) -> None:
        """Close the link. Later calls raise LinkDown."""
        if self._socket is not None:
            self._counters["kernel_drops"] += self._socket.drops()
            self._socket.close()
        self._socket, self._surplus = None, []
        self._lazy.clear()
