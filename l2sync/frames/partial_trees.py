"""The extensions of a ping for trees of which a host has only a part (decision 150). See `ping_extensions`.

To older agents such a tree looks paused, with an option that they don't know. So they neither wait for the host, nor
count it as a copy. Its real state travels with its patterns.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import lru_cache

from blake3 import blake3

from .ping_ack import TreeState

_PATTERNS_TAG = int.from_bytes(blake3(b"\0exclude").digest(length=8), "big")
_CHUNK = 16


def pattern_states(state: TreeState, patterns: bytes) -> Iterator[TreeState]:
    """The extensions that carry a tree's real state, and its patterns in place of digests."""
    for at in range(0, len(patterns), _CHUNK):
        yield TreeState(_PATTERNS_TAG, patterns[at : at + _CHUNK].ljust(_CHUNK, b"\0"), 0, state.state, state.tree)


def split_patterns(states: tuple[TreeState, ...]) -> tuple[tuple[TreeState, ...], dict[int, bytes]]:
    """A ping's tree states as they really are, and the patterns of its partial trees by tag."""
    patterns, real = dict[int, bytes](), dict[int, int]()
    for one in states:
        if one.tree == _PATTERNS_TAG:
            patterns[one.replica] = patterns.get(one.replica, b"") + one.digest.rstrip(b"\0")
            real[one.replica] = one.state
    if not patterns:
        return states, patterns
    others = (one for one in states if one.tree != _PATTERNS_TAG)
    return tuple(replace(one, state=real[one.tree]) if one.tree in real else one for one in others), patterns


@lru_cache(256)
def projection_tag(tag: int, patterns: bytes) -> int:
    """The tag under which a node announces its tree without the paths that a peer's patterns exclude."""
    return tag ^ int.from_bytes(blake3(b"\0projection" + patterns).digest(length=8), "big")
