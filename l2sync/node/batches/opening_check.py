"""Finds the entries that a peer has changed below directories that it opens (decision 135). Pure.

The peer's side is read by *probes*: pieces whose digests are all zeros. Every release replies to them with its own
pieces, and sends nothing else.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import TypeAlias

from blake3 import blake3

from l2sync.base.time_units import SECOND
from l2sync.frames import Digests, Piece
from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    Order,
    TreePath,
    VersionVector,
    ancestors,
    child_path,
    pack_entry,
    parent,
    tree_path,
)
from l2sync.modtree import Piece as TreePiece
from l2sync.node.tree.shared_tree import SharedTree

from .closed_ancestors import NOT_OWNER, is_marked
from .merge_plan import MergePlan

_Place: TypeAlias = tuple[TreePath, bytes]
"""A directory, and a prefix of the hashes of its children's names."""
_DIGEST = 16
_ZEROS = tuple((nibble, bytes(_DIGEST)) for nibble in range(16))
_PLACES_PER_MESSAGE = 15
"""Each may be answered by 16 pieces, and a reply has at most 256."""
_MAX_AWAITED = 4 * _PLACES_PER_MESSAGE
_MAX_PARTS = 16 * _MAX_AWAITED
_MAX_PREFIX = 16
_DEADLOCK_TIMEOUT = 10 * SECOND


def is_probe(message: Digests) -> bool:
    """Whether a peer only wants this node's pieces of these places."""
    return 0 < len(message.pieces) <= _PLACES_PER_MESSAGE + 1 and all(one.buckets == _ZEROS for one in message.pieces)


@dataclass(slots=True)
class _Difference:
    """A path that exists here, and that the peer has in another version.

    It is settled when the peer has merged ``mine``, and this node the result. The first step matters only for a file,
    which the peer may restrict. Later writes of either node don't count, so that a busy file holds up nothing.
    """

    mine: VersionVector
    digest: bytes = b""
    """That of the peer's entry; empty if it had none."""
    theirs: VersionVector | None = None
    """The first version from the peer that includes ``mine``."""


@dataclass(slots=True)
class OpeningCheck:
    """Compares all that is below the directories which one batch opens with the tree of its sender.

    ``number`` tells it from the node's other checks. Times are in ns.
    """

    shared: SharedTree
    session: int
    number: int
    openings: dict[TreePath, Entry]
    """The widest permissions for which the result holds."""
    began: int
    sends_only: bool
    """Whether the peer merges nothing."""
    due: int = 0
    """When the next request may be sent."""
    deferred: dict[TreePath, Entry] = field(default_factory=dict)
    """The openings that their sender has committed, and this node has not."""
    withheld: set[TreePath] = field(default_factory=set)
    """New content for those of them that also keep somebody out."""
    _differences: dict[TreePath, _Difference] = field(default_factory=dict)
    _places: list[_Place] = field(default_factory=list)
    _awaited: set[_Place] = field(default_factory=set)
    _echoed: bool = False
    """Whether the peer has replied. Its pieces before that may be older than the opening."""

    def __post_init__(self) -> None:
        for path in self.openings:
            if path == ROOT:  # a piece of the whole root would begin a round of anti-entropy
                self._places += _parts((ROOT, b""))
            elif self.openings.keys().isdisjoint(ancestors(path)):
                self._places.append((path, b""))

    @property
    def is_listed(self) -> bool:
        """Whether all differences are known."""
        return not self._places and not self._awaited

    @property
    def _echo(self) -> _Place:
        return ROOT, b"%016x" % self.number

    def probes(self, again: bool) -> list[Digests]:
        """The messages to send now. ``again``: also if replies are missing."""
        if self._awaited and not again:
            return []
        while self._places and len(self._awaited) < _MAX_AWAITED:
            self._awaited.add(self._places.pop())
        places = sorted(self._awaited)
        runs = (places[at : at + _PLACES_PER_MESSAGE] for at in range(0, len(places), _PLACES_PER_MESSAGE))
        return [Digests(tuple(Piece(*place, 0, _ZEROS, ()) for place in (self._echo, *run))) for run in runs]

    def compare(self, piece: Piece) -> bool:
        """Take a piece from the peer. Returns whether it replies to a probe. Raises InvalidPath."""
        place = tree_path(piece.path), piece.prefix
        if place == self._echo:
            self._echoed = True
            return True
        whole = place[0], place[1][:-1]
        if self._echoed and place not in self._awaited and whole in self._awaited and len(self._awaited) < _MAX_PARTS:
            self._awaited.remove(whole)
            self._awaited.update(_parts(whole))
        if not self._echoed or place not in self._awaited:
            return False
        self._awaited.remove(place)
        tree = self.shared.tree
        digests = {tree_path(child_path(place[0], child)): digest for child, digest, _ in piece.names}
        found = tree.differences(TreePiece(*place, piece.total, piece.buckets, piece.names), listed=False)
        self._places += (one for one in found.deeper if len(one[1]) < _MAX_PREFIX and tree.has_children(one[0]))
        for path in found.offer:
            if any(digests.get(path, b"")):
                self._add(tree.get(path), digests[path])
        is_stale = self.shared.stale_rejoin is not None
        for top in found.lacking if is_stale or tree.conflicts else ():
            # The peer has never seen these, unless it has forgotten their deletion. But a copy may be of what it has.
            for path in tree.paths(top):
                if is_stale or path in tree.conflicts:
                    self._add(tree.get(path))
        return True

    def _add(self, mine: Entry | None, digest: bytes = b"") -> None:
        if mine is not None and not mine.deleted:
            self._differences.setdefault(mine.path, _Difference(mine.version, digest))

    def note_listed(self, entries: Iterable[Entry]) -> None:
        """The peer has sent these entries."""
        for entry in entries if self._differences else ():
            one = self._differences.get(entry.path)
            if one is None or one.theirs is not None:
                continue
            mine = self.shared.tree.get(entry.path)
            may_restrict = mine is not None and mine.kind is Kind.FILE and (entry.deleted or not self.sends_only)
            if not may_restrict or entry.version.covers(one.mine):
                one.theirs = entry.version

    def note_conflicts(self, entries: Iterable[Entry], plan: MergePlan) -> None:
        """These entries are merged by this plan. The peer has to see the results of its conflicts, too."""
        for entry in entries if self._differences else ():
            one = self._differences.get(entry.path)
            mine = None if one is None else plan.standing(entry.path)
            if one is not None and mine is not None and mine.version.compare(entry.version) is Order.CONCURRENT:
                one.mine, one.theirs = mine.version, None
        for copies in plan.conflict_copies.values():
            for path in sorted(copies):
                if not self.openings.keys().isdisjoint(ancestors(path)):
                    self._add(plan.view(path))

    def blockers(self, plan: MergePlan) -> dict[TreePath, TreePath]:
        """The directories that must stay closed after this plan, each with a path below it that is the reason."""
        found, gone = dict[TreePath, TreePath](), list[TreePath]()
        for path, one in self._differences.items():
            if parent(path) in found:
                continue
            if not self._is_settled(plan.view(path), one):
                found.update(dict.fromkeys(ancestors(path), path))
            elif path not in plan.targets:
                gone.append(path)
        for path in gone:
            del self._differences[path]
        return found

    def _is_settled(self, entry: Entry | None, difference: _Difference) -> bool:
        if entry is None or entry.deleted:
            return True
        if entry.kind is Kind.FILE and not entry.mode & NOT_OWNER:
            above = self.shared.tree.get(parent(entry.path))
            if entry.uid == 0 or (above is not None and above.uid == entry.uid) or is_marked(entry):
                return True
        if difference.theirs is not None and entry.version.covers(difference.theirs):
            return True
        return blake3(pack_entry(entry)).digest()[:_DIGEST] == difference.digest

    def unheard(self) -> list[TreePath]:
        """The differing paths of which the peer has yet to send a version that includes this node's."""
        return [path for path, one in self._differences.items() if one.theirs is None]

    def to_restrict(self, now: int) -> Iterator[Entry]:
        """The files that block an opening and can't be settled before it, because new content is withheld.

        First those whose replacements are withheld here. In the end all: the peer may withhold this node's content.
        """
        is_overdue = self.withheld and now - self.began >= _DEADLOCK_TIMEOUT
        for path in sorted(self._differences if is_overdue else self.withheld.intersection(self._differences)):
            mine = self.shared.tree.get(path)
            if mine is None or mine.kind is not Kind.FILE or self.deferred.keys().isdisjoint(ancestors(path)):
                continue
            if not self._is_settled(mine, self._differences[path]):
                yield mine


def _parts(place: _Place) -> list[_Place]:
    return [(place[0], place[1] + b"%x" % nibble) for nibble in range(16)]
