"""The paths that peers could not put in place, as they say themselves."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from l2sync.frames import Done, Stage
from l2sync.modtree import TreePath, VersionVector
from l2sync.node.tree.pending_set import Reason
from l2sync.node.tree.shared_tree import SharedTree

from .outgoing_batch import OutgoingBatch

_MOST_REFUSED = 1000
"""Limit of the paths that are kept of one peer."""
_WAITS = "it has arrived there, but waits for other changes"


def is_fault(reason: str) -> bool:
    """Whether a peer's reason is a fault. For any other wait, peers give one of two texts that all releases know."""
    return reason not in (Reason.CATCH_UP.value, Reason.DIRECTORY.value)


class _Refusal(NamedTuple):
    reason: str
    version: VersionVector


class RefusedPaths:
    """Keeps of each online peer the paths that it could not put in place, with the reason that it gave last."""

    def __init__(self) -> None:
        self._by_peer: dict[int, dict[tuple[str, TreePath], _Refusal]] = {}
        self._withdrawn: dict[tuple[str, TreePath], None] = {}
        """Paths whose last version was withdrawn from its batch, oldest first."""

    def note_withdrawn(self, shared: SharedTree, paths: Iterable[TreePath]) -> set[TreePath]:
        """The entries of these paths were withdrawn from a batch, so that peers may lack them.

        Returns those of the paths whose version before was not withdrawn.
        """
        first = {path for path in paths if (shared.name, path) not in self._withdrawn}
        self._withdrawn.update(((shared.name, path), None) for path in sorted(first))
        for key in list(self._withdrawn)[:-_MOST_REFUSED]:
            del self._withdrawn[key]
        return first

    def note(self, peer: int, batch: OutgoingBatch, message: Done) -> None:
        """A peer has staged or committed a batch, but for the paths that its message names."""
        known = self._by_peer.setdefault(peer, {})
        if message.stage is Stage.COMMITTED and (known or self._withdrawn):
            for path in batch.entries.paths:
                known.pop((batch.shared.name, path), None)
                if path not in batch.withdrawn:
                    self._withdrawn.pop((batch.shared.name, path), None)
        sent = {bytes(entry.path): entry for entry in batch.entries} if message.failed else {}
        for raw, reason in message.failed:
            if (entry := sent.get(raw)) is not None and len(known) < _MOST_REFUSED:
                known[batch.shared.name, entry.path] = _Refusal(reason, entry.version)

    def of(self, shared: SharedTree, peer: int) -> dict[TreePath, str]:
        """The paths of a tree that a peer could not put in place, with its reasons. There may be more than these."""
        known = self._by_peer.get(peer, {}).items()
        return {path: refusal.reason for (tree, path), refusal in known if tree == shared.name}

    def first(self, shared: SharedTree, peer: int) -> tuple[TreePath, str, int] | None:
        """The path of `of` to show to users, its reason, and the number of all. A fault goes before a mere wait."""
        if not (refused := self.of(shared, peer)):
            return None
        path = min(refused, key=lambda path: (not is_fault(refused[path]), path))
        return path, refused[path] if is_fault(refused[path]) else _WAITS, len(refused)

    def is_current(self, shared: SharedTree, peer: int, path: TreePath) -> bool:
        """Whether a peer has refused the version that the path has now."""
        refusal = self._by_peer.get(peer, {}).get((shared.name, path))
        return refusal is not None and (entry := shared.tree.get(path)) is not None and entry.version == refusal.version

    def has(self, shared: SharedTree, path: TreePath) -> bool:
        """Whether any peer could not put this path in place, or did not get its content."""
        key = shared.name, path
        return key in self._withdrawn or any(key in refused for refused in self._by_peer.values())

    def forget(self, peer: int) -> None:
        """A peer is offline."""
        self._by_peer.pop(peer, None)
