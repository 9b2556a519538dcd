"""The fuzz targets of the UDP link, on their seeds and on random mutations of them (see tools/fuzz)."""

from __future__ import annotations

from random import Random

import pytest

from tests.rig.fuzzing.beacon_targets import SEEDS, TARGETS, FuzzedNeighbors

from .test_surfaces import mutated


@pytest.mark.slow
@pytest.mark.parametrize("name", TARGETS)
def test_the_seeds_and_some_mutations_of_them_do_no_harm(name: str) -> None:
    seeds, rng = list(SEEDS[name]()), Random(7)
    for data in [*seeds, *(mutated(rng.choice(seeds), rng) for _ in range(400))]:
        TARGETS[name](data)


def test_each_seed_validates_members_so_that_its_mutations_can() -> None:
    for seed in SEEDS["neighbors"]():
        fuzzed = FuzzedNeighbors()
        fuzzed.run(seed)
        assert [one.is_mutual for one in fuzzed.table.members] == [True, True]
