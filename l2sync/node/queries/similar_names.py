"""Finds the tree that was meant by a mistyped name.

Pings name trees by hashes only. So the names that are one typo away are hashed, and compared with those.
"""

from __future__ import annotations

import string
from collections.abc import Iterator, Mapping
from functools import lru_cache

from l2sync.frames import tree_tag

_ALPHABET = string.ascii_letters + string.digits + "._-"


@lru_cache(maxsize=16)
def similar_names(name: str) -> Mapping[int, str]:
    """The names that differ from this one by one edit or by case, by their tags."""
    return {tree_tag(other): other for other in _variants(name) if other and other != name}


def _variants(name: str) -> Iterator[str]:
    yield from (name.lower(), name.upper(), name.capitalize(), name.replace("-", "_"), name.replace("_", "-"))
    for at in range(len(name) + 1):
        head, tail = name[:at], name[at:]
        yield head + tail[1:]
        yield head + tail[1:2] + tail[:1] + tail[2:]
        for character in _ALPHABET:
            yield head + character + tail
            yield head + character + tail[1:]
