"""Finds the entries that a peer has changed below directories that it opens (decision 135). Pure."""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Set
from dataclasses import dataclass, field

from l2sync.base.time_units import SECOND
from l2sync.cluster import Peer
from l2sync.frames import Piece
from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    Order,
    TreePath,
    VersionVector,
    ancestors,
    child_path,
    cleared,
    parent,
    tree_path,
)
from l2sync.modtree import Piece as TreePiece
from l2sync.modtree.opened_directory import (
    FILES,
    NOT_OWNER,
    admits_owner,
    can_be_restricted,
    is_lifted,
    is_marked,
    opens,
    owner_only,
    root_only,
)
from l2sync.modtree.order import must_follow
from l2sync.node.tree.shared_tree import SharedTree

from .closed_ancestors import as_directory
from .link_inquiry import LinkInquiry
from .merge_plan import MergePlan
from .probe import MAX_PREFIX, Probe, digest_in_pieces, parts, place_of

_DEADLOCK_TIMEOUT, _MAX_DEFERRAL = 10 * SECOND, 60 * SECOND


def _includes(entry: Entry, dot: tuple[int, int]) -> bool:
    return entry.version.counter(dot[0]) >= dot[1]


@dataclass(slots=True)
class _Difference:
    """A path that exists here, and that the peer has in another version.

    It is settled when the peer has merged ``mine``, and this node the result. The first step matters only for a file,
    which the peer may restrict, and for a link about which it asks other openers. Later writes of either node don't
    count, so that a busy file holds up nothing.
    """

    mine: tuple[int, int]
    """The dot of this node's write. Its vector may have more, such as the mark of a restriction that has ended, which
    the writer of a busy file has no occasion to merge."""
    digest: bytes = b""
    """That of the peer's entry; empty if it had none."""
    theirs: VersionVector | None = None
    """The first version from the peer that includes ``mine``."""
    last: Entry | None = None
    """The last entry from the peer."""

    def is_lacked(self, entry: Entry) -> bool:
        """Whether the peer is known to lack the write that this node has at the path."""
        if self.last is None:
            return not self.digest
        return not _includes(self.last, entry.dot)


@dataclass(slots=True)
class OpeningCheck:
    """Compares all that is below the directories which one batch opens with the tree of its sender.

    Times are in ns.
    """

    shared: SharedTree
    probe: Probe
    openings: dict[TreePath, Entry]
    """The widest permissions for which the result holds."""
    began: int
    sends_only: bool
    """Whether the peer merges nothing."""
    other_openers: Set[int]
    """The lineages of third nodes that may be the opener. If any, the peer may have missed a file and its removal."""
    lost: set[TreePath]
    """The openings that no user has made: this node's directory has only lost a conflict."""
    due: int = 0
    """When the next request may be sent."""
    asked_at: int = 0
    """When the peer was first asked for what the openings wait for; 0 if it was not."""
    deferred: dict[TreePath, Entry] = field(default_factory=dict)
    """The openings that their sender has committed, and this node has not."""
    withheld: dict[TreePath, Entry] = field(default_factory=dict)
    """New content and wider rights below those of them that also keep somebody out."""
    peer: Peer | None = None
    """The paths that it excludes are not compared: see `without_unverifiable_openings`."""
    link_inquiry: LinkInquiry = field(default_factory=LinkInquiry)
    _differences: dict[TreePath, _Difference] = field(default_factory=dict)
    _added: set[TreePath] = field(default_factory=set)

    def __post_init__(self) -> None:
        for path in self.openings:
            if path == ROOT:  # a piece of the whole root would begin a round of anti-entropy
                self.probe.places += parts((ROOT, b""))
            elif self.openings.keys().isdisjoint(ancestors(path)):
                self.probe.places.append((path, b""))

    @property
    def session(self) -> int:
        """That of the peer."""
        return self.probe.session

    @property
    def is_listed(self) -> bool:
        """Whether all differences are known."""
        return self.probe.is_complete

    def compare(self, piece: Piece) -> bool:
        """Take a piece from the peer. Returns whether it replies to the probe. Raises InvalidPath."""
        if not self.probe.take(piece):
            return False
        tree, place = self.shared.parts.view(self.peer), (tree_path(piece.path), piece.prefix)
        digests = {tree_path(child_path(place[0], child)): digest for child, digest, _ in piece.names}
        found = tree.differences(TreePiece(*place, piece.total, piece.buckets, piece.names), listed=False)
        self.probe.places += (one for one in found.deeper if len(one[1]) < MAX_PREFIX and tree.has_children(one[0]))
        for path in found.offer:
            if any(digests.get(path, b"")):
                self._add(tree.get(path), digests[path])
        all_count = bool(self.other_openers) or self.shared.stale_rejoin is not None
        for top in found.lacking if all_count or self.lost or tree.conflicts else ():
            # An opener has never seen these, unless it has forgotten their deletion. But a copy may be of what it has.
            for path in tree.paths(top):
                if all_count or path in tree.conflicts or self._is_unopened(tree.get(path)):
                    self._add(tree.get(path))
        return True

    def _is_unopened(self, entry: Entry | None) -> bool:
        """Whether this is a file in a directory that has only lost a conflict."""
        return entry is not None and entry.kind in FILES and not self.lost.isdisjoint(ancestors(entry.path))

    def _add(self, mine: Entry | None, digest: bytes = b"") -> None:
        if (
            mine is not None
            and not mine.deleted
            and not (self.peer and self.shared.parts.excluded_by(self.peer)(mine.path))
        ):
            self._differences.setdefault(mine.path, _Difference(mine.dot, digest))

    def note_listed(self, entries: Iterable[Entry]) -> None:
        """The peer has sent these entries."""
        for entry in entries if self._differences else ():
            if (one := self._differences.get(entry.path)) is None:
                continue
            one.last = entry
            if one.theirs is not None:
                continue
            if is_lifted(mine := self.shared.tree.get(entry.path), entry):
                continue  # the lift covers the peer's restriction, which may have another reason: it has to merge that
            may_restrict = mine is not None and mine.kind in FILES and (entry.deleted or not self.sends_only)
            if not (may_restrict or self._needs_openers(mine)) or _includes(entry, one.mine):
                one.theirs = entry.version

    def note_added(self, paths: Iterable[TreePath]) -> None:
        """A commit has given these files new content, maybe after their places were compared.

        Each is compared once more. That suffices, since a removal of a later version also replaces this one.
        """
        below = {path for path in paths if not self.openings.keys().isdisjoint(ancestors(path))}
        self.probe.places += map(place_of, sorted(below - self._added))
        self._added |= below

    def note_withheld(self, entries: Iterable[Entry]) -> None:
        """These entries of the peer wait for another check's opening, while this one may wait for them."""
        self.withheld |= {one.path: one for one in entries if one.path in self._differences}

    def note_conflicts(self, entries: Iterable[Entry], plan: MergePlan) -> None:
        """These entries are merged by this plan. The peer has to see the results of its conflicts, too."""
        for entry in entries if self._differences else ():
            mine = None if (one := self._differences.get(entry.path)) is None else plan.standing(entry.path)
            if one is None or mine is None or _includes(entry, mine.dot):
                continue
            if mine.version.compare(entry.version) is Order.CONCURRENT:
                one.mine, one.theirs = mine.dot, None
        for path in (path for copies in plan.conflict_copies.values() for path in sorted(copies)):
            if not self.openings.keys().isdisjoint(ancestors(path)):
                self._add(plan.view(path))

    def blockers(self, plan: MergePlan, ignored: Container[TreePath] = ()) -> dict[TreePath, TreePath]:
        """The directories that must stay closed after this plan, each with a path below it that is the reason."""
        found, gone = dict[TreePath, TreePath](), list[TreePath]()
        for path, one in self._differences.items():
            if parent(path) in found or path in ignored:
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
        if entry.kind in FILES and not entry.mode & NOT_OWNER and not self._admits_owner(entry):
            above = self.shared.tree.get(parent(entry.path))
            is_private = entry.uid == 0 or (above is not None and above.uid == entry.uid)
            # The store gives a private directory to a new owner only if the other files in it are marked.
            if is_marked(entry) or (is_private and self.withheld.get(entry.path, entry).uid == entry.uid):
                return True
        new = None if self._is_doubtful(entry, difference) else self.withheld.get(entry.path)
        if new is not None and entry.kind not in FILES and not (opens(new, entry) or self._must_go(entry)):
            return True  # its successor waits for the opening, and it has no content of its own
        if difference.theirs is not None and entry.version.covers(difference.theirs):
            return True
        return digest_in_pieces(entry) == difference.digest

    def _needs_openers(self, entry: Entry | None) -> bool:
        return entry is not None and entry.kind is Kind.LINK and bool(self.other_openers)

    def _is_doubtful(self, entry: Entry, difference: _Difference) -> bool:
        return self._needs_openers(entry) and difference.theirs is None and difference.is_lacked(entry)

    def doubtful_links(self) -> dict[TreePath, set[bytes]]:
        """The links that the peer lacks and another opener may have removed, each with both nodes' digests."""
        return {
            path: {digest_in_pieces(mine), digest_in_pieces(one.last) if one.last else one.digest}
            for path, one in (self._differences.items() if self.other_openers else ())
            if (mine := self.shared.tree.get(path)) and self._is_doubtful(mine, one)
        }

    def followers(self, entries: Iterable[Entry], now: int) -> set[TreePath]:
        """The pointers and deletions that must not overtake withheld content. After a deadlock's timeout, they may.

        Those that the openings wait for are not among them, unless they bring new content: that is withheld, too.
        """
        found = set[TreePath]()
        for entry in entries if self.withheld and not self._is_overdue(now) else ():
            if entry.path in self.openings or not must_follow(entry):
                continue
            mine = self.shared.tree.get(entry.path) if entry.path in self._differences else None
            if mine and not (entry.deleted or Kind.DIR in (mine.kind, entry.kind) or mine.same_content(entry)):
                self.withheld[entry.path] = entry
            if mine is None or entry.path in self.withheld:
                found.add(entry.path)
        return found

    def unheard(self) -> list[TreePath]:
        """The differing paths of which the peer has yet to send a version that includes this node's."""
        return [path for path, one in self._differences.items() if one.theirs is None]

    def _is_overdue(self, now: int) -> bool:
        """Whether both nodes may be waiting for each other: the peer for withheld content, or for the opening."""
        is_waiting = bool(self.withheld) and now - self.began >= _DEADLOCK_TIMEOUT
        return is_waiting or now - (self.asked_at or now) >= _MAX_DEFERRAL

    def give_up_names(self, now: int) -> None:
        """In a deadlock, stop waiting for the links and directories that the peer never had.

        A link that another opener may have removed needs the replies of all openers.
        """
        may_give_up = self._is_overdue(now) and (self.withheld or self.shared.stale_rejoin is None)
        for path, one in list(self._differences.items()) if may_give_up else ():
            if (mine := self.shared.tree.get(path)) is None or mine.kind in FILES:
                continue
            if self.link_inquiry.clears(path) if self._is_doubtful(mine, one) else not (one.last or one.digest):
                del self._differences[path]

    def restrictions(self, now: int) -> Iterator[Entry]:
        """The restricted entries of the files that block an opening and can't be settled before it.

        Those are the ones whose replacements are withheld here, and those that the peer lacks, if it takes none: it is
        send-only, or may withhold them in turn. While this node joins, members withhold only pointers, and files
        that beat their deletions; they may refuse special files. A file whose deletion is merely late is not
        restricted: its owner may be let in. What can't be restricted is deleted if a withheld entry replaces it.
        """
        is_refused = (is_overdue := self._is_overdue(now)) or self.sends_only
        for path in sorted(self._differences if is_refused else self.withheld.keys() & self._differences.keys()):
            mine, one = self.shared.tree.get(path), self._differences[path]
            if mine is None or self.deferred.keys().isdisjoint(ancestors(path)):
                continue
            if self._must_go(mine):
                yield cleared(mine)
            if not can_be_restricted(mine):
                continue
            is_replaced = path in self.withheld and (one.last is None or one.last.dot != mine.dot)
            is_deleted = one.last is not None and one.last.deleted
            may_be_refused = mine.is_pointer or mine.kind is not Kind.FILE or not self.shared.joining
            may_deadlock = one.is_lacked(mine) and (is_deleted or may_be_refused)
            is_declined = not one.digest or (one.last is not None and is_lifted(mine, one.last))
            is_stuck = (is_overdue and may_deadlock) or (self.sends_only and is_declined)
            if (is_replaced or is_stuck) and not self._is_settled(mine, one):
                to_root = self._admits_owner(mine) or self._may_show_replaced(mine)
                yield root_only(mine) if to_root else owner_only(mine)

    def _must_go(self, entry: Entry) -> bool:
        """Whether a withheld entry replaces a link or file that can't be restricted."""
        if (new := self.withheld.get(entry.path)) is None or entry.version.covers(new.version):
            return False
        return entry.kind in (*FILES, Kind.LINK) and not can_be_restricted(entry) and _includes(new, entry.dot)

    def _admits_owner(self, file: Entry) -> bool:
        """Whether an opening above a file lets in its owner."""
        above = ((self.shared.tree.get(path), self.openings.get(path)) for path in ancestors(file.path))
        return any(old and new and admits_owner(old, as_directory(new), file) for old, new in above)

    def _may_show_replaced(self, file: Entry) -> bool:
        """Whether a withheld write replaces a file, and the opening may show the old content to the file's owner."""
        new = self.withheld.get(file.path)
        if file.uid == 0 or new is None or new.dot == file.dot or not _includes(new, file.dot):
            return False
        closed = (self.shared.tree.get(path) for path in ancestors(file.path) if path in self.deferred)
        return any(one is not None and one.uid != file.uid for one in closed)
