"""A concurrent touch or edit doesn't undo a `chmod` that narrows a file's rights (decision 16). Real stores."""

from __future__ import annotations

import os

import pytest

from .opened import USER, mode, world, write

__all__ = ["world"]

pytestmark = pytest.mark.slow
LATER = 4_000_000_000


@pytest.mark.parametrize("content", [b"page", b"edited"], ids=["touch", "edit"])
@pytest.mark.parametrize(("bits", "group"), [(0o600, -1), pytest.param(0o640, USER, marks=pytest.mark.root)])
def test_a_later_write_keeps_the_narrower_rights_until_a_user_widens_them(world, content, bits, group):
    pages = [one / "page" for one in world.closed]
    world.away(1)
    os.chown(pages[0], -1, group)
    pages[0].chmod(bits)
    expected = content, LATER, bits, pages[0].stat().st_gid
    world.scan(0)
    world.converge()
    write(pages[1], content, LATER)
    seen = set()
    world.observer = lambda *_: seen.add(mode(pages[0]))
    world.start(world.hosts[1])
    world.converge()
    assert {(one.read_bytes(), one.stat().st_mtime, mode(one), one.stat().st_gid) for one in pages} == {expected}
    assert seen == {bits}
    pages[1].chmod(0o644)
    world.scan(1)
    world.converge()
    assert set(map(mode, pages)) == {0o644}


def test_a_second_edit_that_has_not_seen_the_chmod_is_narrowed_too(world):
    pages = [one / "page" for one in world.closed]
    world.away(0)
    write(pages[1], b"first", LATER)
    world.scan(1)
    world.converge()
    world.away(1)
    pages[0].chmod(0o600)
    world.start(world.hosts[0])
    world.converge()
    write(pages[1], b"second", LATER + 1)
    world.start(world.hosts[1])
    world.converge()
    assert {(one.read_bytes(), mode(one)) for one in pages} == {(b"second", 0o600)}
