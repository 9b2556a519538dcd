"""The largest frame that reaches every peer, found by probes (after RFC 8899).

Each peer is sent a probe as large as both MTUs allow, and answers with the size that arrived. If no answer comes, the
peer is sent probes of all usual sizes at once (RFC 1191, section 7.1). The smallest result of all online peers limits
all frames.
"""

from __future__ import annotations

from dataclasses import dataclass

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.deadlines import earliest
from l2sync.base.time_units import MS, SECOND
from l2sync.cluster.base.component import Component
from l2sync.cluster.base.events import FrameSizeChanged
from l2sync.cluster.base.peer import Peer
from l2sync.cluster.base.route_modes import FanOut
from l2sync.cluster.base.state import ClusterState
from l2sync.frames import NOID, OVERHEAD, Asking, Header, Kind, Message, Ping, Probe, Probed, ProbePath, Tally

LEAST = 576
"""The smallest frame size that is ever used. The agent refuses to start on an interface with a smaller MTU."""
BASE = 1500
"""The largest frame size that is used without a probe, because every Ethernet carries it."""
_PLATEAUS = (
    *(16_384, 9216, 9000, 8000, 4470, 4096, 2304, 2000, 1600, 1500),
    *(1492, 1480, 1450, 1400, 1280, 1024, 768, LEAST),
)
_UDP_PLATEAUS = (8972, 8952, 8472, 4048, 1472, 1452, 1432, 1412, 1392, 1372, 1352, 1312, 1232, 1024, 768, LEAST)
"""The usual MTUs of clouds and tunnels, less the headers of IP and UDP."""
_PROBE_HEAD = 6
_SETTLE = 300 * MS
_SPREAD = 500 * MS
_GATHER = 700 * MS
_ONE_BY_ONE = 8
_ANSWERED_WITHIN = 250 * MS
_TOLD_WITHIN = 2500 * MS
_TRIES = 2
_TARGETS, _TWICE = 5, 2
"""How often the target size, and each other size, is sent in a search, so that random loss isn't taken for a limit."""
_RAISE = 60 * SECOND
_AGAIN = 5 * SECOND
_RECHECK = 2 * SECOND
_ANSWER_SIZE = 10
_MOST_TO_TELL = 1024
_SENT_KEPT = 256


@dataclass(slots=True)
class _Path:
    """What is known about frame sizes on the path to one peer. Sizes are in bytes without the Ethernet header."""

    confirmed: int = 0
    narrow: bool = False
    """Whether larger frames than ``confirmed`` were lost while smaller ones arrived."""
    target: int = 0
    tries: int = 0
    searching: bool = False
    checked_at: int = -(1 << 60)
    takes: int = 0
    """The largest frame size to use for it now."""


class PathMtu(Component):
    """Probes the frame size for each peer, answers peers' probes, and sets ``cluster_state.room``.

    With an MTU of 0 it sends no probes and changes nothing.
    """

    messages = (Ping, Probe, Probed, Tally)

    def __init__(self, cluster_state: ClusterState, mtu: int) -> None:
        self.cluster_state = cluster_state
        self.mtu = mtu
        self._paths: dict[int, _Path] = {}
        self._at: dict[int, int] = {}
        """By session: when to probe it (ns)."""
        self._sent = BoundedDict[int, int](_SENT_KEPT)
        self._to_tell: dict[int, tuple[int, int]] = {}
        self._tell_at: int | None = None
        self._all_at: int | None = None
        self._told_by: int | None = None
        """When to probe one by one those peers that have not answered the common probe (ns)."""

    # --- what is known ----------------------------------------------------------------------------

    def size(self) -> int:
        """The largest size that a frame may have now, in bytes with header and tag."""
        return self.cluster_state.room + OVERHEAD

    def confirmed(self, peer: Peer) -> int | None:
        """The largest frame size (bytes) that is known to reach a peer; None if none is."""
        path = self._paths.get(peer.session)
        return path.confirmed or None if path is not None else None

    def _target(self, peer: Peer) -> int:
        return max(LEAST, min(self.mtu, peer.mtu or self.mtu))

    def _takes(self, peer: Peer, path: _Path) -> int:
        target = self._target(peer)
        if path.confirmed >= target:
            return target
        if path.narrow:
            return max(LEAST, path.confirmed)
        return min(target, max(path.confirmed, BASE))

    def _taken(self, peer: Peer) -> int:
        path = self._paths.get(peer.session)
        return path.takes if path is not None else 0

    def limits(self) -> list[str]:
        """For the status: the peers that take smaller frames than this node could send, and the probable reason."""
        if self.cluster_state.underlay.uses_udp:
            return []  # tunnels and IP versions differ in their overhead, which is no fault
        told = []
        for peer in sorted(self.cluster_state.online(), key=lambda peer: peer.name):
            path = self._paths.get(peer.session)
            if path is None:
                continue
            if path.narrow and path.confirmed < self._target(peer):
                said = f"frames of more than {path.confirmed} bytes do not reach {peer.name}"
                told.append(f"{said}, though its MTU is {peer.mtu}: does a switch drop them?")
            elif peer.mtu and peer.mtu < self.mtu:
                told.append(f"{peer.name} accepts frames of at most {peer.mtu} bytes: its MTU is smaller than here")
        return told

    def _fit(self, peer: Peer) -> None:
        """Set the frame size to the largest that all online peers take, after a change for one peer."""
        path, before = self._paths.get(peer.session), 0
        takes = self.mtu
        if path is not None:
            before, takes = path.takes, self._takes(peer, path)
            path.takes = takes
        if not self.mtu or (before == takes and path is not None):
            return
        size, name = self.size(), peer.name
        if takes <= size:
            size = takes
        else:
            size = min((path.takes for path in self._paths.values()), default=self.mtu)
            name = next((p.name for p in self.cluster_state.online() if self._taken(p) == size), "")
        if size != self.size():
            before, self.cluster_state.room = self.size(), size - OVERHEAD
            self.cluster_state.report(FrameSizeChanged(before, size, name if size < self.mtu else ""))

    def receive(self, peer: Peer, message: Message, header: Header, now: int) -> None:
        """A peer tells its MTU, has sent a probe, or answers one."""
        match message:
            case Ping():
                self.pinged(peer, now)
            case Probe(asking=Asking.SIZE):
                self.ask_to_tell(peer, message, OVERHEAD + header.length, now)
            case Probed():
                self.probed(peer, message, now)
            case Tally(number, largest=largest):
                self.told(peer, number, largest, now)

    # --- answering probes -------------------------------------------------------------------------

    def ask_to_tell(self, peer: Peer, probe: Probe, size: int, now: int) -> None:
        """Queue the answer to a peer's probe of ``size`` bytes. One frame answers all peers that ask."""
        if len(self._to_tell) < _MOST_TO_TELL or peer.session in self._to_tell:
            self._to_tell[peer.session] = (probe.number, min(size, 0xFFFF))
        if self._tell_at is None:
            self._tell_at = now + _GATHER + self.cluster_state.rng.randrange(_GATHER // 4)

    def _tell(self) -> None:
        found = tuple((session & 0xFFFFFFFF, *what) for session, what in self._to_tell.items())
        self._to_tell.clear()
        self._tell_at = None
        each = max(1, (min(self.cluster_state.room, BASE - OVERHEAD) - 2) // _ANSWER_SIZE)
        for at in range(0, len(found), each):
            self.cluster_state.emit(Kind.PROBED, Probed(found[at : at + each]).pack())

    # --- probing ----------------------------------------------------------------------------------

    def met(self, peer: Peer, now: int) -> None:
        """Begin with a peer that has come online."""
        self._paths[peer.session] = _Path()
        if self._all_at is None:
            self._all_at = now + _SETTLE + self.cluster_state.rng.randrange(_SPREAD)
        self._fit(peer)

    def left(self, peer: Peer, now: int) -> None:
        """Drop the state of a peer that has gone offline."""
        self._paths.pop(peer.session, None)
        self._at.pop(peer.session, None)
        self._to_tell.pop(peer.session, None)
        self._fit(peer)

    def pinged(self, peer: Peer, now: int) -> None:
        """Handle a peer's ping: if its MTU has changed, probe again."""
        path = self._paths.get(peer.session)
        if path is None or not self.mtu or self._target(peer) == path.target:
            return
        if path.target:
            path.tries, path.searching, path.narrow = 0, False, False
            self._at[peer.session] = now
        path.target = self._target(peer)
        self._fit(peer)

    def doubt(self, peer: Peer, now: int) -> None:
        """Probe a peer again, because it misses frames: they may be too large for it."""
        path = self._paths.get(peer.session)
        waits = self._at.get(peer.session, now + _RAISE) - now < _RAISE // 2
        if path is not None and self.mtu and not waits and now - path.checked_at >= _RECHECK:
            path.checked_at, path.tries, path.searching = now, 0, False
            self._at[peer.session] = now

    def told(self, peer: Peer, number: int, largest: int, now: int) -> None:
        """Handle the result of probe ``number``: the largest size (bytes) that reached the peer."""
        path, sent = self._paths.get(peer.session), self._sent.get(number)
        if path is None or sent is None or not self.mtu:
            return
        size, target = min(largest, sent), self._target(peer)
        if size >= target:
            path.confirmed, path.narrow, path.searching = size, False, False
            self._at.pop(peer.session, None)
        elif path.searching and size >= LEAST:
            path.confirmed, path.narrow, path.searching, path.tries = size, True, False, 0
            self._at[peer.session] = now + _RAISE
        self._fit(peer)

    def probed(self, peer: Peer, message: Probed, now: int) -> None:
        """Handle an answer to the probes of several nodes, which may include ours."""
        ours = self.cluster_state.session & 0xFFFFFFFF
        for session, number, largest in message.sizes:
            if session == ours:
                self.told(peer, number, largest, now)

    def _probe_all(self, now: int) -> None:
        self._all_at = None
        unknown = [p for p in self.cluster_state.online() if not self._known(p)]
        if not unknown or not self.mtu:
            return
        if len(unknown) <= _ONE_BY_ONE or self.cluster_state.way is FanOut.CHAIN:
            for peer in unknown:
                self._at[peer.session] = now
            return
        size = max(self._target(peer) for peer in unknown)
        self._send(None, size, Asking.SIZE, self._number(size))
        self._told_by = now + _TOLD_WITHIN

    def _known(self, peer: Peer) -> bool:
        path = self._paths.get(peer.session)
        return path is None or path.narrow or path.confirmed >= self._target(peer)

    def _number(self, size: int) -> int:
        number = self.cluster_state.next_trial()
        self._sent[number] = size
        return number

    def _send(self, peer: Peer | None, size: int, asking: Asking, number: int) -> None:
        lane = ProbePath.BROADCAST if peer is None else ProbePath.UNICAST
        padding = bytes(size - OVERHEAD - _PROBE_HEAD)
        self.cluster_state.emit(Kind.PROBE, Probe(number, lane, asking, padding).pack(), peer)

    def _probe(self, peer: Peer, path: _Path, now: int) -> None:
        target = self._target(peer)
        path.target = path.target or target
        path.tries += 1
        if path.tries <= _TRIES:
            self._at[peer.session] = now + max(_ANSWERED_WITHIN, 2 * peer.roundtrip.timeout)
            self._send(peer, target, Asking.TALLY, self._number(target))
        elif path.tries <= 2 * _TRIES:
            path.searching = True
            self._at[peer.session] = now + max(_ANSWERED_WITHIN, 2 * peer.roundtrip.timeout)
            number = self._number(target)
            plateaus = _UDP_PLATEAUS if self.cluster_state.underlay.uses_udp else _PLATEAUS
            usual = [size for size in plateaus if size < target]
            for size in (*(target,) * _TARGETS, *(size for size in usual[:-1] for _ in range(_TWICE))):
                self._send(peer, size, Asking.NOTHING, number)
            self._send(peer, usual[-1] if usual else target, Asking.TALLY, number)
        else:  # No answer at all: if the peer is still online then, it is probed again.
            path.tries, path.searching = 0, False
            self._at[peer.session] = now + _AGAIN

    # --- time -------------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Send the probes and the answers that are due."""
        if self.cluster_state.id == NOID:
            return
        if self._tell_at is not None and self._tell_at <= now:
            self._tell()
        if self._all_at is not None and self._all_at <= now:
            self._probe_all(now)
        if self._told_by is not None and self._told_by <= now:
            self._told_by = None
            self._at.update((peer.session, now) for peer in self.cluster_state.online() if not self._known(peer))
        for doubtful in self.cluster_state.take_doubtful():
            self.doubt(doubtful, now)
        for session in [session for session, at in self._at.items() if at <= now]:
            peer, path = self.cluster_state.sessions.get(session), self._paths.get(session)
            if peer is None or path is None:
                del self._at[session]
            else:
                self._probe(peer, path, now)

    def next_deadline(self) -> int | None:
        """When `handle_timer` has to be called next (ns); None if nothing is due."""
        if self.cluster_state.id == NOID:
            return None
        times = (self._tell_at, self._all_at, self._told_by, 0 if self.cluster_state.doubtful else None)
        return earliest((*times, *self._at.values()))
