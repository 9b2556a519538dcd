"""Legal histories with versions that a joining host has found, which the swarm's judge must accept."""

from __future__ import annotations

import pytest

from .swarm.maker import make
from .swarm.run import run


@pytest.mark.deep
@pytest.mark.slow
def test_a_found_file_that_gave_way_to_a_link_stays_a_copy_when_the_link_is_deleted() -> None:
    assert run(make(513832631)).fault is None


@pytest.mark.deep
@pytest.mark.slow
def test_a_found_file_may_stand_when_its_successor_has_lost_to_a_file_that_was_deleted() -> None:
    assert run(make(513832687)).fault is None


@pytest.mark.deep
def test_a_found_directory_stays_deleted_when_its_deletion_merges_with_an_earlier_one() -> None:
    assert run(make(769492819)).fault is None
