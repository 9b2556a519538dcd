"""Symbolic links are followed by the entries of the index, and never out of the tree."""

from __future__ import annotations

import pytest

from l2sync.agent.control.followed_links import Followed, follow
from l2sync.modtree import Entry, Kind, TreePath

LINKS = {
    "current": "releases/42",
    "live": "./current/",
    "absolute": "/srv/www/live",
    "resolved": "/data//www/releases/41",
    "around": "../../../data/./www/current",
    "releases/42/uploads": "../../shared/uploads",
    "sibling": "current/../41",
    "self": ".",
    "etc": "/etc",
    "up": "..",
    "similar": "/srv/www2",
    "unknown": "/tmp/../srv/www",
    "private": ".l2sync/versions",
    "ping": "pong",
    "pong": "ping/x",
}


def followed(path: str, follow_last: bool = False) -> Followed:
    entries = {
        name.encode(): Entry(TreePath(name.encode()), Kind.LINK, target=to.encode()) for name, to in LINKS.items()
    }
    return follow("www", entries.get, (b"/srv/www", b"/data/www"), TreePath(path.encode()), follow_last)


@pytest.mark.parametrize(
    ("path", "real"),
    [
        ("releases/42/a", "releases/42/a"),
        ("current", "current"),
        ("current/uploads", "releases/42/uploads"),
        ("current/uploads/a", "shared/uploads/a"),
        ("absolute/a", "releases/42/a"),
        ("resolved/a", "releases/41/a"),
        ("around/a", "releases/42/a"),
        ("sibling/a", "releases/41/a"),
        ("self/self/a", "a"),
        ("up/www/a", "a"),
    ],
)
def test_the_real_path(path: str, real: str) -> None:
    assert followed(path).real == real.encode()


def test_each_name_on_the_way_is_listed() -> None:
    assert followed("absolute", follow_last=True).names == (b"absolute", b"live", b"current", b"releases/42")
    assert followed("self", follow_last=True).names == (b"self", b"")


@pytest.mark.parametrize("link", ["etc", "up", "similar", "unknown", "private", "ping"])
def test_a_dead_end_keeps_the_literal_path(link: str) -> None:
    found = followed(f"{link}/a")
    assert found.names == (f"{link}/a".encode(),)
    assert found.dead_end.startswith(f"www:{link} ")
    assert ("loop" in found.dead_end) == (link == "ping")
