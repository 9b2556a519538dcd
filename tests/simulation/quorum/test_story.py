"""Quorums of 1 to 7 hosts keep every promise, whatever breaks; and planted bugs are found."""

from __future__ import annotations

import pytest

from .judge import Broken
from .plants import PLANTS, planted
from .story import Story, WitnessStory

pytestmark = pytest.mark.slow


@pytest.mark.seeds(quick=20, deep=300)
def test_a_seed_keeps_all_promises(seed: int) -> None:
    Story(seed).tell()


@pytest.mark.seeds(quick=10, deep=100)
def test_one_host_and_a_witness_go_on(seed: int) -> None:
    WitnessStory(seed).tell()


def test_a_witness_that_withholds_its_state_is_found() -> None:
    with planted("state-withheld"), pytest.raises(Broken, match="and the witness are up"):
        for seed in range(10):
            WitnessStory(seed).tell()


SHORT = {"forget-early", "identity-in-memory", "parts-misplaced", "stale-read", "state-withheld", "vote-in-memory"}
"""Another test here has a short story for each."""


@pytest.mark.parametrize("bug", sorted(set(PLANTS) - SHORT))
def test_a_planted_bug_is_found(bug: str) -> None:
    """With the first seeds."""
    with planted(bug), pytest.raises(Broken):
        for seed in range(300):
            Story(seed).tell()
