"""The rules of the deletion guard: which losses wait until they have come to rest, and which are too many. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import takewhile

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
from l2sync.modtree.packed_entries import PackedEntries, is_deletion
from l2sync.modtree.packed_observations import PackedObservations
from l2sync.modtree.renames import Moves, likeness, likenesses
from l2sync.modtree.tree import packed_at

from .deletion_window import WINDOW, Change, LossWindow, split
from .repacks import Repacks

LEAST = 20
"""Fewer losses than this are never held, whatever their share of a tree."""
QUIET = 1_000_000_000
"""ns without another loss after which a deletion has come to rest."""
_NAMED = 3


@dataclass(frozen=True, slots=True)
class Loss:
    """A loss that is too large: ``gone`` of ``of`` entries have vanished or fallen back to older versions.

    ``percent``: the share that may go. ``older``: how many only fell back. ``sent``: how many of them were sent to the
    other nodes already. ``tops``: the number of topmost paths.
    """

    gone: int
    of: int
    percent: int
    named: tuple[tuple[TreePath, int], ...]
    """The topmost paths that take most entries with them, each with that number, largest first."""
    tops: int
    older: int = 0
    sent: int = 0
    begun: int = 0
    """When the first of them vanished (ns), if the guard has seen that."""

    @property
    def which(self) -> str:
        """The paths in words."""
        names = [display_path(path) + (f" ({count:,} entries)" if count > 1 else "") for path, count in self.named]
        more = self.tops - len(names)
        return ", ".join(names) + (f" and {more:,} more" if more > 0 else "")

    def __str__(self) -> str:
        share = min(100, -(-100 * self.gone // max(1, self.of)))
        state, older = ("missing or older", f"; {self.older:,} are older") if self.older else ("missing", "")
        limit = f"{share} %, the limit is {self.percent} % within a minute{older}"
        return f"{self.gone:,} of {self.of:,} entries are {state} ({limit}): {self.which}"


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
    window: LossWindow = field(default_factory=LossWindow)
    _run: tuple[int, int, int] = (0, -WINDOW, 0)
    """The losses that have followed each other without a pause: the times of the first and last, and their number."""

    def off(self, now: int) -> bool:
        """Whether all deletions may pass."""
        return self.percent >= 100 or now < self.open_until

    def born(self, tree: ModTree, paths: Collection[TreePath], now: int) -> None:
        """A commit has added these paths to the tree."""
        if paths:
            self.window.record(Change(now, size_of(tree) - len(paths), b"\0".join(paths)))

    def scanned(self, size: int, standing: Iterable[TreePath], lost: Losses, now: int) -> None:
        """Record a scan of a tree that had ``size`` entries. ``standing``: the observed paths that exist."""
        came = PackedObservations.of(lost.fresh).paths
        went = {path: likeness(old) for path, old in lost.vanished.items()}
        self.window.record(Change(now, size, b"\0".join(came), b"\0".join(set(standing).difference(came)), went))

    def moved(self, tree: ModTree, came: list[TreePath], went: PackedEntries, now: int) -> None:
        """A directory was moved as one unit. The tree still has its old entries."""
        faces = dict(zip(went.paths, likenesses(went), strict=True))
        self.window.record(Change(now, size_of(tree), b"\0".join(came), went=faces))

    def went(self, tree: ModTree, paths: Collection[TreePath], now: int) -> None:
        """These losses are sent to the other nodes. The tree still has their entries."""
        self.window.record(Change(now, size_of(tree), sent=self.repacks.unpacked(tree, paths)))

    def waits(self, gone: Collection[TreePath], now: int, joins: bool) -> bool:
        """Whether a scan's losses have to wait. A few pass at once, unless they belong (``joins``) to a waiting
        deletion or to a long run of losses. Temporary files, which came after that run began, do neither.
        """
        first, last, count = self._run
        if now - last >= QUIET:
            first, count = first if joins else now, 0
        recent = takewhile(lambda change: change.at > first, reversed(self.window.changes))
        old = set(gone).difference(*(split(change.came) for change in recent if len(gone) < self.least))
        if old:
            self._run = first, now, count + len(old)
        return count + len(old) >= self.least or (joins and bool(old))

    def judge(self, tree: ModTree, gone: Collection[TreePath], now: int) -> Loss | None:
        """Judge the waiting losses, with those sent within the window, by the manual's rule. None: they may pass."""
        self.window.expire(now)
        smallest = min((change.size for change in self.window.changes), default=0)
        at_most = len(gone) + sum(len(change.sent) for change in self.window.changes)
        if not (self._too_much(at_most, smallest) and self.may_become_too_much(gone, WINDOW)):  # these two are cheap
            return None
        since = self._beginning(tree, gone) if smallest >= self.least else 0
        if since is None or not (unpacked := self.repacks.unpacked(tree, gone)):
            return None
        lost = self._without_renamed(tree, self.window.lost(unpacked))
        counts = [(change, len(cohort)) for change, cohort in self.window.cohorts(lost) if change.at >= since]
        first = next((change for change, count in reversed(counts) if self._too_much(count, change.size)), None)
        if first is None:
            return None
        sent = next(len(cohort - set(gone)) for change, cohort in self.window.cohorts(lost) if change is first)
        return self._loss(gone, first.size, sent, begun=first.at)

    def _beginning(self, tree: ModTree, gone: Collection[TreePath]) -> int | None:
        """When the first old name vanished, or the current run of losses began (ns). None: enough old names stay."""
        new, old, since = set[TreePath](), set[TreePath](), self._run[0]
        for change in self.window.changes:
            old |= change.went.keys() - new
            new.update(set(split(change.came)) - old)
            since = min(since, change.at) if old else since
        before, kept = self.window.changes[0].size, size_of(tree) - len(gone) - len(_living(tree, new.difference(gone)))
        return since if (before - kept) * 100 > self.percent * before else None

    def _without_renamed(self, tree: ModTree, lost: set[TreePath]) -> set[TreePath]:
        """Remove the files that were renamed onto others: one for each edited path that has a lost file's content."""
        edited = {path for change in self.window.changes for path in split(change.edited)}
        targets = Counter(map(likeness, _living(tree, edited - lost)))
        for change in reversed(self.window.changes):
            for path, face in change.went.items():
                if targets.get(face) and path in lost:
                    targets[face] -= 1
                    lost.remove(path)
        return lost

    def again(self, tree: ModTree, sent: int, of: int, gone: Collection[TreePath], standing: int) -> Loss | None:
        """Judge a held loss again. None: it is no longer too large. ``standing``: those of ``sent`` still gone."""
        unpacked = self.repacks.unpacked(tree, gone)
        is_held = bool(unpacked) and self._too_much(sent + len(unpacked), of)  # ``standing`` rests on the wall clock
        return self._loss(gone, of, min(sent, standing)) if is_held else None

    def judge_scan(self, tree: ModTree, gone: Mapping[TreePath, Entry], older: Collection[Observation]) -> Loss | None:
        """Judge one scan that may show an earlier state, without the work files that were renamed onto older ones."""
        targets = set(map(likeness, older))
        missing = [path for path, old in gone.items() if likeness(old) not in targets]
        lost, of = [*missing, *(entry.path for entry in older)], size_of(tree) - len(gone) + len(missing)
        is_held = self._too_much(len(self.repacks.unpacked(tree, lost)), of)
        return self._loss(lost, of, 0, len(older)) if is_held else None

    def _loss(self, gone: Collection[TreePath], of: int, sent: int, older: int = 0, begun: int = 0) -> Loss:
        """Describe a loss. It counts all that is missing, spared or not, because a decision applies to all of it."""
        named, count = _topmost(gone), sent + len(gone)
        return Loss(count, max(of, count), self.percent, tuple(named[:_NAMED]), len(named), older, sent, begun)

    def may_become_too_much(self, gone: Collection[TreePath], lasted: int) -> bool:
        """Whether a deletion that has lasted so long (ns) will be too large within a minute, at the same rate."""
        more, cohorts = max(0, WINDOW // max(1, lasted) - 1) * len(gone), self.window.cohorts(self.window.lost(gone))
        return any(self._too_much(len(cohort) + more, change.size) for change, cohort in cohorts)

    def _too_much(self, count: int, of: int) -> bool:
        return self.percent < 100 and count >= self.least and count * 100 > self.percent * of

    def forget(self, now: int) -> None:
        """Forget all losses, since a user has decided about them. For a minute, what comes back counts in full."""
        self.window = LossWindow()
        self.window.record(Change(now, 0))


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
    for change in seen.exceptions:
        old = tree.get(change.path) if change.path in known else None
        if change.kind is tombstone:
            if old is not None and not old.deleted:
                gone[change.path] = old
        elif old is None or (old.deleted and change.path in renamed and parent(change.path) in renamed):
            fresh.add(change.path)
        elif fell_back(change, old) and change.path not in restored:
            older[change.path] = change
        elif old.deleted:
            fresh.add(change.path)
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
    found = {change.path for change in seen if _is_undone(change, tree.get(change.path), whole)}
    above = directories_above(
        {change.path for change in seen if change.kind is not Kind.DIR and not change.deleted} - found
    )
    return found - {
        change.path
        for change in seen
        if change.path in above and opens(change, as_peers_have_it(tree.get(change.path)))
    }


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


def size_of(tree: ModTree) -> int:
    """The number of a tree's entries, without its root."""
    return tree.alive - (tree.get(ROOT) is not None)


def _living(tree: ModTree, paths: Iterable[TreePath]) -> list[Entry]:
    return [entry for entry in map(tree.get, paths) if entry is not None and not entry.deleted]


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
