"""Which symbolic links wait for held files."""

import pytest

from l2sync.modtree import Kind, Observation
from l2sync.modtree.order import links_to


def waiting(*links):
    seen = [Observation(path=path, kind=Kind.LINK, target=target) for path, target in links]
    return [one.path for one in links_to([b"d/s/new"], seen)]


@pytest.mark.parametrize("target", [b"d/s/new", b"d/s", b"d", b"./x/../d/s/", b"/srv/www/d/s/new"])
def test_a_link_to_the_file_or_a_directory_above_it_waits(target):
    assert waiting((b"l", target)) == [b"l"]


@pytest.mark.parametrize("target", [b"d/s/old", b"e", b"..", b"/usr/share/d/y", b"/"])
def test_a_link_to_anything_else_goes_on(target):
    assert waiting((b"l", target)) == []


def test_a_link_to_a_directory_with_a_waiting_link_waits_too():
    assert waiting((b"v2/shared", b"../d/s/new"), (b"current", b"v2"), (b"last", b"v1")) == [b"v2/shared", b"current"]
