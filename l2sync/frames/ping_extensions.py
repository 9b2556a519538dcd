"""Extensions of a ping: the sender's protocol features, and the options, pause, epoch and joining of each of its trees.

A ping has no spare field, and its parser refuses trailing bytes. So each extension is a `TreeState` under a tag that
is no tree's. Agents that don't know the extension skip it, as they skip any tree that they don't have.
"""

from collections.abc import Iterable
from enum import IntFlag
from functools import cache
from typing import NamedTuple

from blake3 import blake3

from .ping_ack import TreeState


class Feature(IntFlag):
    """What a node's protocol has beyond that of the first release. At most 32 bits; none is ever used again."""

    CATCH_UP = 0x01
    """It brings a node that is behind up to date in the order of the changes."""
    WITHDRAW_ENTRIES = 0x08
    """It commits a batch without the entries that a ``gone`` message names."""
    TREE_OPTIONS = 0x8000
    """It announces the options and the pauses of its trees, and reads those of others."""
    WAITING_PATHS = 0x40
    """It reads the ``waiting`` payload of an updtree."""


# Later features are constants, because a member of `Feature` would be an exported name.
ANNOUNCE_GRANTS = Feature(0x100)
"""A node sends a user's lock again with logical time 0 as soon as that is granted."""
POSITIONS = Feature(0x200)
"""A node reads the ``positions`` payload of an updtree, and announces the epochs of its trees."""
CLOSED_ANCESTORS = Feature(0x400)
"""A node's batches carry the closed directories above their living entries."""
CALLS = Feature(0x800)
"""A node reads the ``call`` payload of an updtree."""
PARTIAL_TREES = Feature(0x1000)
"""A node compares trees with a peer that excludes paths."""
BACKLOGS = Feature(0x2000)
"""A node sends and reads the ``backlog`` and ``tree_size`` payloads of an updtree."""
MOVES = Feature(0x4000)
"""A node derives the entries of a moved directory from those of its tops."""
SUBTREES = Feature(0x10000)
"""A node reads the marks of the batches that bring one new subtree."""

_UNNAMED = SUBTREES | MOVES | BACKLOGS | PARTIAL_TREES | CALLS | ANNOUNCE_GRANTS | POSITIONS | CLOSED_ANCESTORS
ALL_FEATURES = Feature(sum(Feature)) | _UNNAMED
"""The features of this agent."""


class TreeOption(IntFlag):
    """Options of a tree on which nodes must agree to sync it. At most 15 bits; none is ever used again."""

    OWNERS_BY_NAME = 0x01
    """``owners = "name"``"""
    CONFLICTS_ASIDE = 0x02
    """``conflicts = "aside"``"""


NO_OPTIONS = TreeOption(0)
PARTIAL = 0x8000
"""Among a note's options, it keeps agents of 0.2.0 from syncing with a partial host. `note_in` drops it."""


class TreeNote(NamedTuple):
    """What a node announces of a tree besides its state. It is left out of pings if all fields have their defaults."""

    options: TreeOption = NO_OPTIONS
    paused_until: int | None = None
    """When a user's pause ends, in seconds since 1970; 0: when he resumes the tree; None: no user has paused it."""


NO_NOTE = TreeNote()


def _tag(data: bytes) -> int:
    return int.from_bytes(blake3(data).digest(length=8), "big")


def tree_tag(name: str, options: TreeOption = NO_OPTIONS) -> int:
    """The number that names a tree in frames.

    It depends on the options, so that no node takes an entry from one whose entries mean something else.
    """
    return _tag(name.encode() + (b"\0options" + options.to_bytes(4, "big") if options else b""))


def note_tag(name: str) -> int:
    """The tag of the `TreeNote` of a tree. No tree has it, because no name has a NUL."""
    return _tag(name.encode() + b"\0note")


_FEATURES_TAG = _tag(b"\0features")
_NO_DIGEST = bytes(16)
_PAUSED = 0x01
_EPOCH_MASK = _tag(b"\0epoch")


def features_state(features: Feature) -> TreeState:
    """The extension that announces a node's features."""
    return TreeState(_FEATURES_TAG, _NO_DIGEST, int(features), 0)


def features_in(states: tuple[TreeState, ...]) -> Feature:
    """The features that a ping's tree states announce, without those that this agent doesn't know."""
    bits = next((state.entries for state in reversed(states) if state.tree == _FEATURES_TAG), 0)
    return Feature(bits & int(ALL_FEATURES))


def joining_state(name: str) -> TreeState:
    """The extension which announces that a tree has not joined the cluster's, so that it says nothing about that."""
    return TreeState(_joining_tag(name), _NO_DIGEST, 0, 0)


def is_joining(states: Iterable[TreeState], name: str) -> bool:
    """Whether a ping's tree states have the `joining_state` of a tree."""
    tag = _joining_tag(name)
    return any(state.tree == tag for state in states)


@cache
def _joining_tag(name: str) -> int:
    return _tag(name.encode() + b"\0joining")


def note_state(tag: int, note: TreeNote) -> TreeState:
    """The extension that announces a tree's note. ``tag``: the tree's `note_tag`."""
    return TreeState(
        tag, _NO_DIGEST, int(note.options), _PAUSED * (note.paused_until is not None), note.paused_until or 0
    )


def note_in(states: Iterable[TreeState], tag: int) -> TreeNote:
    """The note that a ping's tree states have under this `note_tag`; the default one if they have none."""
    for state in states:
        if state.tree == tag:
            return TreeNote(TreeOption(state.entries & PARTIAL - 1), state.replica if state.state & _PAUSED else None)
    return NO_NOTE


def epoch_state(tag: int, epoch: int) -> TreeState:
    """The extension that announces how often a tree has lost something in this session. ``tag``: its `tree_tag`."""
    return TreeState(tag ^ _EPOCH_MASK, _NO_DIGEST, epoch, 0)


def epoch_in(states: Iterable[TreeState], tag: int) -> int:
    """The epoch that a ping's tree states have for this `tree_tag`; 0 if they have none."""
    return next((state.entries for state in states if state.tree == tag ^ _EPOCH_MASK), 0)
