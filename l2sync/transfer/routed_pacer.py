"""The pacer for receivers that this node's link reaches, on its segment or across routers."""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass, field

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.time_units import MS, SECOND
from l2sync.frames import Repair

from .congestion import CongestionControl
from .feedback import SMALL, report_interval
from .near_pacer import NearPacer

_MAX_PATHS = 1024
_IDLE = 3 * SECOND
"""After so long (ns) without a report, a path begins with slow start again."""
_MIN_TIMEOUT = 200 * MS
_IN_FLIGHT_GAIN = 2
"""So many windows may be on their way, as in BBR: the pacing rate is the limit, unless reports stop."""


@dataclass(slots=True)
class _Path:
    control: CongestionControl
    heard_at: int
    serial: int = -1
    blocked_since: int | None = None
    """Since when its window is closed, without progress (ns)."""


@dataclass
class RoutedPacer(NearPacer):
    """While ``is_routed``, each receiver has a `CongestionControl`, and the slowest that counts sets the rate."""

    is_routed: bool = False
    _paths: dict[int, _Path] = field(default_factory=lambda: BoundedDict(_MAX_PATHS))
    _times: list[int] = field(default_factory=list)
    """When each burst of ``_serials`` was sent (ns)."""

    def on_sent(self, batch: int, last_serial: int, frames: int, size: int) -> None:
        """Record that ``frames`` frames of a batch were sent, ``size`` bytes together, the last with this serial."""
        super().on_sent(batch, last_serial, frames, size)
        self._times.append(self._sent_at)
        del self._times[: -len(self._serials)]

    def begin(self, peer: int, now: int, trip: int | None = None) -> None:
        """A receiver begins to get data. ``trip``: the round trip to it (ns)."""
        super().begin(peer, now, trip)
        if self.is_routed:
            if peer in self._paths and now - self._paths[peer].heard_at > _IDLE:
                del self._paths[peer]
            self._set_rate(now)

    def _path(self, peer: int, now: int) -> _Path:
        if peer not in self._paths:
            control = CongestionControl(report_interval(SMALL), self._receivers[peer].trip or 0)
            self._paths[peer] = _Path(control, now)
        return self._paths[peer]

    def _adapt(self, peer: int, report: Repair, frames: int, now: int) -> None:
        if not self.is_routed:
            super()._adapt(peer, report, frames, now)
            return
        receiver, path, at = (
            self._receivers[peer],
            self._path(peer, now),
            bisect_left(self._serials, report.last_serial),
        )
        if report.last_serial <= path.serial or at == len(self._serials):
            return
        path.serial, path.heard_at, path.blocked_since = report.last_serial, now, None
        path.control.on_report(receiver.sent, receiver.got, self._frame_size(), self._times[at], now)
        receiver.sent = receiver.got = receiver.elapsed = 0
        receiver.trip = path.control.rtt  # along the chain, and with the queues that other flows keep filled
        self._set_rate(now)

    def _counted(self, now: int) -> dict[int, _Path]:
        """A receiver that stays silent needs none of this data, or gets none. Only the usual window waits for it."""
        paths = {peer: self._path(peer, now) for peer in self._receivers if peer not in self._lagging}
        return {
            peer: path
            for peer, path in paths.items()
            if path.blocked_since is None or now - path.blocked_since < _MIN_TIMEOUT + 2 * path.control.rtt
        }

    def _set_rate(self, now: int) -> None:
        slowest = min((path.control.rate for path in self._counted(now).values()), default=self.rate)
        self.rate = min(slowest, self.settings.most_rate)

    def _least_quantum(self) -> float:
        return 0 if self.is_routed else super()._least_quantum()  # a long burst would pass for a standing queue

    def _window_left(self, now: int) -> int:
        left = super()._window_left(now)
        for peer, path in self._counted(now).items() if self.is_routed else ():
            room = int(_IN_FLIGHT_GAIN * path.control.window) - (self.sent_bytes - self._receivers[peer].seen)
            if room <= 0 and path.blocked_since is None:
                path.blocked_since = now
            left = min(left, room)
        self._window_end = self.sent_bytes + left
        return left
