"""The parts of a tree that partial peers have, and this node's tree as each of them sees it (decision 150)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from l2sync.cluster import Peer
from l2sync.cluster.base.peer import excludes_of
from l2sync.frames import TreeState
from l2sync.frames.partial_trees import projection_tag
from l2sync.modtree import ModTree, TreePath, child_path
from l2sync.modtree.exclude_rules import MAX_BYTES, NOTHING, ExcludeRules
from l2sync.modtree.projection import Projection

from .ignored_paths import IgnoredPaths

MAX_PARTS = 32
"""Limit on the different rules of a tree's online peers. Each costs a `Projection`."""
_MAX_BACKLOG = 10_000
"""An offline peer's projection is kept for so many changes. Building a large one may itself make the peer time out."""
_DIGEST = 16


class PeerParts:
    """Two nodes compare only the paths that neither excludes. So neither learns of an absence that it could misread.

    ``own``: this node's rules. The tree has no path that they exclude.
    """

    def __init__(self, tree: ModTree, ignored: IgnoredPaths, tag: int, own: ExcludeRules) -> None:
        self._tree, self._ignored, self._tag, self._own = tree, ignored, tag, own
        self._rules: dict[bytes, ExcludeRules] = {}
        self._projections: dict[bytes, Projection] = {}

    def excluded_by(self, peer: Peer) -> ExcludeRules:
        """The paths that a peer does without."""
        if not (text := self._text(peer)):
            return NOTHING
        if text == self._own.text:
            return self._own
        if (rules := self._rules.get(text)) is None:
            rules = ExcludeRules([text[:MAX_BYTES].decode(errors="replace")])
            if len(self._rules) < MAX_PARTS:
                self._rules[text] = rules
        return rules

    def hidden_from(self, peer: Peer, directory: TreePath) -> Iterator[TreePath]:
        """The topmost paths below a directory that exist here, and that a peer excludes."""
        exclude = self.excluded_by(peer)
        waiting = [directory] if exclude else []
        while waiting:
            names = list(self._tree.undeleted_children(place := waiting.pop()))
            children = [child_path(place, child) for child in names]
            hidden = list(filter(exclude, children)) if exclude.among(place, names) else []
            yield from hidden
            waiting += self._tree.with_children(set(children).difference(hidden))

    def has_room_for(self, peer: Peer) -> bool:
        """Whether a peer's rules are within `MAX_PARTS`. If not, the tree is not synced with it."""
        return len(self._rules) < MAX_PARTS or self.is_covered_by(peer) or self._text(peer) in self._rules

    def is_partial(self, peer: Peer) -> bool:
        """Whether a peer has only a part of the tree."""
        return self._tag in excludes_of(peer)

    def is_alike(self, peer: Peer) -> bool:
        """Whether a peer has the same part as this node, or both have the whole tree."""
        return self._text(peer) == self._own.text

    def is_covered_by(self, peer: Peer) -> bool:
        """Whether a peer is sure to take all paths that this node does."""
        return self._text(peer) in (b"", self._own.text)

    def is_known_to(self, peer: Peer) -> bool:
        """Whether a peer knows this node's part. Before that, it would take excluded paths for lacking ones."""
        return not self._own or self.is_alike(peer) or self._projection_of(peer) is not None

    def by_holders(self, peers: Iterable[Peer], paths: Iterable[TreePath]) -> dict[frozenset[int], list[TreePath]]:
        """The paths, grouped by the sessions of those of the peers that don't exclude them."""
        rules = {peer.session: self.excluded_by(peer) for peer in peers}
        if not any(rules.values()):
            return {frozenset(rules): list(paths)}
        groups = dict[frozenset[int], list[TreePath]]()
        for path in paths:
            groups.setdefault(frozenset(one for one, exclude in rules.items() if not exclude(path)), []).append(path)
        return groups

    def view(self, peer: Peer | None) -> ModTree:
        """`IgnoredPaths.compared` without what a peer excludes. It is outdated once the tree is changed."""
        whole = self._ignored.compared
        if peer is None or self.is_covered_by(peer) or not self.has_room_for(peer):
            return whole
        projection = self._projections.get(text := self._text(peer))
        if projection is None or projection.source is not whole:
            if projection is not None:
                projection.close()
            projection = self._projections[text] = Projection(whole, self.excluded_by(peer))
        projection.refresh()
        return projection

    def comparable(self, peer: Peer, state: TreeState) -> TreeState:
        """A peer's state with a digest and a count that equal this node's if the two agree on the paths they share."""
        if self.is_alike(peer):
            return state
        if (theirs := self._projection_of(peer) if self._own else state) is None:
            return replace(state, digest=bytes(_DIGEST))
        view, whole = self.view(peer), self.view(None)
        difference = int.from_bytes(theirs.digest) ^ int.from_bytes(view.root_digest[:_DIGEST])
        digest = (int.from_bytes(whole.root_digest[:_DIGEST]) ^ difference).to_bytes(_DIGEST)
        return replace(state, digest=digest, entries=theirs.entries + whole.alive - view.alive)

    def announcements(self, peers: Iterable[Peer]) -> Iterator[TreeState]:
        """The extensions of a ping with the `view` of each of these peers. Other projections may be freed."""
        partial = {self._text(peer): peer for peer in peers if not self.is_covered_by(peer)}
        for text in self._rules.keys() - partial.keys():
            idle = self._projections.get(text)
            if idle is not None and idle.backlog < _MAX_BACKLOG and len(self._rules) < MAX_PARTS // 2:
                continue
            del self._rules[text]
            if text in self._projections:
                self._projections.pop(text).close()
        for text, peer in partial.items():
            if self.has_room_for(peer):
                view = self.view(peer)
                yield TreeState(projection_tag(self._tag, text), view.root_digest[:_DIGEST], view.alive, 0)

    def _text(self, peer: Peer) -> bytes:
        return excludes_of(peer).get(self._tag, b"")

    def _projection_of(self, peer: Peer) -> TreeState | None:
        tag = projection_tag(self._tag, self._own.text)
        return next((state for state in peer.trees if state.tree == tag), None)
