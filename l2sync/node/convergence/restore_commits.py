"""Makes the versions of a point-in-time restore, has the disk commit them, and sends them (decision 148).

They are this node's writes, but reach the disk as a peer's do. Each portion has a replica id that nothing else uses. So
its dots are final, and whatever a user writes before its commit is concurrent with it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cache
from itertools import chain

from l2sync.base.pause_text import paused_predicate
from l2sync.modtree import ROOT, Entry, Kind, Observation, TreePath, only_time, pack_entry, parent, to_entry
from l2sync.modtree.attribute_clock import with_attribute_clock
from l2sync.modtree.opened_directory import opens
from l2sync.modtree.packed_entries import Item, PackedEntries
from l2sync.modtree.rights_version import with_rights_version
from l2sync.modtree.tree import packed_at
from l2sync.node.api import Answer, BatchKey, Commit, Committed, DiskEvent, Request
from l2sync.node.api.requests import CommitRestoreRequest, IssueRestoreRequest, RestoreWrite
from l2sync.node.base.component import Component
from l2sync.node.base.context import Context
from l2sync.node.receive.commit_stages import CommitStages
from l2sync.node.receive.incoming_batches import IncomingBatches
from l2sync.node.safety.rollback import reissue
from l2sync.node.tree.merge_plan import make_plan
from l2sync.node.tree.shared_tree import SharedTree

_CHANGED = "it was changed during the restore: run the command again"
_ABOVE = "a directory above it was changed during the restore, or could not be restored: run the command again"
_INTERNAL = "an internal error stopped the restore: see the agent's log"
_NOT_EMPTY = "the directory is not empty: move its content away, and run the command again"


def obstacle(shared: SharedTree) -> str | None:
    """Why this node can't restore anything in a tree now; None if it can."""
    if shared.receives_only:
        return f"{shared.name} only receives changes here (direction = receive): restore on a host that sends"
    if shared.paused is not None:
        return f"{shared.name} is {paused_predicate(shared.paused)}"
    if (question := shared.question or shared.holds.waits) is not None:
        return f"{shared.name} awaits a decision: {question}; then repeat this"
    if not shared.scanned or shared.joining or shared.stale_rejoin is not None:
        return f"{shared.name} has not been compared with the cluster yet: run l2sync flush, and try again"
    return None


@dataclass(slots=True)
class _Running:
    request: int
    shared: SharedTree
    stages: CommitStages
    failed: dict[TreePath, str]


class RestoreCommits(Component):
    """The portions of restores that are being committed. ``incoming``: the batches of peers."""

    def __init__(self, context: Context, incoming: IncomingBatches) -> None:
        self.ctx, self._incoming = context, incoming
        self._running: dict[BatchKey, _Running] = {}

    def submit(self, request: Request, now: int) -> None:
        """Issue the versions of a portion, or commit it."""
        if not isinstance(request, IssueRestoreRequest | CommitRestoreRequest):
            return
        shared = self.ctx.trees[request.tree]
        if (reason := obstacle(shared)) is not None:
            self.ctx.emit(Answer(request.request, False, reason))
        elif isinstance(request, IssueRestoreRequest):
            self.ctx.emit(Answer(request.request, True, data=self._issue(shared, request.writes)))
        else:
            self._commit(shared, request)

    def _issue(self, shared: SharedTree, writes: Iterable[RestoreWrite]) -> PackedEntries:
        reissue(self.ctx, shared)
        counter, items, wall = shared.write_counter, list[Item](), self.ctx.day(self.ctx.now) or 0
        for path, wanted, old, is_pointer in writes:
            seen = wanted or Observation(path=path, kind=Kind.TOMBSTONE, size=wall)
            entry = to_entry(seen, old, *counter.next_dot(path, old, is_pointer), self.ctx.name)
            entry = with_rights_version(entry, old)
            if entry.kind is Kind.DIR:
                entry = with_attribute_clock(entry, old, bool(shared.setup.exclude))
            items.append(entry if is_pointer else pack_entry(entry))
        counter.end_scan()
        return PackedEntries.of(items)

    def _commit(self, shared: SharedTree, request: CommitRestoreRequest) -> None:
        failed, renewed = dict[TreePath, str](), list[RestoreWrite]()
        for write, packed in zip(request.writes, packed_at(shared.tree, request.entries.paths), strict=True):
            if write.path in shared.local_only.known:
                failed[write.path] = _CHANGED
            elif packed is None or write.old is None or packed != pack_entry(write.old):
                if (mine := shared.tree.get(write.path)) == write.old:
                    continue
                if mine is not None and write.old is not None and only_time(mine, write.old):
                    renewed.append(write._replace(old=mine))
                else:
                    failed[write.path] = _CHANGED
        failed = dict.fromkeys(self._unprotected(shared, request, failed), _ABOVE) | failed
        entries = request.entries.without({write.path for write in renewed})
        entries = (entries + self._issue(shared, renewed) if renewed else entries).without(failed)
        plan = make_plan(shared.tree, entries)
        stuck = {one.path for one in entries.exceptions if (target := plan.view(one.path)) and target.kind != one.kind}
        if stuck:
            failed |= dict.fromkeys(stuck, _NOT_EMPTY)
            plan = make_plan(shared.tree, entries.without(stuck))
        self._running[request.key] = running = _Running(request.request, shared, CommitStages.of(plan), failed)
        self._next_stage(request.key, running)

    def _unprotected(
        self, shared: SharedTree, request: CommitRestoreRequest, failed: Mapping[TreePath, str]
    ) -> list[TreePath]:
        """The living entries below a directory that is gone, or more open than the restore's plan has assumed."""
        own = {one.path for one in request.entries.exceptions if one.kind is Kind.DIR} - failed.keys()
        running = self._incoming.commits.running.items()
        stages = [commit.stages for key, commit in running if self._incoming.batches[key].shared is shared]
        coming = {one.entry.path: one.entry for each in stages for one in chain(each.doing.exceptions, *each.waiting)}

        @cache
        def is_sound(path: TreePath) -> bool:
            found = (coming.get(path), None if path in own else shared.tree.get(path))
            states = [one for one in found if one is not None]
            assumed = request.directories.get(path)
            return (bool(states) or path in own) and all(_protects(one, assumed) for one in states)

        @cache
        def leads(path: TreePath) -> bool:
            while path != ROOT and is_sound(path):
                path = parent(path)
            return is_sound(path)

        return [path for path in request.entries.alive().paths if path != ROOT and not leads(parent(path))]

    def _next_stage(self, key: BatchKey, running: _Running) -> None:
        targets = running.stages.next()
        self.ctx.emit(Commit(running.shared.name, key, targets, not running.stages.waiting))

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """A stage is committed, and the tree has adopted its entries: send them, and go on."""
        if not isinstance(event, Committed) or (running := self._running.get(event.key)) is None:
            return
        applied, unsent, stages = PackedEntries.of(event.applied), shared.unsent, running.stages
        pointers = {one.path for one in applied.exceptions if one.is_pointer}
        for path in filter(shared.may_send, applied.paths):
            if path in pointers or unsent.pointers.has(path):
                unsent.add_own(path, True)
            else:
                unsent.named[path] = True  # a walk would miss it: later writes may have been sent already
        stages.done(event)
        if stages.waiting:
            self._next_stage(event.key, running)
            return
        del self._running[event.key]
        failed = dict.fromkeys(stages.lacking, _CHANGED) | stages.failed | running.failed
        self.ctx.emit(Answer(running.request, True, data=failed))

    def busy(self, shared: SharedTree) -> bool:
        """Whether a portion is being committed."""
        return bool(self._running) and any(one.shared is shared for one in self._running.values())

    def forget(self, shared: SharedTree, now: int) -> None:
        """The disk's answers about this tree are dropped from now on."""
        for key in [key for key, one in self._running.items() if one.shared is shared]:
            self.ctx.emit(Answer(self._running.pop(key).request, False, _INTERNAL))


def _protects(entry: Entry, assumed: Entry | None) -> bool:
    return entry.kind is Kind.DIR and not opens(assumed, entry)
