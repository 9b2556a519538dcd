"""The rules of the deletion guard: which losses wait until they have come to rest, and which are too many. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field

import msgspec

from l2sync.base.display_path import display_path
from l2sync.modtree import (
    ROOT,
    Entry,
    Kind,
    ModTree,
    Observation,
    TreePath,
    VersionVector,
    directories_above,
    parent,
    tombstone_xattrs,
)
from l2sync.modtree.codec import packed_attributes
from l2sync.modtree.entry import lingering, tombstone_mode
from l2sync.modtree.opened_directory import opens
from l2sync.modtree.packed_entries import is_deletion
from l2sync.modtree.packed_observations import PackedObservations
from l2sync.modtree.renames import Moves
from l2sync.modtree.tree import packed_at

from .deletion_window import WINDOW, LossWindow
from .repacks import Repacks

LEAST = 20
"""Fewer losses than this are never held, whatever their share of a tree."""
QUIET = 1_000_000_000
"""ns without another loss after which a deletion has come to rest."""
_NAMED = 3


@dataclass(frozen=True, slots=True)
class Loss:
    """A loss that is too large: ``gone`` of ``of`` entries have vanished or fallen back to older versions.

    ``percent``: the share that may go. ``older``: how many only fell back. ``told``: how many of them were sent to the
    other nodes already. ``tops``: the number of topmost paths.
    """

    gone: int
    of: int
    percent: int
    named: tuple[tuple[TreePath, int], ...]
    """The topmost paths that take most entries with them, each with that number, largest first."""
    tops: int
    older: int = 0
    told: int = 0
    total: int = 0
    """The entries that the tree would have without the loss. ``of`` leaves out those made since the first loss."""

    @property
    def which(self) -> str:
        """The paths in words."""
        told = [display_path(path) + (f" ({count:,} entries)" if count > 1 else "") for path, count in self.named]
        more = self.tops - len(told)
        return ", ".join(told) + (f" and {more:,} more" if more > 0 else "")

    @property
    def shown_of(self) -> int:
        """The whole that people are told: all entries, unless the loss is too large only among the older ones."""
        return max(self.of, self.total) if self.gone * 100 > self.percent * self.total else self.of

    def __str__(self) -> str:
        of = self.shown_of
        share = min(100, -(-100 * self.gone // max(1, of)))
        newer = f"; {self.total - of:,} newer ones don't count" if self.total > of else ""
        state, older = ("missing or older", f"; {self.older:,} are older") if self.older else ("missing", "")
        limit = f"{share} %, the limit is {self.percent} % within a minute{older}{newer}"
        return f"{self.gone:,} of {of:,} entries are {state} ({limit}): {self.which}"


@dataclass(slots=True)
class DeletionGuard:
    """Judges the losses that scans find in one tree.

    ``percent``: the share of the entries that may go within a minute; 100: all. ``spares`` tells whether the loss of a
    path is ignored; its second argument says whether the path was a directory.
    """

    percent: int
    spares: Callable[[TreePath, bool], bool] | None = None
    least: int = LEAST
    """Fewer losses than this are never held."""
    open_until: int = 0
    """Until when (ns) a user lets all deletions pass."""
    resolved: set[TreePath] = field(default_factory=set)
    """The conflict copies that a user's `resolve` is removing. Their loss is ignored."""
    moves: Moves = field(default_factory=Moves)
    repacks: Repacks = field(default_factory=Repacks)
    _lately: LossWindow = field(default_factory=LossWindow)
    _run: tuple[int, int] = (-WINDOW, 0)
    """The time of the last loss, and the number of losses up to it without a pause."""

    def off(self, now: int) -> bool:
        """Whether all deletions may pass."""
        return self.percent >= 100 or now < self.open_until

    def born(self, paths: Iterable[TreePath], now: int) -> None:
        """These paths are new. If they vanish, that is no loss of what there was when the window began."""
        if self.percent < 100:
            self._lately.expire(now)
            self._lately.came(paths, now)

    def waits(self, gone: Collection[TreePath], now: int, joins: bool) -> bool:
        """Whether these losses have to wait. A few pass at once, unless they belong (``joins``) to a waiting deletion.

        Temporary files don't count for that: they did not exist when the window began.
        """
        self._lately.expire(now)
        old = sum(map(self._lately.counts, gone))
        last, before = self._run
        count = old + (before if now - last < QUIET else 0)
        if old:
            self._run = now, count
        return count >= self.least or len(gone) >= self.least or bool(joins and old)

    def waiting(self, since: int | None) -> None:
        """Set since when (ns) losses wait; None: none do."""
        self._lately.waiting_since = since

    def went(self, tree: ModTree, paths: Collection[TreePath], now: int) -> None:
        """These losses are sent to the other nodes. The tree still has their entries."""
        if self.percent < 100:
            self._lately.went(filter(self._lately.counts, self.repacks.unpacked(tree, paths)), now)
            self._lately.ended(paths)

    def judge(self, tree: ModTree, gone: Collection[TreePath], now: int, older: int = 0) -> Loss | None:
        """Judge losses that are not in the tree yet, together with those sent within the window. None: they may pass.

        ``older``: how many of them only fell back to an older version.
        """
        if self.percent >= 100:
            return None
        self._lately.expire(now)
        unpacked = self.repacks.unpacked(tree, gone)
        for count, of in self._sums(tree, unpacked) if unpacked else ():
            if self._too_much(count, of):
                return self._loss(tree, gone, of, self._lately.lost, older)
        return None

    def again(self, tree: ModTree, told: int, of: int, gone: Collection[TreePath], standing: int) -> Loss | None:
        """Judge a held loss again. None: it is no longer too large. ``standing``: those of ``told`` still gone."""
        unpacked = self.repacks.unpacked(tree, gone)
        is_held = bool(unpacked) and self._too_much(told + len(unpacked), of)  # ``standing`` rests on the wall clock
        return self._loss(tree, gone, of, min(told, standing)) if is_held else None

    def _loss(self, tree: ModTree, gone: Collection[TreePath], of: int, told: int, older: int = 0) -> Loss:
        """Describe a loss. It counts all that is missing, packed or not, because a decision applies to all of it."""
        named, count = _topmost(gone), told + len(gone)
        tops = tuple(named[:_NAMED])
        return Loss(count, max(of, count), self.percent, tops, len(named), older, told, _alive(tree) + told)

    def may_become_too_much(self, tree: ModTree, gone: Collection[TreePath], lasted: int) -> bool:
        """Whether a deletion that has lasted so long (ns) will be too large within a minute, at the same rate."""
        more = max(0, WINDOW // max(1, lasted) - 1) * len(gone)
        return any(self._too_much(count + more, of) for count, of in self._sums(tree, gone))

    def _sums(self, tree: ModTree, gone: Collection[TreePath]) -> tuple[tuple[int, int], tuple[int, int]]:
        """Two pairs (lost, of): the whole window and the tree at its beginning; this scan and the tree now."""
        lately, alive = self._lately, _alive(tree)
        in_all = lately.lost + sum(map(lately.counts, gone))
        return (in_all, max(0, alive - lately.born) + lately.lost), (len(gone), alive)

    def _too_much(self, count: int, of: int) -> bool:
        return count >= self.least and count * 100 > self.percent * of

    def begun(self, now: int) -> int:
        """The time of the oldest loss that still counts (ns)."""
        self._lately.expire(now)
        return min(self._lately.first, now)

    def forget(self) -> None:
        """Forget all losses, since a user has decided about them."""
        self._lately.forget()


@dataclass(frozen=True, slots=True)
class Losses:
    """What a scan lost: known paths that ``vanished``, or have an ``older`` state than the one known."""

    vanished: dict[TreePath, Entry]
    older: dict[TreePath, Observation]
    fresh: Sequence[Observation]
    """Paths that exist now and did not before."""


def losses(
    tree: ModTree, seen: Iterable[Observation], restored: Collection[TreePath] = (), renamed: Collection[TreePath] = ()
) -> Losses:
    """Sort out which observations are losses. ``restored`` paths were put back on purpose, and are none.

    Nor is a deleted path whose directory is ``renamed``: each deployment may move the same files to the same old name.
    """
    gone, older, fresh = dict[TreePath, Entry](), dict[TreePath, Observation](), set[TreePath]()
    seen, tombstone = PackedObservations.of(seen), Kind.TOMBSTONE
    before = packed_at(tree, seen.paths)
    known = {path for path, old in zip(seen.paths, before, strict=True) if old is not None}
    if seen.has_packed and known:
        pairs = zip(seen.items, before, strict=True)
        seen = seen.unpacking([isinstance(item, bytes) and _may_fall_back(item, old) for item, old in pairs])
    for one in seen.exceptions:
        old = tree.get(one.path) if one.path in known else None
        if one.kind is tombstone:
            if old is not None and not old.deleted:
                gone[one.path] = old
        elif old is None or (old.deleted and one.path in renamed and parent(one.path) in renamed):
            fresh.add(one.path)
        elif fell_back(one, old) and one.path not in restored:
            older[one.path] = one
        elif old.deleted:
            fresh.add(one.path)
    is_fresh = [
        old is None or is_deletion(old) if isinstance(item, bytes) else path in fresh
        for item, path, old in zip(seen.items, seen.paths, before, strict=True)
    ]
    return Losses(gone, older, seen.select(is_fresh))


def _may_fall_back(scanned: bytes, old: bytes | None) -> bool:
    """Whether `fell_back` may hold, by the times alone. ``old``: see `packed_at`."""
    if not old:
        return old is not None
    now, before = packed_attributes(scanned)[3], packed_attributes(old)[3]
    return now == before if is_deletion(old) else now < before


def fell_back(seen: Observation, old: Entry) -> bool:
    """Whether this is an earlier state of the path than the known version, as an old snapshot would show it."""
    if old.deleted:
        if not old.version.dots or old.moved:  # no node has deleted it: it is expected back, or is moved back
            return False
        has_mode = old.mode in (seen.mode, tombstone_mode(seen))
        return not seen.deleted and has_mode and (seen.mtime_ns, seen.uid) == (old.mtime_ns, old.uid)
    return seen.kind is old.kind is Kind.FILE and seen.mtime_ns < old.mtime_ns and not old.same_content(seen)


def as_peers_have_it(old: Entry | None) -> Entry | None:
    """A directory's entry. If its held deletion has given way, the tombstone has no version, and they still have it."""
    return lingering(old) if old is not None and old.deleted and not old.version.dots else old


def undone(tree: ModTree, seen: Sequence[Observation], whole: bool = False) -> set[TreePath]:
    """The paths of the observations that a restore undoes. What a user has edited or made since stays.

    An opened directory is closed again, since the files that come back were not meant for it. But not if that would
    show a file that stays to a user whom the directory keeps out now.
    ``whole``: the whole tree is held. Then a file that is back at the path from which it was moved is undone, too.
    """
    found = {one.path for one in seen if _is_undone(one, tree.get(one.path), whole)}
    above = directories_above({one.path for one in seen if one.kind is not Kind.DIR and not one.deleted} - found)
    return found - {one.path for one in seen if one.path in above and opens(one, as_peers_have_it(tree.get(one.path)))}


def _is_undone(seen: Observation, old: Entry | None, whole: bool) -> bool:
    if old is None or old.path == ROOT:
        return opens(old, seen)  # as by a new file system
    if seen.deleted:
        return not old.deleted
    if opens(as_peers_have_it(old), seen):
        return True
    if seen.kind is old.kind is Kind.DIR:
        return (seen.mode, seen.uid, seen.gid, seen.attributes) == (old.mode, old.uid, old.gid, old.attributes)
    return fell_back(seen, old) or (whole and old.moved and seen.kind is Kind.FILE and seen.mtime_ns == old.mtime_ns)


def unversioned(seen: Observation, old: Entry) -> Entry:
    """An entry without a version for what was seen: any version of another node replaces it.

    If the path is missing, the entry keeps the attributes that it had, as every tombstone does.
    """
    fields = {name: getattr(seen, name) for name in Observation.__struct_fields__}
    made = Entry(**fields, version=VersionVector(), author=old.author)
    if not seen.deleted:
        return made
    mode, xattrs = tombstone_mode(old), tombstone_xattrs(old)
    return msgspec.structs.replace(made, mode=mode, uid=old.uid, gid=old.gid, mtime_ns=old.mtime_ns, xattrs=xattrs)


def _alive(tree: ModTree) -> int:
    return tree.alive - (tree.get(ROOT) is not None)


def _topmost(lost: Collection[TreePath]) -> list[tuple[TreePath, int]]:
    """The lost paths whose parents are not lost, each with the number of entries that went with it; largest first."""
    known = lost if isinstance(lost, set | frozenset | dict) else set(lost)
    counts: Counter[TreePath] = Counter()
    for path in lost:
        top = path
        while top != ROOT and (above := parent(top)) in known:
            top = above
        counts[top] += 1
    return sorted(counts.items(), key=lambda item: (-item[1], item[0]))
