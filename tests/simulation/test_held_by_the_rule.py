"""Without faults, the swarm's judge of holds can tell most cases. Users build, move and remove whole directories."""

from __future__ import annotations

from random import Random

import pytest

from .swarm.plan import Operation, Scenario
from .swarm.run import run

_PLACES = ("a", "b", "c", "d")
_GAPS_MS = (30, 300, 1500, 1500, 3000, 6000, 6000, 20_000, 65_000)


def _steps(rng: Random) -> list[tuple[int, str, str, str]]:
    """One job, as (ms since its start, operation, path, target)."""
    place, other = rng.sample(_PLACES, 2)
    names = [f"{place}/{number}.c" for number in range(0, 24, 4)]
    pace = rng.choice((1, 300, 1500))
    return rng.choice(
        (
            [(0, rng.choice(("unpack", "renew")), place, "")],
            [(0, "raze", place, "")],
            [(0, "rename", place, other)],
            [(number * pace, "delete", name, "") for number, name in enumerate(names)],
            [*((0, "save", f"{name}~", "") for name in names), *((pace, "rename", f"{name}~", name) for name in names)],
            [
                (0, "unpack", "new", ""),
                (200, "rename", place, "old"),
                (201, "rename", "new", place),
                (202 + pace, "raze", "old", ""),
            ],
        )
    )


def scenario(seed: int) -> Scenario:
    rng, at = Random(seed), 2000
    operations = [Operation(0, "save", 0, f"a/{4 * n}.c", size=20, seed=n) for n in range(rng.choice((0, 6, 12)))]
    operations += [Operation(1, "start", host) for host in range(2)]
    for _ in range(rng.randint(3, 7)):
        host, size = rng.choice((0, 0, 0, 1)), rng.choice((6, 12, 24))
        for after, do, path, to in _steps(rng):
            operations.append(Operation(at + after, do, host, path, to, size, 1000 * seed + 100 + len(operations)))
        at = operations[-1].at + rng.choice(_GAPS_MS)
    return Scenario(seed, 2, tuple(operations), brake=rng.choice((30, 50)))


@pytest.mark.seeds(quick=1, deep=30, step=10)
def test_a_deletion_is_held_if_the_manual_says_so_and_only_then(seed: int) -> None:
    for outcome in (run(scenario(number)) for number in range(seed, seed + 10)):
        assert outcome.fault is None, "\n".join([*outcome.history, f"seed {outcome.scenario.seed}"])


def test_new_files_count_if_a_peer_renames_the_old_ones_before_the_judgement() -> None:
    outcome = run(scenario(271828196))
    assert outcome.fault is None and any("deletion_waits" in line for line in outcome.history)
