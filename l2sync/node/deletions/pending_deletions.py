"""Holds deletions before other nodes hear of them, while the rest of the tree goes on (decision 65).

Large deletions wait until they have come to rest. Those that are too large then wait for a user. Held deletions are
kept as local changes, so the tree as the node knows it still has the files. Across restarts the index remembers how
much a held deletion had taken; the next scan finds the deletions themselves.

That no scan reports more does not show that a deletion has ended: the agent may lag behind the disk. So none passes
before the disk has confirmed that the node knows all changes up to the time of the judgement.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from l2sync.base.deadlines import earliest
from l2sync.base.time_units import SECOND
from l2sync.modtree import MOVED, Entry, Kind, Observation, Target, TreePath, covers, only_time
from l2sync.modtree.entry import TOMBSTONE
from l2sync.modtree.opened_directory import opens
from l2sync.modtree.order import links_to
from l2sync.modtree.packed_observations import PackedObservations
from l2sync.node.api import AwaitScans, Commit, Committed, KeptBack, Persist, RememberKept, ScanParts
from l2sync.node.base.context import Context
from l2sync.node.base.per_tree import PerTree
from l2sync.node.tree.shared_tree import SharedTree

from .deletion_guard import QUIET, Losses, as_peers_have_it, size_of
from .deletion_times import TOGETHER_S, deleted, spans_of
from .holds import Withheld

_PATIENCE = 2_000_000_000
"""ns after which a deletion that goes on is judged, unless it could become too large within a minute."""
_MOST = 60_000_000_000
"""ns after which every deletion is judged."""
_BACK = 2_000_000_000
"""ns without a change after which a held deletion is judged again: enough of the files may be back."""
_SCANS_TIMEOUT = 10 * SECOND
"""ns after which `AwaitScans` is repeated."""


class PendingDeletions:
    """Holds deletions. ``tell`` reports a tree's held deletions to the other nodes."""

    def __init__(self, context: Context, tell: Callable[[SharedTree, int], None]) -> None:
        self.ctx = context
        self._tell = tell
        self._removing = PerTree[dict[TreePath, tuple[Entry, Target]]](lambda _: {})
        """Deleted versions that had come back, and how the disk is removing them."""

    # --- what scans find --------------------------------------------------------------------------

    def sift(self, shared: SharedTree, seen: Sequence[Observation], lost: Losses, now: int) -> Sequence[Observation]:
        """Returns the observations of a scan that may be sent now. Deletions that have to wait are held."""
        guard, known = shared.deletion_guard, shared.local_only.known
        listed = PackedObservations.of(seen)
        standing = listed.without({entry.path for entry in listed.exceptions if entry.kind is TOMBSTONE}).paths
        if not shared.first or lost.vanished:  # a first scan finds no new files
            guard.scanned(size_of(shared.tree) - len(known), standing, lost, now)
        found = self._found_again(shared, standing, lost, now)
        held = shared.holds.deletions
        if (
            not shared.first
            and guard.repacks.note(shared.tree, seen, now)
            and held is not None
            and held.judge_at is None
        ):
            held.judge_at = now + QUIET  # a large pack may be reported later than the deletions
        vanished = {path: old for path, old in lost.vanished.items() if path not in known}
        spared = [path for path, old in vanished.items() if guard.spares and guard.spares(path, old.kind is Kind.DIR)]
        spared += sorted(guard.resolved.intersection(vanished).difference(spared))
        minor = {path: vanished.pop(path) for path in spared}
        moved = guard.moves.went(vanished, minor)
        gone = [path for path in vanished if path not in moved]
        if gone and not guard.off(now) and guard.waits(gone, now, self._under_way(shared, now)):
            guard.moves.watch_for(vanished[path] for path in gone)
            shared.local_only.keep(map(_at, gone))
            shared.local_only.keep(lost.older.values())  # both may have one cause: an old snapshot of the tree
            self._more(shared, now)
        elif gone and not guard.off(now):
            guard.went(shared.tree, gone, now)
        if not known and not moved and not found:
            return seen
        moved = {*moved, *(change.path for change in found)}
        passed = [change for change in seen if not shared.local_only.waits(change)]
        passed = [_moved(change.path) if change.deleted and change.path in moved else change for change in passed]
        passed = self._without_ruins(shared, passed + found)
        for change in passed:
            known.pop(change.path, None)
        if not known and shared.holds.deletions is not None and shared.holds.deletions.loss is None:
            self._bury(shared, now, True)
            self.over(shared, "all files were moved", now)
        return passed

    def _found_again(self, shared: SharedTree, standing: list[TreePath], lost: Losses, now: int) -> list[Observation]:
        """Record new paths. Returns held deletions that turn out to be moves: those no longer wait."""
        moves, known = shared.deletion_guard.moves, shared.local_only.known
        resting = shared.holds.deletions is not None and shared.holds.deletions.loss is None
        moves.look(now, shared.scan_parts is not ScanParts.NONE or resting)
        moves.stand(standing)
        paths = moves.came(lost.fresh) if not shared.first else []
        return [_moved(path) for path in paths if known.pop(path, None) is not None]

    def _without_ruins(self, shared: SharedTree, passed: list[Observation]) -> list[Observation]:
        """Hold the directories in which deletions are held, if they are deleted, opened or only have a new time.

        Other nodes still have the deleted files, and would show them in an opened one. Returns the other observations.
        """
        waits = [
            change for change in passed if change.path in shared.local_only.above and self._goes_with_it(shared, change)
        ]
        shared.local_only.keep(waits)
        for change in passed if shared.local_only.known else ():  # parents come first
            if not change.deleted and shared.local_only.needs_held_directory(shared.tree, change.path):
                shared.local_only.keep([change])
        shared.local_only.keep(links_to(shared.local_only.files(), passed))
        return [change for change in passed if not shared.local_only.waits(change)]

    def _goes_with_it(self, shared: SharedTree, change: Observation) -> bool:
        if change.kind is Kind.DIR:
            old = shared.tree.get(change.path)
            is_touched = old is not None and old.kind is Kind.DIR and only_time(change, old)
            return is_touched or opens(as_peers_have_it(old), change)
        return any(path != change.path and covers(change.path, path) for path in shared.local_only.known)

    def _under_way(self, shared: SharedTree, now: int) -> bool:
        """Whether one more loss belongs to a deletion that waits already."""
        if (held := shared.holds.deletions) is None:
            return shared.holds.kept is not None
        return held.loss is None or now - held.last < _MOST

    def _more(self, shared: SharedTree, now: int) -> None:
        """More was deleted: set the time of the next judgement."""
        if (held := shared.holds.deletions) is None:
            held = shared.holds.deletions = Withheld(now, now, None)
            shared.deletion_guard.window.waiting_since = now
        held.last, held.revision = now, shared.local_only.revision
        held.judge_at = now + QUIET
        if held.loss is None:
            if _is_slow(shared, held, now):
                held.judge_at = now
            held.judge_at = min(held.judge_at, held.begun + _MOST)

    # --- judging ----------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Judge deletions that have come to rest. Ask a user about those that did not come back in time."""
        for shared in self.ctx.trees.values():
            self._alarm_elsewhere(shared, now)
            if (held := shared.holds.deletions) is None:
                if shared.scanned:
                    self._remember(shared, None)
                continue
            if shared.local_only.revision != held.revision:
                held.revision, held.last, held.judge_at = shared.local_only.revision, now, now + _BACK
                if held.loss is None:  # new files in a held directory must not put it off for ever
                    held.judge_at = min(now + _BACK, held.begun + _MOST)
            if (due := _judgement_due(held)) is not None and due <= now:
                if shared.paused is None and (shared.scanned or shared.holds.kept is None):
                    self._judge(shared, held, now)
                else:
                    held.judge_at = now + _BACK
            if shared.holds.deletions is held and held.alarm_at is not None and held.alarm_at <= now:
                held.alarm_at = None
                self.ctx.notify("tree_held", "error", tree=shared.name, reason=shared.question)
                self._tell(shared, now)

    def _alarm_elsewhere(self, shared: SharedTree, now: int) -> None:
        for other in shared.holds.deletions_elsewhere.values():
            if other.alarm_at is not None and other.alarm_at <= now:
                other.alarm_at = None
                self.ctx.notify("tree_held", "warning", tree=shared.name, reason=shared.question)

    def next_deadline(self) -> int | None:
        """When `handle_timer` has something to do (ns); None if never."""
        times: list[int | None] = []
        for shared in self.ctx.trees.values():
            held = shared.holds.deletions
            if held is None and shared.holds.kept is not None:
                times.append(self.ctx.timed_at + _BACK)
            if held is not None:
                changed = shared.local_only.revision != held.revision
                times += [_judgement_due(held), held.alarm_at, self.ctx.timed_at if changed else None]
            times += (other.alarm_at for other in shared.holds.deletions_elsewhere.values())
        return earliest(times) if times else None

    def scans_done(self, shared: SharedTree, asked_at: int) -> None:
        """The node knows all changes up to ``asked_at`` (ns). A judgement that is due follows with the timer."""
        if (held := shared.holds.deletions) is not None:
            held.scans_asked_at, held.scanned_until = None, asked_at

    def _judge(self, shared: SharedTree, held: Withheld, now: int) -> None:
        """Hold the deletions if they are too many. Else they pass, once it is confirmed that all of them are known."""
        gone, guard = shared.local_only.gone(), shared.deletion_guard
        if (kept := shared.holds.kept) is None:
            loss = guard.judge(shared.tree, gone, now)
        else:
            sent = spans_of(shared, shared.replica, kept.since, kept.since + TOGETHER_S) if kept.sent else {}
            standing = len(deleted(shared, sent)) if kept.since else kept.sent
            loss = guard.again(shared.tree, kept.sent, kept.of, gone, standing)
        if loss is None and _is_confirmed(shared, held):
            self.let_go(shared, now, self._why_released(shared, gone))
            return
        if loss is None:
            held.scans_asked_at = now
            self.ctx.emit(AwaitScans(shared.name, now))
            return
        held.judge_at = held.scans_asked_at = guard.window.waiting_since = None
        first, changed = held.loss is None, str(held.loss) != str(loss)
        held.loss = loss
        if first:
            shared.changed_at = now
            held.alarm_at = now + shared.setup.brake_grace
            day = self.ctx.day(now)
            held.since = 0 if day is None else day - 1 - (now - min(held.begun, loss.begun)) // SECOND
            held.since = kept.since if kept is not None else held.since
            self._remember(shared, kept or KeptBack(loss.sent, loss.of, held.since))
            guard.moves.settle()
            self.ctx.notify("deletion_waits", tree=shared.name, reason=str(loss))
        if changed:
            self._tell(shared, now)

    def _why_released(self, shared: SharedTree, gone: Collection[TreePath]) -> str:
        if len(shared.deletion_guard.repacks.unpacked(shared.tree, gone)) < len(gone):
            return "the files were repacked"
        return "enough files are back" if gone else "all files are back"

    def let_go(self, shared: SharedTree, now: int, how: str, approved: bool = False) -> None:
        """Send all held deletions of a tree to the other nodes. ``approved``: a user has said so."""
        held, known = shared.holds.deletions, shared.local_only.known
        if held is None:
            return
        # Deepest paths first, so that no directory is deleted before its content, however the batches are cut.
        # Then what stands, parents first: a directory is opened when it is emptied, and closed before it is filled.
        shared.found.extend(map(_at, sorted(shared.local_only.gone(), reverse=True)))
        shared.found.extend(seen for path in sorted(known) if (seen := known[path].seen) is not None)
        shared.deletion_guard.went(shared.tree, shared.local_only.gone(), now)
        self._bury(shared, now, approved or held.loss is None)
        self.over(shared, how, now)

    def _bury(self, shared: SharedTree, now: int, meant: bool) -> None:
        """Delete the versions whose held deletion gave way to a change. The change itself stays.

        Else a node that had such a version staged all the time could bring it back. If that has happened already, the
        file is removed again, but only if the deletion was ``meant``: a user may have put back all that was missing.
        """
        versions = shared.local_only.overtaken.values()
        ready = [old for old in versions if meant or not _awaits_change(shared.tree.get(old.path))]
        self._delete_versions(shared, ready, meant, now)

    def _delete_versions(self, shared: SharedTree, versions: Sequence[Entry], meant: bool, now: int) -> None:
        """Delete these versions. Those that the disk has are removed only if that is ``meant``."""
        written, back = list[Entry](), list[Target]()
        for old in versions:
            entries, target = shared.bury(old, self.ctx.name, self.ctx.day(now))
            written += entries
            if target is not None and meant:
                back.append(target)
                self._removing[shared][old.path] = old, target
        if written or back:
            # All at once: between a deletion and what the path has now, a kill would leave a living file as deleted.
            # The commit doesn't write the counter.
            self.ctx.emit(Persist(shared.name, tuple(written), shared.counter, silent=True))
        if back:
            self.ctx.emit(Commit(shared.name, (self.ctx.cluster.session, 0), tuple(back)))

    def committed(self, shared: SharedTree, event: Committed, now: int) -> None:
        """The disk has removed versions that had come back. Another commit may have replaced some just before."""
        if event.key != (self.ctx.cluster.session, 0):
            return
        removing, again = self._removing[shared], list[Entry]()
        for path in (*event.changed, *(entry.path for entry in event.applied), *event.failed):
            old, target = removing.pop(path, (None, None))
            # If the entry is as expected, a user has changed the file, and a scan follows.
            if old and target and path in event.changed and shared.tree.get(path) != target.expected:
                again.append(old)
        self._delete_versions(shared, again, True, now)

    def _remember(self, shared: SharedTree, kept: KeptBack | None) -> None:
        if shared.holds.kept != kept:
            shared.holds.kept = kept
            self.ctx.emit(RememberKept(shared.name, kept))

    def over(self, shared: SharedTree, how: str, now: int) -> None:
        """End the hold: no deletion of this tree waits any more."""
        shared.changed_at = now
        held, shared.holds.deletions = shared.holds.deletions, None
        shared.local_only.clear()
        self._remember(shared, None)
        shared.deletion_guard.window.waiting_since = None
        shared.deletion_guard.moves.settle()
        if held is not None and held.loss is not None:
            self.ctx.notify("tree_released", tree=shared.name, reason=how)


def _is_slow(shared: SharedTree, held: Withheld, now: int) -> bool:
    """Whether a deletion has gone on for a while, at a rate at which it will not become too large."""
    lasted, guard = now - held.begun, shared.deletion_guard
    return lasted >= _PATIENCE and not guard.may_become_too_much(shared.local_only.gone(), lasted)


def _judgement_due(held: Withheld) -> int | None:
    """When the timer is to judge the deletions (ns); None if not before more happens."""
    if held.judge_at is None or held.scans_asked_at is None:
        return held.judge_at
    return max(held.judge_at, held.scans_asked_at + _SCANS_TIMEOUT)


def _is_confirmed(shared: SharedTree, held: Withheld) -> bool:
    """Whether the judgement was due at a time up to which the node knows all changes."""
    if held.judge_at is None or held.scanned_until is None:
        return False
    return held.judge_at <= held.scanned_until or (held.loss is None and _is_slow(shared, held, held.scanned_until))


def _awaits_change(mine: Entry | None) -> bool:
    """Whether a path only seems to be back: the change that is to replace its held deletion is not in place yet."""
    return mine is not None and mine.deleted and not mine.version.dots


def _at(path: TreePath) -> Observation:
    return Observation(path=path, kind=Kind.TOMBSTONE)


def _moved(path: TreePath) -> Observation:
    return Observation(path=path, kind=Kind.TOMBSTONE, size=MOVED)
