"""The choice of generations to compress: all that shrink while the link is the limit, else those that save CPU time."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from l2sync.base.time_units import MS, SECOND
from l2sync.native import Buffer

from .fec import is_compressed, pack_records

_RETRY_EVERY = 8
"""After a generation that didn't shrink enough, one in so many is compressed whole: samples miss distant repeats."""
_BYTE_COST, _FRAME_COST = 1.2, 1800
"""CPU time for sending a byte, and in addition for a frame. The unit is that for compressing a byte (decision 145)."""
_SAMPLE_TIME = 200 * MS
_IDLE_RESET = SECOND


@dataclass(slots=True)
class Utilization:
    """Tells whether a sender is application-limited, as BBR calls it: too slow for the rate that its pacer allows.

    Only the time counts in which data waits to be sent. While the window is closed, none is unused. Times are in ns.
    """

    app_limited: bool = False
    _total: int = 0
    _unused: int = 0
    _backlog_at: int = 0

    def reset(self) -> None:
        """Take the link for the limit, until a whole new sample shows otherwise."""
        self.app_limited, self._total, self._unused = False, 0, 0

    def add(self, now: int, elapsed: int, unused: int, backlog: bool) -> None:
        """Count an interval, in ``unused`` ns of which the token bucket overflowed."""
        if now - self._backlog_at > _IDLE_RESET:
            self.reset()
            elapsed = unused = 0
        if not backlog:
            return
        self._backlog_at = now
        self._total += elapsed
        self._unused += unused
        if self._total >= _SAMPLE_TIME:
            self.app_limited = 2 * self._unused > self._total
            self._total = self._unused = 0


class Compression:
    """The choice of codec for the generations of one batch, by how well the ones before have shrunk."""

    def __init__(self, enabled: bool) -> None:
        self._enabled = enabled
        self._incompressible = 0
        """How many generations in a row have proved incompressible."""
        self._saving = 1.0
        """The share of its bytes that compression saved, of the last generation for which it was tried."""
        self._skipped = 0

    def pack(self, records: Sequence[tuple[int, int, Buffer]], room: int, app_limited: bool) -> bytes:
        """The content of the next generation. ``room``: the largest symbol in bytes."""
        break_even = 1 / (_BYTE_COST + _FRAME_COST / room) if app_limited else 0.0
        if self._saving < break_even and self._skipped < _RETRY_EVERY - 1:
            self._skipped += 1
            return pack_records(records, False, room)
        content = pack_records(records, self._enabled, room, doubtful=self._incompressible % _RETRY_EVERY != 0)
        self._incompressible = 0 if is_compressed(content) else self._incompressible + 1
        self._saving = max(0.0, 1 - len(content) / max(1, sum([len(data) for _, _, data in records])))
        self._skipped = 0
        return content
