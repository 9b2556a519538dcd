"""Tracks each tree's transfers: their size, rate and files, and which node lacks what (decision 151)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import NamedTuple

from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.cluster import Event, PeerOffline
from l2sync.frames import Kind, pack_updtree
from l2sync.frames.ping_extensions import BACKLOGS
from l2sync.frames.updtree import Backlog, Debt, TreeSize
from l2sync.modtree import tree_path
from l2sync.modtree.packed_entries import PackedEntries
from l2sync.node.api import DiskEvent, ScanParts
from l2sync.node.api.events import ScanForecast
from l2sync.node.base.component import Component, Sender
from l2sync.node.base.context import Context
from l2sync.node.base.per_tree import PerTree
from l2sync.node.receive.incoming_batch import IncomingBatch
from l2sync.node.receive.incoming_batches import IncomingBatches
from l2sync.node.receive.incoming_state import ContentState
from l2sync.node.send.outgoing_batches import OutgoingBatches
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.schema.status import LackInfo, PendingFileInfo, ProgressInfo

from .rate_meter import RateMeter
from .send_backlog import MAX_SIZE, SendBacklog, Unscanned

MAX_FILES = 50
"""The most pending files of a tree in a status."""
_MAX_REPORTED_FILES = 20
_SAMPLE_INTERVAL = SECOND // 4
_FIRST_REPORT = SECOND // 2
"""A transfer that ends sooner (ns) costs no message."""
_REPORTS_PER_S = 16
"""Each peer gets a report once a second, or less often if there are more peers than this."""
_REFRESH = 5 * SECOND
"""How often an unchanged report is repeated (ns). A receiver drops one that it has missed three times."""
_REST = 3 * SECOND
"""The time without a transfer (ns) after which the next one is counted from zero."""
_ENDED = Backlog(0, False, (), ())


class Transfers(NamedTuple):
    """What the status says about a tree's transfers."""

    progress: ProgressInfo | None = None
    lacks: tuple[LackInfo, ...] = ()
    files: tuple[PendingFileInfo, ...] = ()
    entries: int = 0
    """The entries that this node has yet to send or receive."""


@dataclass(slots=True)
class _Sending:
    """An outgoing transfer. Times are in ns. ``reported``: the last report to each session."""

    backlog: SendBacklog
    busy_at: int
    report_at: int
    reported: dict[int, Backlog] = field(default_factory=dict)
    refresh_at: int = 0
    sampled_entries: int = 0


@dataclass(slots=True)
class _TreeState:
    sampled_size: int
    sampled_changes: int
    """The bytes that were transferred, and `ModTree.changes`, at the last sample."""
    sending: _Sending | None = None
    unscanned: Unscanned | None = None
    reports: dict[int, Backlog] = field(default_factory=dict)
    """The last report of each peer that is sending, by session."""
    expiries: dict[int, int] = field(default_factory=dict)
    """When each of them expires (ns)."""
    received_at_report: int = 0
    meter: RateMeter | None = None
    busy_at: int = 0


class TransferProgress(Component):
    """Reports this node's backlog to its peers, and combines theirs with it. Only the status depends on this.

    It has no deadlines: transfers and pings wake the node often enough.
    """

    def __init__(self, context: Context, outgoing_batches: OutgoingBatches, incoming_batches: IncomingBatches) -> None:
        self.ctx, self.outgoing_batches, self.incoming_batches = context, outgoing_batches, incoming_batches
        self._states = PerTree(self._new_state)
        self._due = 0

    def _new_state(self, shared: SharedTree) -> _TreeState:
        return _TreeState(self._transferred(shared), shared.tree.changes)

    def _transferred(self, shared: SharedTree) -> int:
        """Bytes of content that were sent or received since the start."""
        return self.outgoing_batches.sent[shared.name] + self.incoming_batches.received[shared.name]

    # --- sending ----------------------------------------------------------------------------------

    def disk_reported(self, shared: SharedTree, event: DiskEvent, now: int) -> None:
        """A long scan has a new forecast, or has ended."""
        if isinstance(event, ScanForecast) and not shared.receives_only:
            self._states[shared].unscanned = None if event.ended else Unscanned(shared, event)

    def settle(self, now: int) -> None:
        """Begin and end outgoing transfers."""
        for shared in self.ctx.trees.values():
            state = self._states[shared]
            if self._has_work(shared, state):
                if state.sending is None:
                    backlog = SendBacklog(self.ctx, self.outgoing_batches, shared)
                    state.sending = _Sending(backlog, now, now + _FIRST_REPORT)
                    if state.unscanned is not None:  # its scan has lasted long enough
                        self._report(shared, state.sending, state.unscanned, now)
                state.sending.busy_at = now
                state.sending.backlog.count_new_batches()
            elif (sending := state.sending) is not None:
                awaits_comparison = sending.backlog.relays and now - sending.busy_at < _REST
                if not awaits_comparison or self.ctx.in_step(shared):
                    self.forget(shared, now)

    def _has_work(self, shared: SharedTree, state: _TreeState) -> bool:
        batches = self.outgoing_batches.batches
        if batches and any(batch.shared is shared for batch in batches.values()):
            return True
        has_more = shared.unsent or state.unscanned or shared.scan_parts is not ScanParts.NONE
        return bool(has_more) and shared.scanned and shared.paused is None

    def forget(self, shared: SharedTree, now: int) -> None:
        """End the tree's outgoing transfer, and tell the peers that have heard of it."""
        state = self._states[shared]
        sending, state.sending = state.sending, None
        if sending is not None and sending.reported:
            for peer in self.ctx.online():
                if peer.session in sending.reported:
                    self.ctx.send_about(shared, _ENDED, now, peer.id)

    def handle_timer(self, now: int) -> None:
        """Take the samples, and send the reports, that are due."""
        if now < self._due:
            return
        self._due = now + _SAMPLE_INTERVAL
        for shared in self.ctx.trees.values():
            state = self._states[shared]
            for session in [session for session, at in state.expiries.items() if at <= now]:
                del state.expiries[session]
                state.reports.pop(session, None)
            self._sample(shared, state, now)
            if state.sending is not None and now >= state.sending.report_at:
                self._report(shared, state.sending, state.unscanned, now)

    @property
    def _report_interval(self) -> int:
        return max(SECOND, len(self.ctx.cluster.peers) * SECOND // _REPORTS_PER_S)

    def _report(self, shared: SharedTree, sending: _Sending, unscanned: Unscanned | None, now: int) -> None:
        peers = [peer for peer, _ in self.ctx.sharing(shared) if self.ctx.supports(peer, BACKLOGS)]
        sending.report_at = now + self._report_interval - _SAMPLE_INTERVAL // 2
        for peer, _ in self.ctx.left_out(shared):  # else its last report would be stale when it resumes
            if sending.reported.pop(peer.session, None):
                self.ctx.send_about(shared, _ENDED, now, peer.id)
        if not peers or BACKLOGS not in self.ctx.features:
            return
        report = _ENDED
        if debts := tuple(sending.backlog.debts(unscanned)):
            # The names of unscanned files stay here: an ignore file that the scan has yet to read may cover them.
            files = tuple(sending.backlog.queued_files(_MAX_REPORTED_FILES))
            last_batch = max((batch.number for batch in sending.backlog.batches()), default=0)
            report = Backlog(last_batch, bool(unscanned and unscanned.groups()), debts, files)
        body = pack_updtree(shared.tag, 0, report)
        if refreshes := bool(debts) and now >= sending.refresh_at:
            sending.refresh_at = now + _REFRESH
        for peer in peers:
            is_news = report != sending.reported.get(peer.session, _ENDED)
            if (is_news or refreshes) and not self.ctx.cluster.congested(peer.id):
                sending.reported[peer.session] = report
                self.ctx.cluster.send(Kind.UPDTREE, body, now, peer.id)

    def _in_units(self, shared: SharedTree) -> int:
        """The staged entries of new subtrees. They count as done, though the tree gets them only at the unit's end."""
        return sum(len(one.relevant) for one in self._incoming(shared) if one.staged and (one.is_held or one.last_part))

    def _sample(self, shared: SharedTree, state: _TreeState, now: int) -> None:
        is_receiving = any(self._incoming(shared)) or any(map(self._own_debt, state.reports.values()))
        changes = shared.tree.changes + self._in_units(shared)
        entries = max(0, changes - state.sampled_changes) if is_receiving else 0
        if (sending := state.sending) is not None:
            sending.backlog.count_new_batches()
            before, sending.sampled_entries = sending.sampled_entries, sending.backlog.released_entries
            entries += sending.sampled_entries - before
        if shared.paused is not None:  # what arrives during a pause may be fetched again
            state.meter = None
        elif is_receiving or sending is not None:
            state.meter, state.busy_at = state.meter or RateMeter(state.sampled_size), now
        elif state.meter is not None and (now - state.busy_at > _REST or self.ctx.in_step(shared)):
            state.meter = None
        state.sampled_size, state.sampled_changes = self._transferred(shared), changes
        if state.meter is not None:
            state.meter.sample(now, state.sampled_size, entries)

    # --- receiving --------------------------------------------------------------------------------

    def handle_report(self, sender: Sender, shared: SharedTree, message: Backlog | TreeSize, now: int) -> None:
        """A peer reports its backlog, or replies to this node's. Raises InvalidPath."""
        state = self._states[shared]
        if (peer := self.ctx.cluster.peers.get(sender.id)) is None:
            return
        if isinstance(message, TreeSize):
            if state.sending is not None:
                state.sending.backlog.note_size(peer, message)
            return
        files = tuple((tree_path(path), size) for path, size in message.files[:_MAX_REPORTED_FILES])
        files = tuple(file for file in files if not shared.setup.exclude(file[0]))
        me = self.ctx.cluster.id
        debts = {one.node: one for one in message.debts if one.node == me or one.node in self.ctx.cluster.peers}
        if (own := debts.get(me)) is not None:
            debts[me] = self._corrected(own, shared, sender.id, message.last_batch)
            state.received_at_report = self.incoming_batches.received[shared.name]
            if not self.ctx.cluster.congested(sender.id):
                common = shared.parts.view(peer)
                self.ctx.send_about(shared, TreeSize(common.alive, min(common.size, MAX_SIZE)), now, sender.id)
        if debts:
            state.reports[sender.session] = replace(message, debts=tuple(debts.values()), files=files)
            state.expiries[sender.session] = now + 3 * max(_REFRESH, self._report_interval)
        else:
            state.reports.pop(sender.session, None)

    def _corrected(self, debt: Debt, shared: SharedTree, peer: int, last_batch: int) -> Debt:
        """A debt to this node, with what only a receiver knows: which chunks it needs, and which have arrived."""
        of_peer = (one for one in self.incoming_batches.batches.values() if one.shared is shared and one.peer == peer)
        batches = {batch.number: batch for batch in of_peer if batch.number <= last_batch}
        known = [batch for batch in batches.values() if batch.staged or batch.content is ContentState.FETCHING]
        size = debt.queued + sum(map(_missing, known))
        knows_all = last_batch in batches and len(known) == len(batches)
        return replace(debt, size=size if knows_all else max(size, debt.size))

    def cluster_reported(self, event: Event, now: int) -> None:
        """Forget a peer that is offline."""
        if isinstance(event, PeerOffline):
            for shared in self.ctx.trees.values():
                state = self._states[shared]
                state.reports.pop(event.session, None)
                if state.sending is not None:
                    state.sending.reported.pop(event.session, None)
                    state.sending.backlog.forget_peer(event.session)

    def _incoming(self, shared: SharedTree) -> Iterator[IncomingBatch]:
        return (batch for batch in self.incoming_batches.batches.values() if batch.shared is shared and batch.relevant)

    def _own_debt(self, report: Backlog) -> Debt | None:
        return next((debt for debt in report.debts if debt.node == self.ctx.cluster.id), None)

    # --- the status -------------------------------------------------------------------------------

    def of(self, shared: SharedTree, now: int) -> Transfers:
        """The transfers of a tree now. A paused one has none, although it may overhear those of others."""
        state, me = self._states[shared], self.ctx.cluster.id
        if shared.paused is not None or not (state.sending or state.reports or self.incoming_batches.busy(shared)):
            return Transfers()
        outgoing = list(state.sending.backlog.debts(state.unscanned)) if state.sending else []
        others = list(self._debts_of_peers(shared, state))
        incoming = [debt for _, debt in _distinct(others) if debt.node == me]
        lacks = [
            LackInfo(self._name(debt.node), self._name(source), debt.entries, debt.size, debt.lower_bound)
            for source, debt in _distinct([*((me, debt) for debt in outgoing), *others])
        ]
        lacks.sort(key=lambda one: (one.node, one.source))
        if not (outgoing or incoming):
            return Transfers(lacks=tuple(lacks))
        files = dict[str, PendingFileInfo]()
        for file in islice(self._files(shared, state), MAX_FILES):
            files.setdefault(file.path, file)  # a reported file may be in a batch by now
        parts = incoming + sorted(outgoing, key=_extent)[-1:]  # one multicast serves all receivers
        entries = sum(debt.entries for debt in parts)
        return Transfers(self._progress(shared, parts, now), tuple(lacks), tuple(files.values()), entries)

    def _name(self, node: int) -> str:
        return self.ctx.name if node == self.ctx.cluster.id else self.ctx.name_of(node)

    def _debts_of_peers(self, shared: SharedTree, state: _TreeState) -> Iterator[tuple[int, Debt]]:
        """Each peer's id with what it has yet to send to a node."""
        me, sharing = self.ctx.cluster.id, list(self.ctx.comparable(shared))
        digests = {peer.id: theirs.digest for peer, theirs in sharing} | {me: shared.digest}
        for peer, theirs in sharing:
            report = state.reports.get(peer.session, _ENDED)
            debts = {debt.node: debt for debt in report.debts if debt.node in digests}
            if not report.scanning:  # a digest may be newer than the report
                equal = {node for node in debts if digests[node] == theirs.digest}
                equal &= {me} if shared.setup.exclude else equal  # the others may differ outside this node's part
                debts = {node: debt for node, debt in debts.items() if node not in equal}
            if me not in debts and (batches := [batch for batch in self._incoming(shared) if batch.peer == peer.id]):
                # No report tells of these. Nodes with the same tree as this one lack them, too.
                entries, size = sum(len(batch.relevant) for batch in batches), sum(map(_missing, batches))
                alike = (node for node, digest in digests.items() if digest == shared.digest and node != peer.id)
                debts = {node: Debt(node, entries, size, 0, False, True) for node in alike} | debts
            yield from ((peer.id, debt) for debt in debts.values())

    def _progress(self, shared: SharedTree, parts: list[Debt], now: int) -> ProgressInfo:
        state = self._states[shared]
        left, entries = sum(debt.size for debt in parts), sum(debt.entries for debt in parts)
        if reported := sum(debt.size for debt in map(self._own_debt, state.reports.values()) if debt and debt in parts):
            left -= min(reported, self.incoming_batches.received[shared.name] - state.received_at_report)
        meter, transferred = state.meter or RateMeter(state.sampled_size), self._transferred(shared)
        rate, left_s = meter.estimate(now, transferred, left, entries)
        done, lower_bound = transferred - meter.start, any(debt.lower_bound for debt in parts)
        return ProgressInfo(done, done + left, rate, None if lower_bound else left_s, lower_bound)

    def _files(self, shared: SharedTree, state: _TreeState) -> Iterator[PendingFileInfo]:
        """The pending files that have content, those under way first."""
        for batch in self._incoming(shared):
            yield from _files_in(batch.relevant, self.ctx.name_of(batch.peer), "receiving")
        if state.sending is not None:
            for own in state.sending.backlog.batches():
                yield from _files_in(own.entries, self.ctx.name, "sending")
            for path, size in state.sending.backlog.queued_files(MAX_FILES):
                yield PendingFileInfo(display_path(path), size, self.ctx.name, "queued")
        for peer, _ in self.ctx.sharing(shared):
            if self._own_debt(report := state.reports.get(peer.session, _ENDED)):
                yield from (PendingFileInfo(display_path(one), size, peer.name, "queued") for one, size in report.files)
        for group in state.unscanned.groups() if state.unscanned else ():
            yield PendingFileInfo(display_path(group.path), group.size, self.ctx.name, "scanning")


def _extent(debt: Debt) -> tuple[int, int]:
    return debt.size, debt.entries


def _distinct(debts: list[tuple[int, Debt]]) -> list[tuple[int, Debt]]:
    """Debts with their sources. Of several that are a node's whole difference, only the largest is kept."""
    ascending = sorted(debts, key=lambda one: _extent(one[1]))
    whole = {debt.node: (source, debt) for source, debt in ascending if debt.whole}
    return [*((source, debt) for source, debt in debts if not debt.whole), *whole.values()]


def _missing(batch: IncomingBatch) -> int:
    return 0 if batch.staged or batch.batch_receiver is None else batch.batch_receiver.lacking


def _files_in(entries: PackedEntries, source: str, state: str) -> Iterator[PendingFileInfo]:
    files = zip(entries.paths, entries.sizes, strict=True)
    return (PendingFileInfo(display_path(path), size, source, state) for path, size in files if size)
