"""Deletions that reach a found entry after its first merge, because their host was away (decision 72).

A joining tree *stamps* each found entry that it sends: its version vector gets one more dot. All nodes then know that
an earlier deletion may beat it. Earlier releases keep the dot as any other, and let the entry win.

A stamp's counter is twice its time plus one. A deletion that beats the entry without having seen it adds one more.
"""

from __future__ import annotations

from blake3 import blake3
from msgspec.structs import replace

from l2sync.modtree import Entry, Resolution, as_written, merge
from l2sync.modtree.replicas import lineage
from l2sync.modtree.version import MOST_COUNT

from .first_merge import are_independent, predates


def stamped(found: Entry, wall: int | None) -> Entry:
    """A found entry with its stamp; an earlier one stays. ``wall``: seconds since 1970, None if unknown."""
    if found.version.counter(stamp := _stamp_id(found)):
        return found
    return replace(found, version=found.version.advance(stamp, 2 * max(wall or 0, 0) + 1))


def merge_stamped(mine: Entry | None, theirs: Entry) -> Resolution:
    """Merge by the winner rule, except that a stamped entry loses to a deletion between its last change and its stamp.

    A later deletion can't have made the seed stale. It is of another file that had the same path.
    """
    if mine is not None and mine.deleted != theirs.deleted:
        found, tombstone = (theirs, mine) if mine.deleted else (mine, theirs)
        count = found.version.counter(_stamp_id(found)) if found.found else 0
        stamped_at, is_stamped = divmod(count, 2)
        is_earlier = not stamped_at or (tombstone.deleted_at or 0) <= stamped_at
        if is_stamped and is_earlier and are_independent(found, tombstone) and predates(found, tombstone):
            version = tombstone.version.join(found.version).advance(_stamp_id(found), min(count + 1, MOST_COUNT))
            return Resolution(replace(tombstone, version=version), ())
    return merge(mine, theirs)


def is_revoked(mine: Entry, theirs: Entry) -> bool:
    """Whether their entry deletes a stamped one, although the user who deleted the path had not seen that."""
    if not mine.found or not as_written(theirs).deleted:
        return False
    winner, stamp = merge_stamped(as_written(mine), as_written(theirs)).winner, _stamp_id(mine)
    count = winner.version.counter(stamp)
    return winner.deleted and mine.version.counter(stamp) < count and count % 2 == 0


def _stamp_id(found: Entry) -> int:
    return _stamp_of(found.dot[0])


def _stamp_of(finder: int) -> int:
    """The replica id of a stamp. It follows from the finder's lineage, because a dot may be reissued."""
    return int.from_bytes(blake3(b"found %d" % lineage(finder)).digest(length=8), "big")
