"""Describes one path as this node has it: its version, and everything that is under way or has failed there."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

from l2sync.base.display_path import display_path
from l2sync.frames import MOST_BELOW, MOST_NOTES, Below, Note, Remark, TreeOption
from l2sync.modtree import Entry, Kind, TreePath, covers, names_in, owner_text
from l2sync.node.api import DiskLook, Explained
from l2sync.node.base.context import Context
from l2sync.node.peers.excluded_peers import pause_reason
from l2sync.node.receive.incoming_batches import IncomingBatches
from l2sync.node.send.outgoing_batches import OutgoingBatches
from l2sync.node.tree.path_failures import FailedPath
from l2sync.node.tree.shared_tree import SharedTree

OF_MOUNT = -2
"""As ``again_s``, it marks a remark on a bind mount. Older agents would refuse a new subject."""
_FEW = 4


class PathState:
    """Gathers what the components of this node know about a path."""

    def __init__(self, context: Context, outgoing_batches: OutgoingBatches, incoming_batches: IncomingBatches) -> None:
        self.ctx, self.outgoing_batches, self.incoming_batches = context, outgoing_batches, incoming_batches

    def remarks(self, shared: SharedTree, path: TreePath, seen: Explained, now: int) -> tuple[Remark, ...]:
        """Remarks on the path, the most serious first."""
        return tuple(islice(self._remarks(shared, path, seen, now), MOST_NOTES))

    def below(self, shared: SharedTree, path: TreePath) -> tuple[tuple[Below, ...], int]:
        """Failed paths below this one: some of them, and the number of all."""
        found = [failed for failed in shared.path_failures.all() if failed.path != path and covers(path, failed.path)]
        some = tuple(Below(failed.path, _about(failed), failed.reason) for failed in found[:MOST_BELOW])
        return some, len(found)

    def _remarks(self, shared: SharedTree, path: TreePath, seen: Explained, now: int) -> Iterator[Remark]:
        if shared.setup.options & TreeOption.OWNERS_BY_NAME and (entry := shared.tree.get(path)) is not None:
            yield Remark(Note.OWNER, owner_text(entry))
        if shared.paused is not None:
            yield Remark(Note.PAUSED, pause_reason(self.ctx, shared) or shared.paused)
        elif not shared.scanned:
            yield Remark(Note.SCANNING, "")
        if path in shared.local_only.known:
            yield Remark(Note.CHANGED, "and is not sent to other hosts: direction = receive")
        for failed in shared.path_failures.of(path):
            again = failed.retry_s(now)
            yield Remark(_about(failed), failed.reason, -1 if again is None else again)
        yield from _pending(shared, path)
        yield from (Remark(Note.PENDING, text, OF_MOUNT) for text in seen.mounted)
        yield from self._on_disk(shared, path, seen)
        yield from self._incoming(shared, path)
        yield from self._outgoing(shared, path)

    def _on_disk(self, shared: SharedTree, path: TreePath, seen: Explained) -> Iterator[Remark]:
        if (pattern := seen.ignored or (None if seen.look else shared.ignored.why(path))) is not None:
            yield Remark(Note.IGNORED, pattern)
        elif path in shared.ignored.leftovers:
            yield Remark(Note.UNSUPPORTED, "a deleted directory with ignored files")
        elif seen.look is not None and seen.look.kind is None:
            yield Remark(Note.UNSUPPORTED, seen.look.what)
        elif seen.error is not None:
            yield Remark(Note.UNREADABLE, seen.error)
        elif seen.unfinished is not None:
            yield Remark(Note.PENDING, seen.unfinished)
        elif (
            shared.paused is None and path not in shared.local_only.known and _differs(shared.tree.get(path), seen.look)
        ):
            yield Remark(Note.CHANGED, "")

    def _incoming(self, shared: SharedTree, path: TreePath) -> Iterator[Remark]:
        for batch in self.incoming_batches.batches.values():
            if batch.shared is not shared:
                continue
            mine = [entry for entry in batch.relevant or batch.entries if covers(path, entry.path)]
            if not mine:
                continue
            what = f"from {self.ctx.name_of(batch.peer)}" + _how_many(mine, path)
            if batch.staged:
                what += ", complete, and waits for the other files of its batch"
            elif batch.batch_receiver is not None:
                missing = sum(b - a + 1 for a, b in batch.batch_receiver.missing_ranges())
                what += f", {missing} chunks of its batch are still missing"
            yield Remark(Note.RECEIVING, what)

    def _outgoing(self, shared: SharedTree, path: TreePath) -> Iterator[Remark]:
        waiting = sum(covers(path, one) for one in shared.unsent.named)
        if pointers := sum(covers(path, one) for one in shared.unsent.pointers):
            many = f" ({pointers} entries)" if pointers > 1 else ""
            yield Remark(Note.PENDING, f"waiting for {self._awaited(shared)}, as links and renames do{many}")
        if waiting:
            yield Remark(Note.PENDING, "waiting to be sent" + (f" ({waiting} entries)" if waiting > 1 else ""))
        for batch in self.outgoing_batches.batches.values():
            if batch.shared is not shared:
                continue
            mine = [entry for entry in batch.entries if covers(path, entry.path)]
            lacking = sorted(self.ctx.name_of(peer) for peer in batch.lacking())
            if mine and lacking:
                what = f"on its way to {listed(lacking)}" + _how_many(mine, path)
                yield Remark(Note.PENDING, what + self._blocked(batch.number))

    def _awaited(self, shared: SharedTree) -> str:
        """The changes that unsent pointers follow, by the largest file among them."""
        unsent, batches = shared.unsent, self.outgoing_batches.batches.values()
        grouped = bool(unsent.pointers.group)
        flying = (one for one in batches if one.shared is shared and not one.released)
        entries = [entry for one in flying if one.precedes_pointers or not grouped for entry in one.entries]
        entries += filter(None, map(shared.tree.get, unsent.pointers.blockers if grouped else unsent.named))
        largest = max((one for one in entries if one.kind is Kind.FILE), key=lambda one: one.size, default=None)
        return "the changes before it" + ("" if largest is None else f", such as {display_path(largest.path)}")

    def _blocked(self, number: int) -> str:
        locks = self.ctx.cluster.locks
        lock = locks.get(self.ctx.cluster.session, number)
        before = locks.earlier(lock) if lock is not None and not lock.granted else None
        return "" if before is None else f", waiting for a lock of {self.ctx.holder(before)}"


def _pending(shared: SharedTree, path: TreePath) -> Iterator[Remark]:
    """A remark on the received entries at and below a path that wait without a fault."""
    waiting = [(record, wait) for record, wait in shared.pending.delayed() if covers(path, record.path)]
    if waiting:
        first, wait = min(waiting, key=lambda pair: pair[0].path)
        which = "" if first.path == path else f" {display_path(first.path)}"
        entries = [record.entry for record, _ in waiting]
        yield Remark(Note.PENDING, f"received{which}, but {wait.text}{_how_many(entries, path)}")


def _about(failed: FailedPath) -> Note:
    return Note.FAILING if failed.doing == "apply" else Note.UNREADABLE


def _how_many(entries: list[Entry], path: TreePath) -> str:
    return "" if len(entries) == 1 and entries[0].path == path else f" ({len(entries)} entries)"


def listed(names: Sequence[str], most: int = _FEW) -> str:
    """The first of some names, and the number of the others."""
    more = len(names) - most
    return ", ".join(names[:most]) + (f" and {more} more" if more > 0 else "")


def _differs(entry: Entry | None, look: DiskLook | None) -> bool:
    """Whether a look at the disk, without reading content, shows a change since the last scan."""
    if entry is None or entry.deleted:
        return look is not None
    if look is None:
        return True
    owners = look.named_ids if names_in(entry) else (look.uid, look.gid)
    same = (look.kind, look.mode, owners) == (entry.kind, entry.mode, (entry.uid, entry.gid))
    return not same or look.mtime_ns != entry.mtime_ns or (entry.kind is Kind.FILE and look.size != entry.size)
