"""The replicas of a running workload, and the position that they all hold. No I/O; times in ns."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from l2sync.base.time_units import SECOND
from l2sync.schema.workloads import Position

from .placement import PlacementInput

_LAG_STEPS_S = (1, 2, 4, 8)
"""A lag is rounded up to one of these, because each change of the record is a write by all members of the quorum."""
MAX_LAG = _LAG_STEPS_S[-1] * SECOND
"""A host that is further behind may not take over."""
_PEAK_HOLD = 30 * SECOND
"""For how long a recorded lag stays after the real one has fallen."""
POSITION_INTERVAL = 2 * SECOND
"""The recorded position advances at most this often, unless it would get older than `MAX_LAG`."""


class Coverage(NamedTuple):
    """A position, and the time before which it covers all that was written on this host."""

    position: Position
    until: int


def coverages(inputs: PlacementInput, tree: str) -> dict[str, Coverage]:
    """By host, with this one: the latest position of this host's history that it holds."""
    issued = inputs.positions[tree].issued if tree in inputs.positions else {}
    return {host: Coverage(one.position, inputs.taken_at - one.age_ns) for host, one in issued.items() if one}


def covering(inputs: PlacementInput, tree: str, time: int) -> dict[str, Coverage]:
    """Those of `coverages` that cover all that was written before this time."""
    return {host: one for host, one in coverages(inputs, tree).items() if one.until >= time}


def oldest(held: Iterable[Coverage]) -> Coverage:
    """The earliest of some positions of one history. All their holders hold it."""
    return min(held, key=lambda one: (one.position.sequence, -one.until))


class Replicas:
    """The replicas of one run. ``equal``: the hosts that have the same tree at its start, at ``began``.

    ``start``: the position with which the run is recorded. No earlier one is recorded later.
    """

    def __init__(self, equal: Iterable[str] = (), began: int = 0, start: Coverage | None = None) -> None:
        self._began = began
        self._complete_until = dict.fromkeys(equal, began)
        self._peaks: dict[str, tuple[int, int]] = {}
        """By host: its recorded lag (s), and when that was last reached."""
        self._start = self._recorded = start
        self._advanced_at = began
        self._held = {} if start is None else dict.fromkeys(self._complete_until, start)
        """By host: its position. Equal hosts have been granted the first one."""

    def update(self, inputs: PlacementInput, now: int) -> dict[str, int]:
        """The other hosts that may take over now, each with an upper bound of its lag in seconds."""
        for host, lag in inputs.lag.items():
            # A host that is complete only up to a time before this run may lack the end of the run before.
            if (until := inputs.taken_at - lag) >= self._complete_until.get(host, self._began):
                self._complete_until[host] = until
        self._note_positions(inputs, now)
        positions = inputs.positions.get(inputs.run.tree)
        unproven = positions.held.keys() - self._held.keys() if positions is not None else ()
        found = {}
        for host, until in sorted(self._complete_until.items()):
            if host in inputs.online and host not in unproven and now - until <= MAX_LAG:
                step = next((one for one in _LAG_STEPS_S if inputs.taken_at - until <= one * SECOND), _LAG_STEPS_S[-1])
                peak, at = self._peaks.get(host, (0, 0))
                if step >= peak or now - at > _PEAK_HOLD:
                    self._peaks[host] = step, now
                found[host] = self._peaks[host][0]
        return found

    def _note_positions(self, inputs: PlacementInput, now: int) -> None:
        start = self._start.position if self._start is not None else None
        for host, one in coverages(inputs, inputs.run.tree).items():
            if start is None or one.position.history != start.history or one.position.sequence >= start.sequence:
                self._held[host] = one
            if self._recorded is not None and one.position == self._recorded.position:
                self._recorded = Coverage(one.position, max(one.until, self._recorded.until))
        positions = inputs.positions.get(inputs.run.tree)
        capable = positions.held if positions is not None else {}
        # A snapshot of any replica passes if it holds the oldest of these positions, so the limit applies to them too.
        self._held = {host: one for host, one in self._held.items() if host in capable and now - one.until <= MAX_LAG}

    def position(self, inputs: PlacementInput, replicas: Iterable[str], now: int) -> tuple[Position | None, bool]:
        """The position to record with these replicas, and whether it is older than `MAX_LAG`. Call `update` first."""
        if inputs.run.tree not in inputs.positions:
            return None, False  # this host's agent knows no positions
        held = [self._held[host] for host in (inputs.host, *replicas) if host in self._held]
        # After a restart of this host's agent, the old history serves until all replicas hold the new one.
        if len({one.position.history for one in held}) == 1 and self._is_due(new := oldest(held), now):
            self._recorded, self._advanced_at = new, now
        if self._recorded is None:
            return inputs.run.position, inputs.run.position is not None
        return self._recorded.position, now - self._recorded.until > MAX_LAG

    def _is_due(self, new: Coverage, now: int) -> bool:
        if self._recorded is None or new.position.history != self._recorded.position.history:
            return True
        if new.position.sequence <= self._recorded.position.sequence:
            return new.position != self._recorded.position  # a slower host has become a replica
        return now - self._advanced_at >= POSITION_INTERVAL or now - self._recorded.until > MAX_LAG
