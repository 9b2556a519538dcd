"""Holds changes that would delete too much of a tree, until a user decides.

Of a mass deletion only the deletions are held, and the rest of the tree goes on (see `pending_deletions`). The whole
tree is held, on every node, if the tree itself is in doubt: its marker is missing, or its content is that of an earlier
time. Across restarts the index remembers how much a held deletion had taken. Whether the whole tree is in doubt, the
next scan finds out again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from l2sync.base.deadlines import earliest
from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, PeerOffline, PeerOnline, PeerPinged
from l2sync.frames import Decision, Kind, Message, TreeState, Verdict
from l2sync.modtree import Observation, Target
from l2sync.modtree.renames import are_copies
from l2sync.node.api import (
    AcceptRoot,
    Answer,
    Committed,
    DecideRequest,
    DiskEvent,
    Observed,
    Persist,
    Request,
    Rescan,
    ScansDone,
    TreePaused,
    TreeResumed,
)
from l2sync.node.base.component import Component, Sender
from l2sync.node.base.context import Context, TreeFlag, TreeReadiness, readiness
from l2sync.node.safety.tombstone_gc import TombstoneGc
from l2sync.node.tree.shared_tree import SharedTree

from .deletion_guard import losses, undone, unversioned
from .deletion_restore import DeletionRestore
from .deletion_times import TOGETHER_S, DeletionSpans, spans_of
from .holds import Elsewhere, Hold
from .kept_deletions import KeptDeletions
from .local_undo import keep_directories, let_go
from .pending_deletions import PendingDeletions

_LOOK_AGAIN = 2_000_000_000
"""ns after the last change in a held tree until it is scanned as a whole: the missing files may be back."""
_MOST_OPEN_S = 7 * 24 * 3600
"""The longest time in seconds for which a user can allow mass deletions."""
_DONE = {Verdict.APPROVE: "approved", Verdict.RESTORE: "being restored"}
_RESTORING = "the files are being restored"
_ACTIONS = {Verdict.APPROVE: "approves the held changes", Verdict.RESTORE: "restores the files"}


class HoldManager(Component):
    """Holds changes of trees, tells the other nodes of it, and carries out what users decide."""

    messages = (Decision,)

    def __init__(
        self,
        context: Context,
        tombstone_gc: TombstoneGc,
        deletion_restore: DeletionRestore,
        kept_deletions: KeptDeletions,
        give_up_joining: Callable[[SharedTree], bool],
    ) -> None:
        """``give_up_joining`` ends a tree's wait for the cluster, and returns whether it was waiting."""
        self._give_up_joining = give_up_joining
        self.ctx = context
        self.tombstone_gc = tombstone_gc
        self.deletion_restore = deletion_restore
        self._kept_deletions = kept_deletions
        self.pending_deletions = PendingDeletions(context, self._tell)

    # --- what scans find --------------------------------------------------------------------------

    def admit(self, shared: SharedTree, event: Observed, now: int) -> Sequence[Observation]:
        """Returns the observations of a scan that may become versions now. All others are held."""
        hold, seen = shared.holds.whole_tree, event.observations
        if hold is None:
            if shared.receives_only or not len(shared.tree):
                return seen  # nothing here is sent to others, so nothing can be lost
            known = shared.local_only.known  # a scan of their directory reports held deletions again and again
            news = [change for change in seen if not (change.deleted and change.path in known)] if known else seen
            restored = self._kept_deletions.restored(shared)
            lost = losses(shared.tree, news, restored, shared.renamed)
            if (lost.older or lost.vanished) and shared.found:
                # What passed in an earlier scan may still wait for its version. It is not judged a second time.
                deleted = {change.path: change.deleted for change in shared.found}
                news = [change for change in news if not (change.deleted and deleted.get(change.path))]
                passed = {*restored, *(change.path for change in shared.found if not change.deleted)}
                lost = losses(shared.tree, news, passed, shared.renamed)
            restored.difference_update(change.path for change in (seen if restored else ()))
            guard, older = shared.deletion_guard, lost.older.values()
            if len(older) >= guard.least and not are_copies(shared.tree, older, lost.vanished, guard.least):
                gone = {} if guard.off(now) else lost.vanished
                if (loss := guard.judge_scan(shared.tree, gone, older)) is not None:
                    self._hold(shared, Hold(str(loss), loss), now)
                    return ()
            return self.pending_deletions.sift(shared, seen, lost, now)
        if not event.whole:
            hold.look_at = now + _LOOK_AGAIN
            return ()
        if hold.verdict is Verdict.APPROVE:
            self._release(shared, "approved")
            return seen
        if hold.verdict is Verdict.RESTORE:
            kept = self._undo(shared, seen, now)
            self._release(shared, _RESTORING)
            return kept
        return self._look_again(shared, hold, seen, now)

    def _look_again(
        self, shared: SharedTree, hold: Hold, seen: Sequence[Observation], now: int
    ) -> Sequence[Observation]:
        lost = losses(shared.tree, seen)
        loss = shared.deletion_guard.judge_scan(shared.tree, lost.vanished, lost.older.values())
        if loss is None:
            self._release(shared, "no files are missing any more")
            return seen
        if str(loss) != hold.reason:
            self._hold(shared, Hold(str(loss), loss), now)
        return ()

    def _undo(self, shared: SharedTree, seen: Sequence[Observation], now: int) -> list[Observation]:
        """Turn lost entries into entries without a version, so that what the other nodes have replaces them.

        Returns the observations that are new and not losses.
        """
        kept, replaced, undoing = [], list[Target](), undone(shared.tree, seen, whole=True)
        for change in seen:
            old = shared.tree.get(change.path)
            if old is not None and change.path in undoing:
                replaced.append(Target(old, unversioned(change, old)))
            else:
                kept.append(change)
        if entries := [target.expected for target in replaced if target.expected is not None]:
            for entry in entries:
                shared.tree.put(entry)
            shared.changed_at = now
            self.ctx.emit(Persist(shared.name, tuple(entries), shared.counter))
            keep_directories(self.ctx, shared, replaced)
        self.deletion_restore.fetch(shared, (entry.path for entry in entries), now)
        return kept

    def _hold(self, shared: SharedTree, hold: Hold, now: int) -> None:
        shared.holds.whole_tree = hold
        if shared.holds.deletions is not None:
            self.pending_deletions.over(shared, "the whole tree is held", now)  # the next scan finds them again
        self.ctx.notify("tree_held", "error", tree=shared.name, reason=shared.paused)
        self._tell(shared, now)

    def _release(self, shared: SharedTree, how: str) -> None:
        shared.holds.whole_tree = None
        shared.deletion_guard.forget(self.ctx.now)
        self.ctx.notify("tree_released", tree=shared.name, reason=how)

    # --- pauses of the disk -----------------------------------------------------------------------

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """The disk can no longer be used, or can be used again; or it has removed what had come back."""
        match event:
            case Committed():
                self.pending_deletions.committed(shared, event, now)
            case ScansDone():
                self.pending_deletions.scans_done(shared, event.asked_at)
            case TreePaused():
                self.disk_paused(shared, event, now)
            case TreeResumed():
                self.disk_resumed(shared)

    def disk_paused(self, shared: SharedTree, event: TreePaused, now: int) -> None:
        """The disk can't be used, or the directory at the tree's root needs a user's decision."""
        if event.held and (shared.holds.whole_tree is None or shared.holds.whole_tree.reason != event.reason):
            self._hold(shared, Hold(event.reason), now)
        elif not event.held and self._waits_for_disk(shared):
            self._release(shared, "it is paused for another reason")
        if not event.held and shared.holds.disk_pause != event.reason:
            name, level = ("tree_paused", "error") if event.until is None else ("tree_warning", "warning")
            self.ctx.notify(name, level, tree=shared.name, reason=event.reason)
        shared.holds.disk_pause, shared.holds.paused_until = event.reason, event.until

    def disk_resumed(self, shared: SharedTree) -> None:
        """The disk can be used again. A decision is carried out after the scan that follows."""
        if self._waits_for_disk(shared):
            self._release(shared, "the cause is gone")
        elif shared.holds.disk_pause is not None:
            self.ctx.notify("tree_resumed", tree=shared.name)
        shared.holds.disk_pause = shared.holds.paused_until = None

    def _waits_for_disk(self, shared: SharedTree) -> bool:
        hold = shared.holds.whole_tree
        return hold is not None and hold.loss is None and hold.verdict is None

    # --- other nodes ------------------------------------------------------------------------------

    def cluster_reported(self, event: Event, now: int) -> None:
        """Tell a peer that is online what is held here, and take note of what is held there."""
        match event:
            case PeerOnline(peer):
                for shared in self.ctx.trees.values():
                    self._tell(shared, now, peer)
            case PeerPinged(number) if (known := self.ctx.cluster.peers.get(number)) is not None:
                for shared, state in self.ctx.trees_of(known):
                    self._note_announced_state(shared, known.session, known.name, state)
            case PeerOffline(_, session):
                for shared in self.ctx.trees.values():
                    self._kept_no_more(shared, session)
                    self._free(shared, session)

    def _note_announced_state(self, shared: SharedTree, session: int, name: str, state: TreeState) -> None:
        if not state.state & TreeFlag.KEEPS:
            self._kept_no_more(shared, session)
        elif session not in shared.holds.deletions_elsewhere:
            until = self.ctx.timed_at + shared.setup.brake_grace
            self._kept_elsewhere(
                shared, session, Elsewhere(name, "run l2sync status there for details", alarm_at=until)
            )
        if readiness(state) != TreeReadiness.HELD:
            self._free(shared, session)
        elif session not in shared.holds.by_peers:
            shared.holds.by_peers[session] = name
            self.ctx.notify("tree_held", "warning", tree=shared.name, reason=shared.paused)

    def _free(self, shared: SharedTree, session: int) -> None:
        """A session no longer holds the tree."""
        if shared.holds.by_peers.pop(session, None) is not None and shared.paused is None:
            self.ctx.notify("tree_released", tree=shared.name, reason="no host holds it any more")

    def _kept_elsewhere(self, shared: SharedTree, session: int, kept: Elsewhere) -> None:
        if not shared.holds.deletions_elsewhere:
            self._kept_deletions.keep(shared, True)
        known = shared.holds.deletions_elsewhere.get(session)
        shared.holds.deletions_elsewhere[session] = kept
        if kept.alarm_at is None and (known is None or known.alarm_at is not None):
            self.ctx.notify("tree_held", "warning", tree=shared.name, reason=shared.question)

    def _kept_no_more(self, shared: SharedTree, session: int) -> None:
        if (kept := shared.holds.deletions_elsewhere.pop(session, None)) is None:
            return
        if not shared.holds.deletions_elsewhere:
            self._kept_deletions.keep(shared, False)
        if kept.alarm_at is None:
            reason = f"{kept.name} holds no deletions any more"
            self.ctx.notify("tree_released", tree=shared.name, reason=reason)

    def _tell(self, shared: SharedTree, now: int, peer: int | None = None) -> None:
        """Tell one peer, or all, what is held here, if anything is."""
        hold, kept = shared.holds.whole_tree, shared.holds.deletions
        if hold is not None:
            gone, of = (hold.loss.gone, hold.loss.of) if hold.loss is not None else (0, 0)
            body = Decision(shared.tag, Verdict.ASKED, gone, of, text=hold.reason).pack()
            self.ctx.cluster.send(Kind.DECISION, body, now, peer)
        elif kept is not None and kept.loss is not None:
            left = 0 if kept.alarm_at is None else max(1, -(-(kept.alarm_at - now) // SECOND))
            decision = Decision(
                shared.tag,
                Verdict.KEPT,
                kept.loss.gone,
                kept.loss.of,
                max(0, kept.loss.sent),
                kept.since,
                left,
                text=str(kept.loss),
            )
            self.ctx.cluster.send(Kind.DECISION, decision.pack(), now, peer)

    def receive(self, sender: Sender, message: Message, now: int) -> None:
        """A node reports what it holds, or what a user has decided there."""
        if not isinstance(message, Decision) or (shared := self.ctx.by_tag.get(message.tree)) is None:
            return
        name, session = self.ctx.name_of(sender.id), sender.session
        match message.verdict:
            case Verdict.ASKED:
                free = shared.paused is None
                shared.holds.by_peers[session] = f"{name}: {message.text}"
                if free:
                    self.ctx.notify("tree_held", "warning", tree=shared.name, reason=shared.paused)
            case Verdict.KEPT:
                alarm_at = now + message.seconds * SECOND if message.seconds else None
                numbers = message.gone, message.of, message.told, message.since
                self._kept_elsewhere(shared, session, Elsewhere(name, message.text, *numbers, alarm_at))
            case Verdict.GIVE:
                self._kept_deletions.asked(sender.id, session, message, now)
            case Verdict.DONE:
                self.deletion_restore.done(shared, session, message)
            case _:
                self._open(shared, message, name, now)
                resting = shared.holds.deletions is not None and shared.holds.deletions.loss is None
                if (not resting or message.seconds) and self._decide(shared, message.verdict, now):
                    self._log_decision(shared, message.verdict, name)

    # --- deciding ---------------------------------------------------------------------------------

    def submit(self, request: Request, now: int) -> None:
        """A user has decided. The decision holds for all nodes that hold changes of this tree."""
        if not isinstance(request, DecideRequest):
            return
        if (shared := self.ctx.trees.get(request.tree)) is None:
            self.ctx.emit(Answer(request.request, False, f"no tree is named {request.tree!r}"))
        elif shared.outage is not None:
            if request.verdict is not Verdict.APPROVE:  # else `TreeOutages` retries the tree
                self.ctx.emit(Answer(request.request, False, f"{shared.name}: {shared.paused}"))
        else:
            self._submit(shared, replace(request, seconds=min(request.seconds, _MOST_OPEN_S)), now)

    def _submit(self, shared: SharedTree, request: DecideRequest, now: int) -> None:
        holders, spans = self._holders(shared), self._sent_deletions(shared)
        asked = self.tombstone_gc.decide(shared, request.verdict, now)
        if request.verdict is Verdict.APPROVE and not (asked or holders or request.seconds):
            asked = self._give_up_joining(shared)
        follows = request.verdict is Verdict.RESTORE and not (asked and not holders)
        follows = follows and self.deletion_restore.request_restore(request.request, shared, holders, spans, now)
        if not holders and not asked and not follows and not request.seconds:
            why = f"; it is paused here: {shared.holds.disk_pause}" if shared.holds.disk_pause is not None else ""
            lately = ", and there was no mass deletion within the last ten minutes"
            also = lately if request.verdict is Verdict.RESTORE else ""
            self.ctx.emit(Answer(request.request, False, f"nothing is held in {shared.name}{also}{why}"))
            return
        if holders.keys() - {self.ctx.cluster.session} or request.seconds:
            body = Decision(shared.tag, request.verdict, seconds=request.seconds).pack()
            self.ctx.cluster.send(Kind.DECISION, body, now)
        self._open(shared, request, self.ctx.name, now)
        if self._decide(shared, request.verdict, now):
            self._log_decision(shared, request.verdict, self.ctx.name)
        if not follows:
            names = [*holders.values(), *([self.ctx.name] if asked else [])]
            self.ctx.emit(Answer(request.request, True, self._decided(shared, request, names)))

    def _log_decision(self, shared: SharedTree, verdict: Verdict, host: str) -> None:
        self.ctx.notify("decided", "warning", tree=shared.name, how=_DONE[verdict], by=host, action=_ACTIONS[verdict])

    def _decided(self, shared: SharedTree, request: DecideRequest, names: list[str]) -> str:
        parts = [f"{_DONE[request.verdict]} on {', '.join(names)}"] if names else []
        if request.seconds:
            where = ", ".join([self.ctx.name, *[peer.name for peer, _ in self.ctx.sharing(shared)]])
            parts.append(f"mass deletions are allowed for {request.seconds:,} s on {where}")
        return f"{shared.name}: {'; '.join(parts)}"

    def _holders(self, shared: SharedTree) -> dict[int, str]:
        """The nodes that hold something of a tree: their names by session, this node first."""
        here = shared.holds.whole_tree is not None or shared.holds.deletions is not None
        found = {self.ctx.cluster.session: self.ctx.name} if here else {}
        found.update({session: text.split(":")[0] for session, text in shared.holds.by_peers.items()})
        found.update({session: other.name for session, other in shared.holds.deletions_elsewhere.items()})
        return found

    def _sent_deletions(self, shared: SharedTree) -> DeletionSpans:
        """The deletions that had been sent to all nodes before the rest of the mass deletion was held."""
        found: DeletionSpans = {}
        kept = shared.holds.deletions
        if kept is not None and kept.since and kept.loss is not None and kept.loss.sent > 0:
            found |= spans_of(shared, shared.replica, kept.since, kept.since + TOGETHER_S)
        for peer, state in self.ctx.sharing(shared):
            other = shared.holds.deletions_elsewhere.get(peer.session)
            if other is not None and other.since and other.sent:
                found |= spans_of(shared, state.replica, other.since, other.since + TOGETHER_S)
        return found

    def _open(self, shared: SharedTree, word: DecideRequest | Decision, by: str, now: int) -> None:
        """Allow mass deletions for a time, if the decision says so. The latest decision counts."""
        if word.verdict is Verdict.APPROVE and word.seconds:
            seconds = min(word.seconds, _MOST_OPEN_S)
            shared.deletion_guard.open_until = now + seconds * SECOND
            self.ctx.notify("brake_opened", "warning", tree=shared.name, by=by, seconds=seconds)

    def _decide(self, shared: SharedTree, verdict: Verdict, now: int) -> bool:
        if shared.holds.whole_tree is not None:
            shared.holds.whole_tree.verdict = verdict
            self.ctx.emit(AcceptRoot(shared.name) if shared.holds.disk_pause is not None else Rescan(shared.name, None))
            return True
        if shared.holds.deletions is None:
            return False
        if verdict is Verdict.APPROVE:
            self.pending_deletions.let_go(shared, now, "approved", approved=True)
            shared.deletion_guard.forget(now)
            return True
        paths = shared.local_only.gone()
        let_go(self.ctx, shared, list(shared.local_only.known), set(), now, undo=True)
        shared.changed_at = now
        self.pending_deletions.over(shared, _RESTORING, now)
        shared.deletion_guard.forget(now)
        self.deletion_restore.fetch(shared, paths, now)
        return True

    # --- time -------------------------------------------------------------------------------------

    def handle_timer(self, now: int) -> None:
        """Scan held trees again, and do all else that is due."""
        self.pending_deletions.handle_timer(now)
        for shared in self.ctx.trees.values():
            hold = shared.holds.whole_tree
            if hold is not None and hold.look_at is not None and hold.look_at <= now:
                hold.look_at = None
                self.ctx.emit(Rescan(shared.name, None))

    def next_deadline(self) -> int | None:
        """When something is due (ns); None if nothing is."""
        due = self.pending_deletions.next_deadline()
        for shared in self.ctx.trees.values():
            if (hold := shared.holds.whole_tree) is not None:
                due = earliest((due, hold.look_at))
        return due
