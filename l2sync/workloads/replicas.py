"""The replicas of a running workload: the hosts that have all it wrote up to a recent time. No I/O; times in ns."""

from __future__ import annotations

from collections.abc import Iterable

from l2sync.base.time_units import SECOND

from .placement import PlacementInput

_LAG_STEPS_S = (1, 2, 4, 8)
"""A lag is rounded up to one of these, because each change of the record is a write by all members of the quorum."""
MAX_LAG = _LAG_STEPS_S[-1] * SECOND
"""A host that is further behind may not take over."""
_PEAK_HOLD = 30 * SECOND
"""For how long a recorded lag stays after the real one has fallen."""


class Replicas:
    """The replicas of one run. ``equal``: the hosts that have the same tree at its start, at ``began``."""

    def __init__(self, equal: Iterable[str] = (), began: int = 0) -> None:
        self._began = began
        self._complete_until = dict.fromkeys(equal, began)
        self._peaks: dict[str, tuple[int, int]] = {}
        """By host: its recorded lag (s), and when that was last reached."""

    def update(self, inputs: PlacementInput, now: int) -> dict[str, int]:
        """The other hosts that may take over now, each with an upper bound of its lag in seconds."""
        for host, lag in inputs.lag.items():
            # A host that is complete only up to a time before this run may lack the end of the run before.
            if (until := inputs.taken_at - lag) >= self._complete_until.get(host, self._began):
                self._complete_until[host] = until
        found = {}
        for host, until in sorted(self._complete_until.items()):
            if host in inputs.online and now - until <= MAX_LAG:
                step = next((one for one in _LAG_STEPS_S if inputs.taken_at - until <= one * SECOND), _LAG_STEPS_S[-1])
                peak, at = self._peaks.get(host, (0, 0))
                if step >= peak or now - at > _PEAK_HOLD:
                    self._peaks[host] = step, now
                found[host] = self._peaks[host][0]
        return found
