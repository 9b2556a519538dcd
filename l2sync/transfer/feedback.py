"""When a receiver reports its losses. Reports are spaced and suppressed as RFC 5401 does it for NACKs (decision 40).

A receiver waits for a random time before it reports (section 3.2.1). Meanwhile it may hear another receiver's report
that covers its own, or get the repair itself. Then it has nothing to report. The sender gathers the reports (see
`sender`).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import exp, log
from random import Random

from l2sync.base.time_units import MS

SMALL = 8
"""In groups of up to this size each receiver reports for itself. So few can't overwhelm the sender."""
_EVERY = 25 * MS
_CROWDED = 16
_K = 4
"""Reports are spread over this many of the longest round trip, as the RFC proposes."""
_LEAST_ROUND_TRIP = 5 * MS
"""A sleeping host takes this long to answer, however near it is."""
_MOST_ROUND_TRIP = 500 * MS
MUST_REPORT = 500 * MS
"""After this silence (ns) a receiver reports in any case, since the sender's pacer needs to know where it is."""


def random_backoff(longest: int, group: int, rng: Random) -> int:
    """A random time from 0 to ``longest`` (ns), as RFC 5401 draws it (section 3.2.1).

    In a large group most members get a late time, and few an early one.
    """
    if longest <= 0 or group <= 1:
        return 0
    rise = log(group) + 1
    drawn = rng.uniform(0, rise / longest) + rise / (longest * (exp(rise) - 1))
    return min(max(0, int(longest / rise * log(drawn * (exp(rise) - 1) * longest / rise))), longest)


def report_interval(group: int) -> int:
    """The longest time (ns) between two progress reports of one receiver in a group of this size."""
    return _EVERY * max(group, _CROWDED) // _CROWDED


@dataclass(frozen=True, slots=True)
class FeedbackSchedule:
    """How often, and how late, one receiver of a group reports. ``round_trip``: the longest one known (ns)."""

    group: int = 1
    round_trip: int = 0
    rng: Random = field(default_factory=Random)
    far: bool = False
    """Whether the sender is on another segment. Then its window is mostly closed, and only reports open it."""

    @property
    def shared(self) -> bool:
        """Whether loss reports go to all nodes, so that other receivers can keep silent."""
        return self.group > SMALL

    @property
    def _trip(self) -> int:
        return min(max(self.round_trip, _LEAST_ROUND_TRIP), _MOST_ROUND_TRIP)

    @property
    def longest(self) -> int:
        """The longest back-off before a report, in ns."""
        return _K * self._trip if self.shared else 0

    @property
    def holdoff(self) -> int:
        """How long (ns) a receiver that kept silent waits for the repair."""
        return (_K + 2) * self._trip

    @property
    def every(self) -> int:
        """The longest time (ns) from the arrival of data to a progress report, without the back-off."""
        return report_interval(self.group)

    def progress_wait(self) -> int:
        """The time (ns) between two progress reports. They are spaced, but none makes another needless."""
        if not self.shared:
            return _EVERY
        return self.every // 2 + self.rng.randrange(self.every // 2)

    def report_wait(self) -> int:
        """The time (ns) from the arrival of data to the report of what is missing."""
        return self.progress_wait() + self.want_wait()

    def want_wait(self) -> int:
        """A back-off (ns) before a request, in case another receiver asks for the same."""
        return random_backoff(self.longest, self.group, self.rng)
