"""Finds the removals and narrowings that a peer has below directories that it opens (decision 135). Pure."""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import NamedTuple

from l2sync.cluster import Peer
from l2sync.frames import Piece
from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    TreePath,
    ancestors,
    as_written,
    child_path,
    directories_above,
    merge,
    parent,
    tree_path,
)
from l2sync.modtree import Piece as TreePiece
from l2sync.modtree.opened_directory import as_directory, shows, takes_away
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.base.subtree_query import MAX_PREFIX, SubtreeQuery, digest_in_pieces, parts
from l2sync.node.tree.merge_plan import MergePlan, is_news
from l2sync.node.tree.pending_set import Reason
from l2sync.node.tree.shared_tree import SharedTree


class Verdict(NamedTuple):
    """What an opening has to wait for."""

    is_compared: bool
    blocker: TreePath | None = None
    """A path below it that is outdated even if the commit takes all of its candidates."""
    awaited: Set[TreePath] = frozenset()
    """The outdated paths below it at which there are candidates."""


@dataclass(slots=True)
class _Difference:
    """A path that the peer has in another version."""

    digest: bytes
    """That of the peer's entry when it was compared."""
    theirs: Entry | None = None
    """The peer's first entry since the opening. Later writes don't count, so that a busy file holds up nothing."""


@dataclass(slots=True)
class OpeningCheck:
    """Compares all that is below the directories which one batch opens with the tree of its sender.

    Times are in ns.
    """

    shared: SharedTree
    peer: Peer
    batch: int
    """The batch's number. The peer's entries in earlier ones may be older than the openings."""
    query: SubtreeQuery
    openings: dict[TreePath, Entry]
    """The widest permissions for which the result holds."""
    began: int
    is_behind: bool
    """Whether this node may have missed a file and its removal. It needs the tombstone, to pass it on in time."""
    overtaken: dict[TreePath, list[Entry]]
    """The files below the openings that the peer's earlier batches are still to bring, or that are pending."""
    closings: Mapping[TreePath, list[Entry]]
    """The stricter versions of the directories that those batches are still to bring. Files in them rely on these."""
    due: int = 0
    """When the next request may be sent."""
    last_reply: int = 0
    """When the query's latest piece came."""
    unsent: set[TreePath] = field(default_factory=set)
    """The topmost paths that the peer lacks, because this node is joining or was away for too long."""
    rivals: set[TreePath] = field(default_factory=set)
    """The paths at which such a node has other content than the peer can send. That may win."""
    _differences: dict[TreePath, _Difference] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for path in self.openings:
            if path == ROOT:  # a piece of the whole root would begin a round of anti-entropy
                self.query.places += parts((ROOT, b""))
            elif self.openings.keys().isdisjoint(ancestors(path)):
                self.query.places.append((path, b""))

    @property
    def session(self) -> int:
        """That of the peer."""
        return self.query.session

    @property
    def is_listed(self) -> bool:
        """Whether all differences are known."""
        return self.query.is_complete

    def compare(self, piece: Piece) -> bool:
        """Take a piece from the peer. Returns whether it replies to the query. Raises InvalidPath."""
        if not self.query.take(piece):
            return False
        shared, place = self.shared, (tree_path(piece.path), piece.prefix)
        tree, exclude = shared.parts.view(self.peer), shared.parts.excluded_by(self.peer)
        digests = {tree_path(child_path(place[0], child)): digest for child, digest, _ in piece.names}
        found = tree.differences(TreePiece(*place, piece.total, piece.buckets, piece.names), listed=False)
        deeper = (place for place in found.deeper if len(place[1]) < MAX_PREFIX)
        above = directories_above(self.overtaken)
        self.query.places += (
            (path, prefix) for path, prefix in deeper if self.is_behind or path in above or tree.has_children(path)
        )
        for path, is_unknown in found.ask:
            is_compared = self.is_behind or not is_unknown or path in self.overtaken
            if is_compared and not (exclude(path) or shared.setup.exclude(path)) and any(digests.get(path, b"")):
                self._differences.setdefault(path, _Difference(digests[path]))
        self.unsent.update(path for path in found.lacking if shared.joining or not shared.may_send(path))
        unreadable = (path for path in found.offer if not any(digests[path]) and not tree.has_children(path))
        self.rivals.update(path for path in unreadable if not shared.may_send(path))
        return True

    def note_listed(self, batch: int, entries: PackedEntries) -> None:
        """The peer has sent these entries in the batch with this number."""
        if batch < self.batch or not self._differences:
            return
        for entry in entries.unpacking_at(self._differences).exceptions:
            known = self._differences.get(entry.path)
            # A version that the next doesn't cover was provisional, and no node will ever include it.
            if known is not None and (known.theirs is None or not entry.version.covers(known.theirs.version)):
                known.theirs = entry
            # An entry without a version, as of a peer that is being restored, ends the comparison but can't win.
            is_unknown = not self.shared.may_send(entry.path) or (self.shared.joining and not entry.version.dots)
            mine = self.shared.tree.get(entry.path) if is_unknown else None
            if mine is not None and not mine.deleted and not mine.same_content(entry):
                self.rivals.add(entry.path)

    def blockers(self, plan: MergePlan) -> dict[TreePath, TreePath]:
        """The openings that have to wait after this plan, each with a path below it that is the reason."""
        found, decided, settled = dict[TreePath, TreePath](), set[TreePath](), list[TreePath]()
        for path, difference in self._differences.items():
            if parent(path) in decided:
                continue
            if outdated := self._outdated(path, plan.view(path), difference):
                found.update((opening, path) for old in outdated for opening in self._showing(path, old))
                if self.openings.keys() & ancestors(path) <= found.keys():
                    decided.add(parent(path))
            elif path not in plan.targets:
                settled.append(path)
        for path in settled:
            del self._differences[path]
        return found

    def awaiting(self, entry: Entry) -> list[TreePath]:
        """The openings that wait for the path of an entry that is about to be committed."""
        mine, difference = self.shared.tree.get(entry.path), self._differences.get(entry.path)
        is_new = (mine is None or mine.deleted) and not entry.deleted
        if difference is None or (is_new and entry.path not in self.overtaken):
            return []
        outdated = self._outdated(entry.path, mine, difference)
        return [opening for old in outdated for opening in self._showing(entry.path, old)]

    def _outdated(self, path: TreePath, mine: Entry | None, difference: _Difference) -> list[Entry | None]:
        """A path's versions, here or on their way, that the peer has or may have removed, replaced or narrowed."""
        theirs, reasons = difference.theirs, (record.reason for record in self.shared.pending.at(path))
        if mine is not None and digest_in_pieces(mine) == difference.digest:
            return []
        if mine is None and self.shared.ignored.rules.covers(path, Kind.TOMBSTONE):
            return []
        if mine is not None and not mine.deleted and Reason.IN_USE in reasons:
            return []
        found = [mine] if self._is_outdated(mine, theirs) else []
        if theirs is None or is_news(mine, theirs):
            coming = (old for old in self.overtaken.get(path, ()) if digest_in_pieces(old) != difference.digest)
            found += (old for old in coming if theirs is None or takes_away(old, theirs))
        return found

    def _is_outdated(self, mine: Entry | None, theirs: Entry | None) -> bool:
        """As `_outdated`, for this node's entry. ``theirs``: None while the peer has not sent its other one."""
        if mine is None or mine.deleted:
            return self.is_behind and (theirs is None or (theirs.deleted and is_news(mine, theirs)))
        if theirs is None or not is_news(mine, theirs):
            return theirs is None
        return takes_away(mine, theirs if self.shared.withholds(mine.path) else _merged(mine, theirs))

    def _showing(self, path: TreePath, mine: Entry | None) -> list[TreePath]:
        """The openings that let a further user get to a path."""
        tops, get = self.openings.keys() & ancestors(path), self.shared.tree.get
        above = (old for top in tops for old in (get(top), *self.closings.get(top, ())))
        directories = (old for old in above if old is not None and old.kind is Kind.DIR)
        file = None if mine is None or mine.deleted else mine
        return [old.path for old in directories if shows(old, as_directory(self.openings[old.path]), file)]

    def unheard(self) -> list[TreePath]:
        """The differing paths whose entries the peer has yet to send."""
        return [path for path, difference in self._differences.items() if difference.theirs is None]

    def unreceived(self) -> list[TreePath]:
        """The paths whose awaited version is neither applied nor pending. The peer may have given it up."""
        tree, pending = self.shared.tree, self.shared.pending
        awaited = (difference.theirs for difference in self._differences.values() if difference.theirs is not None)
        return [entry.path for entry in awaited if is_news(tree.get(entry.path), entry) and not pending.at(entry.path)]


def _merged(mine: Entry, theirs: Entry) -> Entry:
    return merge(as_written(mine), as_written(theirs)).winner
