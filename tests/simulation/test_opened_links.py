"""Symbolic links in a directory that is opened. Real stores."""

from __future__ import annotations

import os

import pytest

from .opened import mode, world

__all__ = ["world"]

OPENER, BEHIND, THIRD = range(3)


def target(link):
    return os.readlink(link) if link.is_symlink() else None


@pytest.mark.sampled
@pytest.mark.parametrize("how", ["delete", "replace"])
@pytest.mark.parametrize("via", ["opener", "third node"])
def test_a_link_that_was_removed_before_the_opening_shows_on_no_host(world, how, via):
    link = world.closed[OPENER] / "sub/link"
    world.hidden.clear()
    link.symlink_to("secret")
    world.scan(OPENER)
    world.converge()
    world.away(BEHIND)

    def check(host, _):
        closed = world.closed[host.number]
        assert mode(closed) == 0o700 or target(closed / "sub/link") != "secret", f"{host.name} shows the link"

    world.observer = check
    link.unlink()
    if how == "replace":
        link.symlink_to("public")
    world.closed[OPENER].chmod(0o755)
    world.scan(OPENER)
    world.converge()
    if via == "third node":
        world.away(OPENER)
    world.start(world.hosts[BEHIND])
    world.converge()
    expected = 0o755, "public" if how == "replace" else None
    assert {(mode(one), target(one / "sub/link")) for one in world.closed} == {expected}


@pytest.mark.system
def test_a_link_that_the_opener_never_had_does_not_wait_for_it(world):
    world.hidden.clear()
    world.away(BEHIND)
    (world.closed[BEHIND] / "link").symlink_to("page")
    world.closed[OPENER].chmod(0o755)
    world.scan(OPENER)
    world.converge()
    world.away(OPENER)
    world.start(world.hosts[BEHIND])
    world.converge(10)
    assert {(mode(one), target(one / "link")) for one in world.closed[BEHIND:]} == {(0o755, "page")}
