"""The recent changes of a tree, and how far each peer has committed them. Times are in ns."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from itertools import islice

from l2sync.modtree import Entry, TreePath, VersionVector

MAX_CHANGES = 50_000
"""A peer that is more changes behind than this has no known position until its digest gives it one."""
_MAX_DIGESTS = 1024
_MAX_CHECKPOINTS = 1024


@dataclass(slots=True)
class _Follower:
    position: int
    """It has all changes up to this position."""
    ahead: dict[TreePath, VersionVector] = field(default_factory=dict)
    """The versions that it has committed out of order."""


class ReplicationLog:
    """Numbers the changes of a tree, and maps a peer's position among them to a time.

    A peer gets a position by announcing a digest that the tree once had, and advances by committing entries. A newer
    version of a path stands for all older ones. Peers are named by their sessions.
    """

    def __init__(self) -> None:
        self._end = 0
        """The position of the last change."""
        self._changes = deque[tuple[TreePath, VersionVector]](maxlen=MAX_CHANGES)
        self._digests: dict[bytes, int] = {}
        self._checkpoints = deque[tuple[int, int]](maxlen=_MAX_CHECKPOINTS)
        """Positions, each with a time before which all that was written to the disk lies at or before it."""
        self._followers: dict[int, _Follower] = {}

    def append(self, entries: Collection[Entry]) -> None:
        """The tree has got these entries, from a scan or from a peer."""
        self._changes.extend((entry.path, entry.version) for entry in entries)
        self._end += len(entries)

    def note_digest(self, digest: bytes) -> None:
        """The tree has this digest now."""
        self._digests.pop(digest, None)
        self._digests[digest] = self._end
        if len(self._digests) > _MAX_DIGESTS:
            del self._digests[next(iter(self._digests))]

    def checkpoint(self, written_before: int) -> None:
        """All that was written to the disk before this time is in the log now."""
        if self._checkpoints and self._checkpoints[-1][0] == self._end:
            written_before = max(written_before, self._checkpoints.pop()[1])
        self._checkpoints.append((self._end, written_before))

    def announced(self, peer: int, digest: bytes) -> None:
        """A peer has announced this digest."""
        if (position := self._digests.get(digest)) is not None:
            follower = self._followers.setdefault(peer, _Follower(position))
            follower.position = max(follower.position, position)
            self._advance(follower)

    def committed(self, peer: int, entries: Iterable[Entry]) -> None:
        """A peer has put these entries in place."""
        if (follower := self._followers.get(peer)) is not None:
            follower.ahead.update((entry.path, entry.version) for entry in entries)
            self._advance(follower)

    def retain(self, peers: Collection[int]) -> None:
        """Forget all peers but these."""
        self._followers = {peer: one for peer, one in self._followers.items() if peer in peers}

    def complete_until(self, peer: int) -> int | None:
        """The time up to which a peer has all that was written; None if no such time is known."""
        if (follower := self._followers.get(peer)) is None:
            return None
        return max((at for position, at in self._checkpoints if position <= follower.position), default=None)

    def _advance(self, follower: _Follower) -> None:
        behind = self._end - follower.position
        if behind <= len(self._changes) and follower.ahead:
            for path, version in reversed(list(islice(reversed(self._changes), behind))):
                if (has := follower.ahead.get(path)) is None or not has.covers(version):
                    break
                follower.position += 1
        if follower.position == self._end or len(follower.ahead) > MAX_CHANGES:
            follower.ahead.clear()
