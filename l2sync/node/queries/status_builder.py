"""Builds the state of a node that ``l2sync status`` shows."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from heapq import nlargest
from itertools import islice

from l2sync import __version__
from l2sync.base.display_path import display_path, display_paths
from l2sync.base.time_units import SECOND
from l2sync.cluster import FanOut, Peer, PeerState
from l2sync.frames import NOID, OVERHEAD, KnownKey
from l2sync.modtree import ROOT, TreePath, covers
from l2sync.node.base.context import Context, exclusion
from l2sync.node.peers.excluded_peers import excluded
from l2sync.node.peers.version_mismatch import VersionMismatches
from l2sync.node.receive.incoming_batches import IncomingBatches
from l2sync.node.send.outgoing_batches import OutgoingBatches
from l2sync.node.tree.path_failures import MAX_NAMED, entries_text
from l2sync.node.tree.shared_tree import SharedTree
from l2sync.schema.status import (
    BanInfo,
    CrowdedInfo,
    FailureInfo,
    HeldInfo,
    KeyInfo,
    LackInfo,
    LockInfo,
    NodeInfo,
    PeerInfo,
    RefusalInfo,
    SegmentInfo,
    SimilarTreeInfo,
    Status,
    TreeInfo,
)

from .lock_status import is_held, shown_locks
from .partial_hosts import partial_hosts
from .requests import Requests
from .similar_names import similar_names
from .transfer_progress import TransferProgress
from .up_to_date import up_to_date

_FAILING_TOLD = 100
_NOT_OPENED = ("bad_forged", "bad_unknown_key")
_ANOTHER_KEY = "frames arrive that this host cannot decrypt: do all hosts have the same key file?"


class StatusBuilder:
    """Collects the status from the components of one node."""

    def __init__(
        self,
        context: Context,
        outgoing_batches: OutgoingBatches,
        incoming_batches: IncomingBatches,
        requests: Requests,
        version_mismatches: VersionMismatches,
        transfer_progress: TransferProgress,
    ) -> None:
        self.ctx = context
        self.outgoing_batches, self.incoming_batches = outgoing_batches, incoming_batches
        self.requests = requests
        self.version_mismatches = version_mismatches
        self.transfer_progress = transfer_progress
        self._unopened_in_company = 0
        """The number of frames that no key opened, as of the last status in which another node was online."""

    def status(self, now: int, refused: str | None) -> Status:
        """The whole status. ``refused``: why the cluster has refused this node; None if it has not."""
        trees = tuple(self._tree_info(shared, now) for shared in self.ctx.trees.values())
        reasons = self._reasons(refused, trees)
        lacks = [one for tree in trees for one in tree.lacks]
        counters = {
            **self.ctx.cluster.counters,
            **self.ctx.counters,
            "data_rate": int(self.outgoing_batches.pacing.near.rate),
            "data_rate_cuts": self.outgoing_batches.pacing.near.cuts,
        }
        return Status(
            node=NodeInfo(
                None if self.ctx.cluster.id == NOID else self.ctx.cluster.id,
                self.ctx.name,
                f"{self.ctx.cluster.session:016x}",
                __version__,
                _key_infos(self.ctx.cluster.liveness.keys),
            ),
            segment=self._segment(now),
            bans=tuple(BanInfo(r.name, r.by) for r in self.ctx.cluster.cluster_state.bans.records() if r.banned),
            peers=tuple(self._peer_info(p, lacks, now) for _, p in sorted(self.ctx.cluster.peers.items())),
            trees=trees,
            in_sync=not reasons,
            reasons=tuple(reasons),
            locks=tuple(self.locks()),
            counters=dict(sorted(counters.items())),
        )

    def _segment(self, now: int) -> SegmentInfo:
        cluster_state = self.ctx.cluster.cluster_state
        suspects = (*self.ctx.cluster.reachability.diagnoses.values(), *self.ctx.cluster.path_mtu.limits())
        suspects += self.version_mismatches.status_texts(now) + cluster_state.underlay.faults
        suspects += tuple(self.outgoing_batches.pacing.receivers.diagnoses(now))
        unopened = sum(self.ctx.counters[reason] for reason in _NOT_OPENED)
        if any(self.ctx.online()):
            self._unopened_in_company = unopened
        if other_key := unopened > self._unopened_in_company:
            suspects += (_ANOTHER_KEY,)
        suspects += tuple(filter(None, [self.ctx.cluster.relay_routes.told()]))
        other_version = self.version_mismatches.heard_lately(now)
        way, underlay = cluster_state.way.value, cluster_state.underlay
        if underlay.is_udp_only and cluster_state.way is not FanOut.CHAIN:
            way = "UDP unicast" if underlay.is_routed else "UDP multicast" if any(self.ctx.online()) else "UDP"
        return SegmentInfo(way, cluster_state.room + OVERHEAD, suspects, other_key, other_version)

    def _reasons(self, refused: str | None, trees: Sequence[TreeInfo]) -> list[str]:
        if refused is not None:
            return [f"refused by the cluster: {refused}"]
        if self.ctx.cluster.id == NOID:
            return ["still joining"]
        reasons = self.requests.lacking(None, {tree.name: tree.lacks for tree in trees})
        for tree in trees:
            shared = self.ctx.trees[tree.name]
            if tree.pending and not tree.lacks:
                reasons.append(f"{shared.name}: {entries_text(tree.pending)} pending")
            if shared.path_failures:
                reasons.append(f"{shared.name}: {shared.path_failures.summary()}")
        return reasons

    def _peer_info(self, peer: Peer, all_lacks: Iterable[LackInfo], now: int) -> PeerInfo:
        lacks = [one for one in all_lacks if one.node == peer.name]
        rtt = peer.rtt_ns
        online = peer.state is PeerState.ONLINE
        states = {state.tree: state for state in peer.trees}
        shared = [s for s in self.ctx.trees.values() if s.name_tag in states]
        synced = (s for s in shared if online and s.tag in states and exclusion(peer, s) is None)
        equal = tuple(s.name for s in synced if s.parts.comparable(peer, states[s.tag]).digest == s.digest)
        return PeerInfo(
            peer.id,
            peer.name,
            peer.state.name.lower(),
            round(rtt / 1e6, 3) if rtt is not None and online else None,
            round((now - peer.last_seen) / 1e9, 3),
            peer.mtu or None,
            len(equal) == len(shared) and not lacks if online and (shared or not self.ctx.trees) else None,
            dict(self.ctx.cluster.cluster_state.violations.get(peer.name, {})),
            _key_infos(peer.keys),
            sum(one.bytes for one in lacks if one.source == self.ctx.name),
            version=peer.version.decode(errors="backslashreplace"),
            trees_in_sync=equal,
            trees=tuple(s.name for s in shared) if online else (),
        )

    def _tree_info(self, shared: SharedTree, now: int) -> TreeInfo:
        transfers, refused = self.transfer_progress.of(shared, now), tuple(self._refused(shared))
        lagging = {one.node for one in transfers.lacks} | {one.node for one in refused}
        lagging |= {self.ctx.name} if shared.pending else set()
        received = self.incoming_batches.pending(shared) + len(shared.pending.delayed())
        pending = max(self.outgoing_batches.pending(shared) + received, transfers.entries)
        state, left_out = "scanning", tuple(excluded(self.ctx, shared))
        if shared.holds.paused_until is not None:
            state = "paused"
        elif shared.holds.whole_tree is not None or (shared.holds.by_peers and shared.holds.disk_pause is None):
            state = "held"
        elif shared.paused is not None:
            state = "paused"
        elif shared.question is not None:
            state = "held"
        elif shared.holds.waits is not None:
            state = "waiting"
        elif shared.awaits_members:
            state = "joining"
        elif shared.scanned:
            behind = pending or transfers.lacks or shared.joining or not self.ctx.in_step(shared)
            state = "syncing" if behind else "partial" if left_out else "in sync"
        failing = tuple(
            FailureInfo(display_path(failed.path), failed.reason, failed.doing, failed.retry_s(now))
            for failed in islice(shared.path_failures.all(), _FAILING_TOLD)
        )
        crowded = nlargest(MAX_NAMED, shared.crowded(now).items(), key=lambda group: len(group[1]))
        online = list(self.ctx.online())
        missing = [peer for peer in online if peer.pinged and all(one.tree != shared.name_tag for one in peer.trees)]
        return TreeInfo(
            shared.name,
            shared.setup.path,
            state,
            shared.tree.alive,
            shared.tree.size,
            shared.ignored.compared.root_digest.hex(),
            pending,
            shared.paused or shared.question or shared.holds.waits,
            len(shared.tree.conflicts),
            failing,
            len(shared.path_failures),
            direction=shared.setup.direction,
            local_changes=shared.local_only.count(shared.tree) if shared.receives_only else 0,
            held=tuple(self._held(shared)),
            progress=transfers.progress,
            lacks=transfers.lacks,
            up_to_date=up_to_date(self.ctx, shared, lagging),
            pending_files=transfers.files,
            open_s=max(0, -(-(shared.deletion_guard.open_until - now) // SECOND)),
            refused=refused,
            paused_until=shared.holds.paused_until,
            excluded=left_out,
            warnings=shared.ignored.warnings(),
            partial_hosts=partial_hosts(self.ctx, shared),
            missing_on=tuple(sorted(peer.name for peer in missing)),
            similar=self._similar(shared, missing) if missing and len(missing) == len(online) else None,
            crowded=tuple(CrowdedInfo(display_path(path), len(copies)) for path, copies in crowded),
        )

    def _similar(self, shared: SharedTree, peers: Iterable[Peer]) -> SimilarTreeInfo | None:
        """A tree of one of these peers that this node lacks, and whose name is a typo away from this tree's."""
        names = similar_names(shared.name)
        found = [(names[one.tree], peer.name) for peer in peers for one in peer.trees if one.tree in names]
        return next((SimilarTreeInfo(name, node) for name, node in sorted(found) if name not in self.ctx.trees), None)

    def _refused(self, shared: SharedTree) -> Iterable[RefusalInfo]:
        """What peers refuse. A peer with the same tree has got it since."""
        for peer, state in self.ctx.comparable(shared):
            if state.digest != shared.digest and (
                refused := self.outgoing_batches.refused_paths.first(shared, peer.id)
            ):
                path, reason, count = refused
                yield RefusalInfo(peer.name, display_path(path), reason, count)

    def _held(self, shared: SharedTree) -> Iterable[HeldInfo]:
        """What is held of a tree, here and on other nodes."""
        hold, kept = shared.holds.whole_tree, shared.holds.deletions
        if hold is not None:
            yield HeldInfo(self.ctx.name, hold.reason, whole=True)
        elif kept is not None and kept.loss is not None:
            loss = kept.loss
            numbers = loss.gone, loss.of, max(0, loss.sent), kept.since
            yield HeldInfo(self.ctx.name, str(loss), *numbers, waiting=not kept.asks)
        for told in shared.holds.by_peers.values():
            name, _, reason = told.partition(": ")
            yield HeldInfo(name, reason, whole=True)
        for other in shared.holds.deletions_elsewhere.values():
            numbers = other.gone, other.of, other.sent, other.since
            yield HeldInfo(other.name, other.text, *numbers, waiting=other.alarm_at is not None)

    def locks(self, tree: SharedTree | None = None, path: TreePath = ROOT) -> Iterable[LockInfo]:
        """All locks, or those of one tree that cover a path or something below it."""
        for lock in shown_locks(self.ctx):
            shared = self.ctx.by_name_tag(lock.tree)
            if tree is not None and not (shared is tree and _bears_on(lock.paths, path)):
                continue
            yield LockInfo(
                self.ctx.holder(lock),
                lock.number,
                shared.name if shared is not None else f"{lock.tree:016x}",
                tuple([path or "/" for path in display_paths(lock.paths)]),
                "user" if lock.purpose == 2 else "batch",
                is_held(self.ctx, lock),
            )


def _bears_on(locked: Iterable[bytes], path: TreePath) -> bool:
    return any(covers(TreePath(one), path) or covers(path, TreePath(one)) for one in locked)


def _key_infos(keys: Iterable[KnownKey]) -> tuple[KeyInfo, ...]:
    return tuple(KeyInfo(key.key_id, key.check.hex()) for key in keys)
