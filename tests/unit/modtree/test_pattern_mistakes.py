"""Patterns that don't say what was meant get the right spelling, and unusual names get no warning."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.modtree.pattern_mistakes import find_mistake, mistakes_in

ROOTS = ["/srv/www"]
MISTAKES = {
    "/srv/www/cache/": ["/cache/"],
    "!/srv/www/a/*.log": ["!/a/*.log"],
    "/srv/www/": [],
    "./media/": ["/media/"],
    "./*.log": ["/*.log"],
    "a//b": ["a/b"],
    "a/../b/": ["/b/"],
    "/srv/www//cache/.": ["/cache/"],
    "../cache": [],
    "*.iso *.mp4": ["*.iso", "*.mp4"],
    "*.iso;*.mp4|*.avi": ["*.iso", "*.mp4", "*.avi"],
    "media/,tmp/": ["media/", "tmp/"],
    ".env, .git, cache/": [".env", ".git", "cache/"],
    "./a/ /srv/www/My Files/": ["/a/", "/My Files/"],
    "*.log !keep.log": ["*.log", "!keep.log"],
    "*.{iso,mp4}": ["*.iso", "*.mp4"],
    '"*.iso", "a b"': ["*.iso", "a b"],
    "*.log  # too large": ["*.log"],
    "  cache/": ["cache/"],
    "cache/,": ["cache/"],
    "var\\cache/": ["var/cache/"],
}
RIGHT = [
    *("My Documents/", "/Photos 2020/*.jpg", "Screenshot *.png", "* (1).*", "* - Copy.*", "*,v", "*.c,v", "v1.2 old/"),
    *("Smith, John/", "example.com backup/", "*.iso\\ *.mp4", "*.[ ,]*.o", "Icon\r", "issue #1", "a\\\\x2db", "{id}"),
    *("/srv/www2/", "/srv/", "**/cache/", "...", ".*", "*.", "/*", "!/docs/", "a\\ "),
]


@pytest.mark.parametrize(("pattern", "meant"), MISTAKES.items())
def test_a_mistake_is_spelt_right(pattern: str, meant: list[str]) -> None:
    found = find_mistake(pattern, ROOTS)
    assert found is not None and list(found.meant) == meant
    assert not any(find_mistake(one, ROOTS) for one in meant)


@pytest.mark.parametrize("pattern", RIGHT)
def test_an_unusual_name_is_no_mistake(pattern: str) -> None:
    assert find_mistake(pattern, ROOTS) is None


@given(st.lists(st.sampled_from([bytes([one]) for one in b'a./*, \t\\[]{}!#"\n\xff']), max_size=20).map(b"".join))
def test_any_file_gives_text(text: bytes) -> None:
    assert all(one.encode().startswith(b"line ") for one in mistakes_in(text, ROOTS))
