"""Measures what this node has yet to send of a tree, and to whom (decision 151)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, partial
from heapq import nsmallest
from itertools import compress
from typing import NamedTuple, Self

from l2sync.cluster import Peer
from l2sync.frames import TreeState
from l2sync.frames.ping_extensions import BACKLOGS
from l2sync.frames.updtree import Debt, TreeSize
from l2sync.modtree import TreePath
from l2sync.modtree.exclude_rules import NOTHING, ExcludeRules
from l2sync.modtree.tree import entries_at, known_paths
from l2sync.node.api import ScanParts
from l2sync.node.api.events import FileGroup, ScanForecast
from l2sync.node.base.context import Context, TreeFlag
from l2sync.node.convergence.anti_entropy import MANY
from l2sync.node.send.outgoing_batch import OutgoingBatch, Pass, Progress
from l2sync.node.send.outgoing_batches import OutgoingBatches
from l2sync.node.tree.shared_tree import SharedTree

MAX_SIZE = (1 << 64) - 1
"""The largest number that a `Debt` holds. A few sparse files can exceed it."""
_SHARE_BATCHES = 2
"""The wanted share is measured over at least so many full batches of wanted content, and about twice that at most."""


@dataclass(frozen=True, slots=True)
class Amount:
    """A number of entries, and the bytes of their files."""

    entries: int = 0
    size: int = 0

    def __add__(self, other: Self) -> Amount:
        return Amount(self.entries + other.entries, self.size + other.size)

    def __sub__(self, other: Self) -> Amount:
        return Amount(self.entries - other.entries, self.size - other.size)


class _Work(NamedTuple):
    """What is to be sent to the peers with one part of the tree. ``own``: of ``queued``, this node's new changes."""

    own: Amount
    queued: Amount
    unscanned: Amount
    batches: list[tuple[OutgoingBatch, Amount]]


class _Demand(NamedTuple):
    """The bytes of files that receivers were offered, and those that they have asked for."""

    offered: int = 0
    wanted: int = 0


class Unscanned:
    """The files of a `ScanForecast` that the tree doesn't have yet."""

    def __init__(self, shared: SharedTree, forecast: ScanForecast) -> None:
        self.complete = forecast.complete
        self._tree, self._groups = shared.tree, list(forecast.groups)

    def groups(self) -> list[FileGroup]:
        """The groups whose last file has no version yet."""
        known = known_paths(self._tree, [group.path for group in self._groups])
        self._groups = [group for group in self._groups if group.path not in known or self._differs(group)]
        return self._groups

    def _differs(self, group: FileGroup) -> bool:
        entry = self._tree.get(group.path)
        return entry is None or (entry.size, entry.mtime_ns) != (group.size, group.mtime_ns)


class SendBacklog:
    """One tree's outgoing transfer, from its first change until all are sent. It only reads the node's state."""

    def __init__(self, context: Context, outgoing_batches: OutgoingBatches, shared: SharedTree) -> None:
        self.ctx, self._outgoing, self._shared = context, outgoing_batches, shared
        self.relays = False
        """Whether it includes entries that a comparison has found. More of them may follow after a pause."""
        self._truncated = False
        """Whether a comparison has stopped early, because so many entries were queued."""
        self._sent_before = outgoing_batches.sent[shared.name]
        self._last_batch = 0
        self._batched = Amount()
        self._window_start = self._next_window_start = _Demand()
        self._sizes: dict[TreePath, int] = {}
        """The sizes of queued files, so that each is looked up once."""
        self._targets: dict[int, Amount] = {}
        """By session: what `_batched` will be when that peer's tree is as large as this one."""
        self._mostly_new: set[int] = set()
        """The sessions whose trees are smaller by most of what they lack. Modified files don't show that way."""

    def batches(self) -> list[OutgoingBatch]:
        """The tree's outgoing batches, oldest first."""
        return [batch for batch in self._outgoing.batches.values() if batch.shared is self._shared]

    def count_new_batches(self) -> None:
        """Count the batches that have begun since the last call."""
        if self._last_batch == self._outgoing.last_number:
            return
        for batch in self.batches():
            if batch.number > self._last_batch:
                self._batched += _amount(batch)
        self._last_batch = self._outgoing.last_number
        if not self._truncated and not all(self._shared.unsent.named.values()):
            self.relays, self._truncated = True, self._outgoing.pending(self._shared) > MANY

    @property
    def released_entries(self) -> int:
        """The number of entries that receivers were told to commit."""
        return self._batched.entries - sum(len(batch.entries) for batch in self.batches() if not batch.released)

    def note_size(self, peer: Peer, theirs: TreeSize) -> None:
        """A peer has reported its tree's size. That came in one stream with its commits, so none counts twice."""
        self.count_new_batches()
        tree, exclude = self._shared.parts.view(peer), self._shared.parts.excluded_by(peer)
        gap = Amount(tree.alive - theirs.entries, tree.size - theirs.size)
        coming = sum((_amount(batch, exclude) for batch in self.batches() if peer.id in batch.lacking()), Amount())
        self._targets[peer.session] = self._batched + gap - coming
        if 5 * gap.entries >= 4 * self._outgoing.pending(self._shared) > 0:
            self._mostly_new.add(peer.session)

    def forget_peer(self, session: int) -> None:
        """A peer is offline."""
        self._targets.pop(session, None)
        self._mostly_new.discard(session)

    def queued_files(self, limit: int) -> list[tuple[TreePath, int]]:
        """The next files with content that are in no batch yet, as of the last `debts`."""
        sizes = self._sizes
        return [(path, sizes[path]) for path in nsmallest(limit, compress(sizes, sizes.values()))]

    def debts(self, unscanned: Unscanned | None) -> Iterator[Debt]:
        """What each peer lacks, if it lacks anything."""
        shared, share = self._shared, self._wanted_share(self.batches())
        is_scanning = bool(shared.found) or shared.scan_parts is not ScanParts.NONE
        is_open = not unscanned.complete if unscanned else is_scanning
        work_for = cache(partial(self._work, self._queue(), unscanned.groups() if unscanned else []))
        for peer, state in self.ctx.comparable(shared):
            if state.state & TreeFlag.SENDS:
                continue
            work = work_for(shared.parts.excluded_by(peer))
            is_behind = self._is_behind(peer, state, work.own)
            queue, whole = work.queued if is_behind else work.own, False
            if is_behind and (target := self._targets.get(peer.session)) is not None:
                gap = target - self._batched
                if whole := gap.entries > 0 and gap.entries >= queue.entries:
                    queue = Amount(gap.entries, max(gap.size, queue.size))
            queue += work.unscanned
            total = queued = Amount(queue.entries, round(queue.size * share))
            if state.digest != shared.digest:  # else it is only in the audience while another one catches up
                total = sum((_left(batch, part, peer.id, share) for batch, part in work.batches), queued)
            if total.entries:
                sizes = min(total.size, MAX_SIZE), min(queued.size, MAX_SIZE)
                yield Debt(peer.id, total.entries, *sizes, whole, is_open or (is_behind and self._may_lack_more(peer)))

    def _is_behind(self, peer: Peer, state: TreeState, own: Amount) -> bool:
        """Whether a peer may lack more than this node's own changes that are queued by name."""
        shared = self._shared
        if state.digest == shared.digest:
            return False
        return peer.id not in shared.peers_in_sync or bool(shared.unsent.walk) or (self.relays and not own.entries)

    def _may_lack_more(self, peer: Peer) -> bool:
        if self._truncated or self._shared.unsent.walk:
            return peer.session not in self._mostly_new
        return self.relays and peer.session not in self._targets and self.ctx.supports(peer, BACKLOGS)

    def _queue(self) -> dict[TreePath, bool]:
        """The paths that are in no batch yet, as in `UnsentChanges.named`. It updates `_sizes`."""
        unsent = self._shared.unsent
        queue = unsent.named | unsent.pointers.waiting | unsent.pointers.group
        if unknown := [path for path in queue if path not in self._sizes]:
            found = entries_at(self._shared.tree, unknown)
            self._sizes.update(zip(found.paths, found.sizes, strict=True))
        self._sizes = {path: self._sizes.get(path, 0) for path in queue}
        return queue

    def _work(self, queue: dict[TreePath, bool], groups: list[FileGroup], exclude: ExcludeRules) -> _Work:
        if exclude:
            queue = {path: own for path, own in queue.items() if not exclude(path)}
            groups = [group for group in groups if not exclude(group.path)]
        sizes = [self._sizes[path] for path in queue]
        return _Work(
            Amount(sum(queue.values()), sum(compress(sizes, queue.values()))),
            Amount(len(queue), sum(sizes)),
            Amount(sum(group.files for group in groups), sum(group.total_size for group in groups)),
            [(batch, _amount(batch, exclude)) for batch in self.batches()],
        )

    def _wanted_share(self, batches: list[OutgoingBatch]) -> float:
        """The share of the files' bytes that receivers have asked for lately. They had the rest already."""
        offered = self._batched.size - sum(_amount(batch).size for batch in batches if not _is_answered(batch))
        wanted = self._outgoing.sent[self._shared.name] - self._sent_before + self._outgoing.left(self._shared)
        if wanted - self._next_window_start.wanted >= _SHARE_BATCHES * self.ctx.settings.batch_bytes:
            self._window_start, self._next_window_start = self._next_window_start, _Demand(offered, wanted)
        offered, wanted = offered - self._window_start.offered, max(0, wanted - self._window_start.wanted)
        passes = 1 if all(batch.current_pass is Pass.ONLY for batch in batches) else 2
        # A few small files say nothing about the large ones that follow.
        return min(wanted / offered, passes) if offered > self.ctx.settings.push_bytes else 1


def _amount(batch: OutgoingBatch, exclude: ExcludeRules = NOTHING) -> Amount:
    entries = batch.entries.select([not exclude(path) for path in batch.entries.paths]) if exclude else batch.entries
    return Amount(len(entries), sum(entries.sizes))


def _is_answered(batch: OutgoingBatch) -> bool:
    """Whether it is known how much of a batch's content is wanted."""
    return bool(batch.batch_sender.left) or Progress.ANNOUNCED not in batch.audience.values()


def _left(batch: OutgoingBatch, part: Amount, peer: int, share: float) -> Amount:
    """What a peer lacks of its ``part`` of a batch."""
    match batch.audience.get(peer):
        case None | Progress.COMMITTED:
            return Amount()
        case Progress.STAGED:
            return Amount(part.entries)
    sender = batch.batch_sender
    waits = peer in batch.postponed or peer in sender.peers - sender.active_peers  # a slow one is served last
    is_served = _is_answered(batch) and not waits
    return Amount(part.entries, min(sender.left, part.size) if is_served else round(part.size * share))
