"""What happens to the links between segments, and to the bridges at their ends. `heal` ends it."""

from __future__ import annotations

from itertools import combinations
from random import Random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from tests.rig.joined_segments import JoinedSegments

from .maker import Maker
from .plan import Operation, Scenario, Wide

if TYPE_CHECKING:
    from .host import Host
    from .world import World

DEEDS = frozenset({"sever", "fell"})
_DELAYS = (1000, 5000, 20_000, 80_000, 200_000)
_LOSSES = (0.0, 0.0, 0.01, 0.1)


class WideLinks:
    """Carries out operations on links. ``hosts`` names segments."""

    def __init__(self, world: World) -> None:
        self._world = world

    def do_sever(self, host: Host, op: Operation) -> str | None:
        """Nothing gets through between two segments."""
        if not isinstance(self._world.segment, JoinedSegments):
            return "nothing"
        self._world.segment.cut_links.add(frozenset(op.hosts))
        return str(op.hosts)

    def do_fell(self, host: Host, op: Operation) -> str | None:
        """The bridge of a segment is gone."""
        if not isinstance(self._world.segment, JoinedSegments):
            return "nothing"
        self._world.segment.kill(op.hosts[0])
        return str(op.hosts)


def widen(scenario: Scenario, segments: int) -> Scenario:
    """The same scenario on several segments, with links that are troubled as well."""
    rng = Random(f"wide {scenario.seed}")
    operations = list(scenario.operations)
    last = max(op.at for op in operations)
    for _ in range(rng.randrange(6)):
        at, pair = rng.randrange(500, last + 501), tuple(sorted(rng.sample(range(segments), 2)))
        if rng.random() < 0.5:
            operations.append(Operation(at, "fell", hosts=(pair[at % 2],)))
        else:
            operations.append(Operation(at, "sever", hosts=pair))
        operations.append(Operation(at + rng.choice((300, 3000, 9000)), "heal"))
    links = Wide(
        segments,
        delay=rng.choice(_DELAYS),
        jitter=rng.choice((0, 0, 1000, 30_000)),
        loss=rng.choice(_LOSSES),
        rate=rng.choice((0, 0, 50_000_000)),
    )
    operations.sort(key=lambda op: op.at)
    return scenario.replace(operations=tuple(operations), cuts=(), wide=links)


def sizes_of(seed: int) -> list[int]:
    """How many hosts each segment has: 2 to 10 segments of 1 to 30.

    The cost of a run grows faster than the square of its hosts. So one seed of twenty has more than four segments, and
    one of a hundred has a large segment.
    """
    rng = Random(f"sizes {seed}")
    if seed % 100 == 99:
        sizes = [(6, 12, 8, 20, 5, 10, 30, 7, 15, 9)[seed // 100 % 10], *rng.choices((1, 2, 4), k=rng.choice((1, 2)))]
    elif seed % 20 == 10:
        sizes = rng.choices((1, 2, 3), (12, 2, 1), k=rng.randrange(5, 11))
    else:
        sizes = rng.choices((1, 2, 3, 4), (20, 8, 2, 1), k=rng.choice((2, 2, 2, 3, 3, 3, 4)))
        sizes[0] += sum(sizes) < 3
    return rng.sample(sizes, len(sizes))


def make_wide(seed: int) -> Scenario:
    """The scenario of a seed that chooses its segments, too. Users are busy in one of ten, because that costs most."""
    rng, sizes = Random(f"places {seed}"), sizes_of(seed)
    scenario = widen(Maker(seed, sum(sizes), light=seed % 10 != 3).make(), len(sizes))
    assert scenario.wide is not None
    places = rng.sample(range(len(sizes)), sum(sizes), counts=sizes)
    pairs = list(combinations(range(len(sizes)), 2))
    share = rng.choice((0.0, 0.5))
    unlike = [(*pair, rng.choice(_DELAYS), rng.choice(_LOSSES)) for pair in pairs if rng.random() < share]
    operations = list(scenario.operations)
    if rng.random() < 0.3:  # Frames go round one link that fails. So here all links between two sides fail.
        at = 500 + rng.randrange(operations[-1].at)
        side = set(rng.sample(range(len(sizes)), rng.randrange(1, len(sizes))))
        operations += [Operation(at, "sever", hosts=pair) for pair in pairs if len(side.intersection(pair)) == 1]
        operations.append(Operation(at + rng.choice((300, 3000, 9000)), "heal"))
    operations.sort(key=lambda op: op.at)
    wide = replace(scenario.wide, places=tuple(places), unlike=tuple(unlike))
    return scenario.replace(operations=tuple(operations), wide=wide)
