"""A directory's vector tells whether a user has opened it after its closings."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from l2sync.modtree import VersionVector, merge
from l2sync.modtree.attribute_clock import is_deliberate, with_attribute_clock
from l2sync.modtree.version import MOST_DOTS

from .make import file, folder, written

A, B, C = (number << 40 for number in (1, 2, 3))


def chmod(old, by, count, *modes):
    """The last of a replica's versions with these modes. ``count``: the number of its first write."""
    for number, mode in enumerate(modes, count):
        old = with_attribute_clock(written(replace(folder(b"d"), mode=mode), by, number, old), old)
    return old


def public(dots):
    """A public directory that so many replica ids have written, the last with the number 999."""
    version = VersionVector((C + number, 999 - number) for number in range(dots))
    return replace(written(folder(b"d"), C, 999), version=version)


@pytest.mark.parametrize("dots", [1, MOST_DOTS])
def test_an_opening_counts_only_for_the_closings_that_it_has_seen(dots):
    closed = chmod(public(dots), B, 1000, 0o700)
    assert is_deliberate(closed, chmod(closed, A, 1002, 0o755))
    assert not is_deliberate(closed, chmod(public(dots), A, 1002, 0o700, 0o755))


def test_a_directory_in_the_place_of_a_file_with_its_mode_is_a_closing():
    before = written(file(b"d", mode=0o700), C)
    assert not is_deliberate(chmod(before, B, 1, 0o700), chmod(before, A, 1, 0o700, 0o755))


def test_a_closing_after_a_forgotten_deletion_is_a_new_one():
    opened = chmod(None, B, 1, 0o700, 0o755)
    assert not is_deliberate(chmod(None, B, 4, 0o700), opened)


def test_an_opening_to_the_group_does_not_count_for_a_public_winner():
    closed = chmod(public(1), B, 1, 0o700)
    for_group = chmod(closed, A, 1, 0o750)
    winner = merge(for_group, chmod(public(1), C, 1000, 0o775, 0o2775, 0o2755)).winner
    assert winner.mode == 0o2755
    assert is_deliberate(closed, for_group) and not is_deliberate(closed, winner)
