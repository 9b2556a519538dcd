"""The rank and the order of a write that changes nothing."""

from __future__ import annotations

import pytest

from l2sync.modtree import POINTER_STRIDE, Entry, merge
from l2sync.modtree.repeats import as_repeat, write_order

from .make import file, nothing, written

FIRST, SECOND = 1 << 36, 1 << 62
ORIGINAL = written(file(b"f", b"text", mtime=5), FIRST)
writers = pytest.mark.parametrize(("renamer", "other"), [(FIRST, SECOND), (SECOND, FIRST)])


def repeat(by: int, mtime: int = 5) -> Entry:
    return as_repeat(written(file(b"f", b"text", mtime), by, POINTER_STRIDE, ORIGINAL))


@writers
def test_it_yields_to_a_change_of_the_mode(renamer: int, other: int) -> None:
    changed = written(file(b"f", b"text", mtime=5, mode=0o664), other, 2, ORIGINAL)
    assert merge(repeat(renamer), changed).winner.dot == changed.dot


@writers
def test_it_beats_the_deletion_of_another_host_s_repeat(renamer: int, other: int) -> None:
    deleted = written(nothing(b"f"), other, POINTER_STRIDE + 1, repeat(other))
    assert not merge(repeat(renamer), deleted).winner.deleted


@writers
def test_a_backdated_edit_becomes_the_copy(renamer: int, other: int) -> None:
    edit = written(file(b"f", b"edited", mtime=4), other, 2, ORIGINAL)
    winner, (copy,) = merge(repeat(renamer), edit)
    assert winner.same_content(ORIGINAL)
    assert copy.same_content(edit)


def test_a_dot_is_not_used_again_for_another_file() -> None:
    assert repeat(FIRST).dot != repeat(FIRST, mtime=6).dot


@pytest.mark.parametrize("renamer", [FIRST, SECOND])
def test_it_is_ordered_among_its_writer_s_pointers(renamer: int) -> None:
    assert repeat(renamer).is_pointer
    assert write_order(repeat(renamer)) == write_order(written(file(b"g"), renamer, POINTER_STRIDE))
