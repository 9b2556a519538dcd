"""Deletions that reach a found entry after its first merge, because their host was away (decision 72).

A joining tree *stamps* each found entry that it sends: its version vector gets one more dot. All nodes then know that
an older deletion may beat it. Earlier releases keep the dot as any other, and let the entry win.
"""

from __future__ import annotations

from blake3 import blake3
from msgspec.structs import replace

from l2sync.modtree import Entry, Resolution, as_written, merge
from l2sync.modtree.replicas import lineage

from .first_merge import are_independent, predates

_SENT, _REVOKED = 1, 2
"""The counters of a stamp: the entry was sent in a first merge; a deletion that had not seen it has beaten it."""


def stamped(found: Entry) -> Entry:
    """A found entry with its stamp."""
    return replace(found, version=found.version.advance(_stamp_id(found), _SENT))


def merge_stamped(mine: Entry | None, theirs: Entry) -> Resolution:
    """Merge by the winner rule, except that a stamped entry loses to a deletion that is no older."""
    if mine is not None and mine.deleted != theirs.deleted:
        found, tombstone = (theirs, mine) if mine.deleted else (mine, theirs)
        is_stamped = found.found and found.version.counter(_stamp_id(found)) == _SENT
        if is_stamped and are_independent(found, tombstone) and predates(found, tombstone):
            version = tombstone.version.join(found.version).advance(_stamp_id(found), _REVOKED)
            return Resolution(replace(tombstone, version=version), ())
    return merge(mine, theirs)


def is_revoked(mine: Entry, theirs: Entry) -> bool:
    """Whether their entry deletes a stamped one, although the user who deleted the path had not seen that."""
    if not mine.found or not as_written(theirs).deleted:
        return False
    winner, stamp = merge_stamped(as_written(mine), as_written(theirs)).winner, _stamp_id(mine)
    return winner.deleted and mine.version.counter(stamp) < winner.version.counter(stamp) == _REVOKED


def _stamp_id(found: Entry) -> int:
    """The replica id of a stamp. It follows from the finder's lineage, because a dot may be reissued."""
    return int.from_bytes(blake3(b"found %d" % lineage(found.dot[0])).digest(length=8), "big")
