"""The choice of generations to compress: all that shrink while the link is the limit, else those that save CPU time."""

from __future__ import annotations

from collections.abc import Sequence

from l2sync.native import Buffer

from .fec import is_compressed, pack_records

_RETRY_EVERY = 8
"""After a generation that didn't shrink enough, one in so many is compressed whole: samples miss distant repeats."""
_BYTE_COST, _FRAME_COST = 1.2, 1800
"""CPU time for sending a byte, and in addition for a frame. The unit is that for compressing a byte (decision 145)."""


class Compression:
    """The choice of codec for the generations of one batch, by how well the ones before have shrunk."""

    def __init__(self, enabled: bool) -> None:
        self.app_limited = False
        """Whether the sender is the limit, not the link."""
        self._enabled = enabled
        self._incompressible = 0
        """How many generations in a row have proved incompressible."""
        self._saving = 1.0
        """The share of its bytes that compression saved, of the last generation for which it was tried."""
        self._skipped = 0

    def pack(self, records: Sequence[tuple[int, int, Buffer]], room: int) -> bytes:
        """The content of the next generation. ``room``: the largest symbol in bytes."""
        break_even = 1 / (_BYTE_COST + _FRAME_COST / room) if self.app_limited else 0.0
        if self._saving < break_even and self._skipped < _RETRY_EVERY - 1:
            self._skipped += 1
            return pack_records(records, False, room)
        content = pack_records(records, self._enabled, room, doubtful=self._incompressible % _RETRY_EVERY != 0)
        self._incompressible = 0 if is_compressed(content) else self._incompressible + 1
        self._saving = max(0.0, 1 - len(content) / max(1, sum([len(data) for _, _, data in records])))
        self._skipped = 0
        return content
