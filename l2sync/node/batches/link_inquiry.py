"""Asks a directory's openers about this node's symbolic links, which the opening's sender lacks (decision 135). Pure.

Normally the sender asks, and then takes the links. This is for one that doesn't, as in a deadlock.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field

from l2sync.frames import Piece
from l2sync.modtree import TreePath, child_path, tree_path

from .probe import Probe, place_of


@dataclass(slots=True)
class LinkInquiry:
    """The question about the links below the openings of one check."""

    links: Mapping[TreePath, Set[bytes]] = field(default_factory=dict)
    """For each link, the digests of the entries that are known not to remove it."""
    probes: list[Probe] = field(default_factory=list)
    """One for each opener that is online."""
    awaited: Sequence[str] = ()
    """See `awaited_hosts`."""
    _outdated: set[TreePath] = field(default_factory=set)

    def update(
        self, links: Mapping[TreePath, Set[bytes]], sessions: list[int], awaited: Sequence[str], numbers: Iterator[int]
    ) -> None:
        """Begin again if the links or the openers' sessions have changed. ``numbers`` yields those of the probes."""
        self.awaited = awaited
        if links != self.links or sessions != [probe.session for probe in self.probes]:
            self.links, self._outdated = links, set()
            self.probes = [Probe(session, next(numbers), list(map(place_of, links))) for session in sessions]

    def take(self, session: int, piece: Piece) -> bool:
        """Returns whether a peer's piece is a reply. Raises InvalidPath."""
        if not any(probe.session == session and probe.take(piece) for probe in self.probes):
            return False
        for child, digest, _ in piece.names:
            path = child_path(tree_path(piece.path), child)
            if path in self.links and any(digest) and digest not in self.links[path]:
                self._outdated.add(path)
        return True

    def clears(self, path: TreePath) -> bool:
        """Whether no opener has removed or replaced a link."""
        is_answered = not self.awaited and all(probe.is_complete for probe in self.probes)
        return is_answered and path in self.links and path not in self._outdated
