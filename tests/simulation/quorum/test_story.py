"""Quorums of 1 to 7 hosts keep every promise, whatever breaks."""

from __future__ import annotations

import pytest

from .story import Story, WitnessStory

pytestmark = pytest.mark.slow


@pytest.mark.seeds(quick=20, deep=300)
def test_a_seed_keeps_all_promises(seed: int) -> None:
    Story(seed).tell()


@pytest.mark.seeds(quick=10, deep=100)
def test_one_host_and_a_witness_go_on(seed: int) -> None:
    WitnessStory(seed).tell()
