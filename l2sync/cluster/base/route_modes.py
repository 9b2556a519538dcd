"""Route modes: how frames reach all nodes, and how path probes choose between the modes (decision 39)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from math import comb
from statistics import median_low

from l2sync.frames import FRAME_KINDS, Tally

JOINING = frozenset(kind for kind, row in FRAME_KINDS.items() if row.every_route)
"""Frames of joining and leaving. They are few, and nobody knows yet which route mode reaches the receivers."""
MEASURING = frozenset(kind for kind, row in FRAME_KINDS.items() if row.one_address)
"""Frames that test whether an address works. So they go to that address only."""
UNCOUNTED = frozenset(kind for kind, row in FRAME_KINDS.items() if not row.counted)
"""Frames to all nodes that a relay chain doesn't pass on, and that aren't counted when reception is measured."""
_SIGNIFICANCE = 0.001
"""A mode fails only if random loss would give so large a difference less often than this."""


class FanOut(Enum):
    """A route mode: how one frame reaches all nodes."""

    BROADCAST = "broadcast"
    MULTICAST = "multicast"
    CHAIN = "from node to node"


@dataclass(slots=True)
class PathProbe:
    """A path probe: equal bursts of ``count`` frames by broadcast, multicast and unicast, interleaved.

    Congestion hits all of them alike, but a filter in a switch hits only one. ``sampled``: the sessions that got a
    unicast burst. ``asked``: the sessions that are asked for their counts. ``ask_at``, ``ends_at``: times in ns.
    """

    number: int
    count: int
    sampled: frozenset[int]
    asked: frozenset[int]
    ask_at: list[int]
    ends_at: int
    answers: dict[int, Tally] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ProbeResult:
    """The result of a path probe.

    ``judged``: the number of peers whose counts were usable. ``unreachable``: by route mode, the sessions that it
    doesn't reach. ``works``: the modes that reach nearly all peers.
    """

    judged: int
    unreachable: Mapping[FanOut, tuple[int, ...]]
    nothing: frozenset[FanOut]
    """Route modes by which no frame arrived at any peer."""
    works: frozenset[FanOut]


def judge(trial: PathProbe) -> ProbeResult:
    """Evaluate a path probe. At each receiver, a mode fails if it delivered less than half as much as the best one.

    A receiver does not count if random loss may explain such a difference.
    """
    alone = [tally.unicast for session, tally in trial.answers.items() if session in trial.sampled]
    usual = median_low(alone) if alone else 0
    deaf: dict[FanOut, list[int]] = {FanOut.BROADCAST: [], FanOut.MULTICAST: []}
    judged = 0
    for session, tally in trial.answers.items():
        unicast = tally.unicast if session in trial.sampled else usual
        best = max(tally.broadcast, tally.multicast, unicast)
        arrived = {FanOut.BROADCAST: tally.broadcast, FanOut.MULTICAST: tally.multicast}
        failing = [way for way, got in arrived.items() if got < best / 2]
        if best < trial.count / 2 or any(_p_value(arrived[way], best, trial.count) > _SIGNIFICANCE for way in failing):
            continue
        judged += 1
        for way in failing:
            deaf[way].append(session)
    works = {way for way, sessions in deaf.items() if judged and len(sessions) <= judged // 20}
    if judged and usual >= trial.count / 2:
        works.add(FanOut.CHAIN)
    heard = {
        FanOut.BROADCAST: any(tally.broadcast for tally in trial.answers.values()),
        FanOut.MULTICAST: any(tally.multicast for tally in trial.answers.values()),
    }
    nothing = frozenset(way for way, any_heard in heard.items() if not any_heard)
    return ProbeResult(judged, {way: tuple(found) for way, found in deaf.items()}, nothing, frozenset(works))


def _p_value(fewer: int, more: int, count: int) -> float:
    """Fisher's exact test, one-sided: how likely two bursts of ``count`` frames differ so much at equal loss rates."""
    total = min(fewer, count) + min(more, count)
    return sum(comb(count, k) * comb(count, total - k) for k in range(min(fewer, count) + 1)) / comb(2 * count, total)


def choose(verdict: ProbeResult, first: FanOut, now: FanOut) -> FanOut:
    """Choose the next route mode: ``first``, the configured one, if it works; else the other of broadcast and
    multicast; else the relay chain. If none works, ``now`` stays."""
    other = FanOut.MULTICAST if first is FanOut.BROADCAST else FanOut.BROADCAST
    return next((way for way in (first, other, FanOut.CHAIN) if way in verdict.works), now)


def suspect(way: FanOut, verdict: ProbeResult, names: Iterable[str], rate: float | None) -> str | None:
    """Describe the probable fault of a route mode for the status; None if it reaches everybody.

    ``names``: the peers that it doesn't reach. ``rate``: the bits per second that arrive, if they were measured.
    """
    deaf = list(names)
    if not deaf:
        return None
    if len(deaf) < verdict.judged:
        told = ", ".join(sorted(deaf)[:5]) + (f" and {len(deaf) - 5} more" if len(deaf) > 5 else "")
        return f"few {way.value} frames reach {told}: does a network card or a switch port filter them?"
    if way in verdict.nothing and not rate:
        return f"no {way.value} gets through on this segment: does a switch filter it?"
    limit = f" to about {max(1, round(rate / 1000)):,} kbit/s" if rate is not None else ""
    return f"{way.value} is throttled on this segment{limit}: check the switch's storm control"
