"""Given the model of a quorum, when spin tries every order of events, then nothing that is decided changes."""

from __future__ import annotations

from pathlib import Path

import pytest

from .spin import check

pytestmark = pytest.mark.deep

WORLDS = {
    "three members, of which one crashes": "-DCRASHES=1",
    "two and a witness, and one crashes": "-DWITNESS=2 -DCRASHES=1",
    "three stand for three instances": "-DINSTANCES=3 -DPLACES=1 -DCRASHES=0",
    "one of three leaves": "-DTHEN=3 -DCRASHES=0",
    "a third comes, and one crashes": "-DMEMBERS=3 -DTHEN=7 -DCRASHES=1",
    "one of two leaves, and one crashes": "-DMEMBERS=3 -DTHEN=2 -DCRASHES=1",
}


@pytest.mark.parametrize("world", WORLDS)
def test_a_place_has_one_value_for_ever_and_who_stands_unopposed_gets_on(world: str, tmp_path: Path) -> None:
    assert check("consensus.pml", WORLDS[world], "", tmp_path, "-O1") == ""


CHANGED = "now_known"
"""In the assertion that a place does not change."""
TWO_MASTERS = "ruled["
"""In the assertion that no instance has two masters."""

FAULTS = {
    "SMALL_MAJORITY": ("-DMEMBERS=3 -DCRASHES=0", TWO_MASTERS),
    "VOTE_TWICE": ("-DCRASHES=0", TWO_MASTERS),
    "VOTE_FORGOTTEN": ("-DCRASHES=1", TWO_MASTERS),
    "VALUE_FORGOTTEN": ("-DCRASHES=1", CHANGED),
    "STAGED_DROPPED": ("-DCRASHES=0", CHANGED),
    "ANY_STAGED": ("-DCRASHES=0", CHANGED),
    "OWN_VOTE_FIRST": ("-DCRASHES=1", CHANGED),
    "LOST_LOG_VOTES": ("-DCRASHES=1", TWO_MASTERS),
    "FORGETS_EARLY": ("-DMEMBERS=3 -DTHEN=2 -DCRASHES=0", "gone["),
    "TWO_AT_ONCE": ("-DMEMBERS=1 -DTHEN=7 -DCRASHES=1", TWO_MASTERS),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_is_found(fault: str, tmp_path: Path) -> None:
    flags, what = FAULTS[fault]
    found = check("consensus.pml", f"{flags} -DFAULT_{fault}", "", tmp_path)
    assert "assertion violated" in found and what in found
