"""The recent changes of a tree, and how far each peer has committed them. Times are in ns."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

from l2sync.base.bounded_dict import BoundedDict
from l2sync.modtree import Entry, TreePath, VersionVector

MAX_CHANGES = 50_000
"""A peer that is more changes behind than this has no known offset until its digest gives it one."""
_MAX_DIGESTS = 1024
_MAX_CHECKPOINTS = 1024


class Checkpoint(NamedTuple):
    """The changes up to ``offset`` contain all that was written to the disk before ``until``.

    ``sequence`` numbers it in the tree's history: it is the first time for which that was known.
    """

    offset: int
    sequence: int
    until: int


@dataclass(slots=True)
class _Follower:
    offset: int
    """It has all changes up to this offset."""
    epoch: int
    ahead: dict[TreePath, VersionVector] = field(default_factory=dict)
    """The versions that it has committed out of order."""


class ReplicationLog:
    """Numbers the changes of a tree, and maps a peer's offset among them to a checkpoint.

    A peer gets an offset by announcing a digest that the tree once had, and advances by committing entries. A newer
    version of a path stands for all older ones. Peers are named by their sessions.
    """

    def __init__(self) -> None:
        self._end = 0
        """The offset of the last change."""
        self._changes = deque[tuple[TreePath, VersionVector]](maxlen=MAX_CHANGES)
        self._digests = BoundedDict[bytes, int](_MAX_DIGESTS)
        self._checkpoints = deque[Checkpoint](maxlen=_MAX_CHECKPOINTS)
        """Their times strictly increase."""
        self._skipped = 0
        self._followers: dict[int, _Follower] = {}

    def append(self, entries: Collection[Entry]) -> None:
        """The tree has got these entries, from a scan or from a peer."""
        self._changes.extend((entry.path, entry.version) for entry in entries)
        self._end += len(entries)

    def note_digest(self, digest: bytes) -> None:
        """The tree has this digest now."""
        self._digests[digest] = self._end

    def checkpoint(self, written_before: int) -> None:
        """All that was written to the disk before this time is in the log now."""
        last = self.latest()
        if last is not None and written_before <= last.until:
            return
        if last is not None and last.offset == self._end and last.sequence > self._skipped:
            self._checkpoints[-1] = last._replace(until=written_before)
        else:
            self._checkpoints.append(Checkpoint(self._end, written_before, written_before))

    def skip_to(self, sequence: int) -> None:
        """This sequence number was issued without a checkpoint. Checkpoints up to it are not extended any more."""
        self._skipped = sequence

    def latest(self) -> Checkpoint | None:
        """The last checkpoint; None if there is none."""
        return self._checkpoints[-1] if self._checkpoints else None

    def covered_until(self, sequence: int) -> int:
        """The time up to which a holder of this sequence number has all that was written."""
        return max(sequence, next((one.until for one in reversed(self._checkpoints) if one.sequence <= sequence), 0))

    def announced(self, peer: int, digest: bytes, epoch: int = 0) -> None:
        """A peer has announced this digest. What it had in another epoch no longer counts."""
        if peer in self._followers and self._followers[peer].epoch != epoch:
            del self._followers[peer]
        if (offset := self._digests.get(digest)) is not None:
            follower = self._followers.setdefault(peer, _Follower(offset, epoch))
            follower.offset = max(follower.offset, offset)
            self._advance(follower)

    def committed(self, peer: int, entries: Iterable[Entry]) -> None:
        """A peer has put these entries in place."""
        if (follower := self._followers.get(peer)) is not None:
            follower.ahead.update((entry.path, entry.version) for entry in entries)
            self._advance(follower)

    def retain(self, peers: Collection[int]) -> None:
        """Forget all peers but these."""
        self._followers = {peer: one for peer, one in self._followers.items() if peer in peers}

    def reached(self, peer: int, epoch: int) -> Checkpoint | None:
        """The last checkpoint of which a peer has everything in this epoch; None if none is known."""
        if (follower := self._followers.get(peer)) is None or follower.epoch != epoch:
            return None
        return next((one for one in reversed(self._checkpoints) if one.offset <= follower.offset), None)

    def _advance(self, follower: _Follower) -> None:
        behind = self._end - follower.offset
        if behind <= len(self._changes) and follower.ahead:
            for path, version in reversed(list(islice(reversed(self._changes), behind))):
                if (has := follower.ahead.get(path)) is None or not has.covers(version):
                    break
                follower.offset += 1
        if follower.offset == self._end or len(follower.ahead) > MAX_CHANGES:
            follower.ahead.clear()
