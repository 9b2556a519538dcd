"""``/metrics``: the status as numbers, in the format of Prometheus. docs/monitoring/README.md describes them."""

from __future__ import annotations

import contextlib
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Any, get_args

from prometheus_client import PROCESS_COLLECTOR
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, InfoMetricFamily, Metric
from prometheus_client.exposition import choose_encoder
from starlette.requests import Request
from starlette.responses import Response

from l2sync.client.errors import AgentError, RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.events import EventKind
from l2sync.schema.overlay import SegmentInfo, SegmentsInfo, SegmentsQuery
from l2sync.schema.queues import QueueInfo
from l2sync.schema.quorum import QuorumInfo, QuorumStatusQuery
from l2sync.schema.status import PeerInfo, Status, TreeInfo

from .errors import Refused
from .status_source import StatusSource

_TRAFFIC = re.compile(r"(bytes|frames)_(in|out)_(\w+)")
_NO_COUNTERS = ("data_rate",)


class Metrics:
    """Everything that is told about one moment. ``status`` None: no agent answers."""

    def __init__(self, status: Status | None, quorum: QuorumInfo | None, segments: SegmentsInfo | None = None) -> None:
        self._status, self._quorum, self._segments = status, quorum, segments

    def collect(self) -> Iterator[Metric]:
        """All metrics. Those of an agent that doesn't answer are missing, so that nobody takes old ones for new."""
        yield _gauge("agent_up", "Whether the agent answers.", self._status is not None)
        yield from PROCESS_COLLECTOR.collect()
        if self._status is not None:
            yield from _of_node(self._status)
            yield from _of_peers(self._status.peers)
            yield from _of_trees(self._status.trees)
            yield from _of_queues(self._status.queues)
            yield from _of_traffic(self._status.counters)
            yield _of_journal(self._status.happened)
        if self._quorum is not None and self._quorum.role != "none":
            yield from _of_quorum(self._quorum)
        if self._segments is not None:
            yield from _of_segments(self._segments.segments)


async def scrape(request: Request, source: StatusSource, agent: TrioClient) -> Response:
    """The answer to Prometheus, in the newest format that it accepts."""
    status, quorum, segments = None, None, None
    # An agent may answer the first question, but have no member of a quorum, or one segment only.
    with contextlib.suppress(Refused, AgentError):
        status = (await source.take()).status
        with contextlib.suppress(RequestFailed):
            segments = await agent.ask(SegmentsQuery(), SegmentsInfo)
        quorum = await agent.ask(QuorumStatusQuery(), QuorumInfo)
    encode, kind = choose_encoder(request.headers.get("accept", ""))
    return Response(
        encode(Metrics(status, quorum, segments)), headers={"Content-Type": kind, "Cache-Control": "no-store"}
    )


def _gauge(name: str, text: str, value: float) -> GaugeMetricFamily:
    return GaugeMetricFamily(f"l2sync_{name}", text, value)


def _table(name: str, text: str, label: str, values: Iterable[tuple[str, float | None]]) -> GaugeMetricFamily:
    """A gauge with one label. Unknown values are left out."""
    gauge = GaugeMetricFamily(f"l2sync_{name}", text, labels=[label])
    for key, value in values:
        if value is not None:
            gauge.add_metric([key], value)
    return gauge


def _of_node(status: Status) -> Iterator[Metric]:
    node, who = status.node, status.attendance
    yield InfoMetricFamily("l2sync_node", "The node.", {"name": node.name, "version": node.version})
    yield _gauge("start_time_seconds", "When the agent was started, since 1970.", node.since)
    yield _gauge("in_sync", "Whether each tree is equal on the online nodes that have it.", status.in_sync)
    yield _gauge("nodes_expected", "How many other nodes are expected.", who.others)
    yield _gauge("nodes_online", "How many of the expected nodes are online.", who.here)
    problems = Counter(problem.code for problem in status.problems)
    yield _table("problems", "Problems that l2sync status shows, by code.", "code", problems.items())
    yield _gauge("bans", "How many nodes are banned.", len(status.bans))
    yield _gauge("locks", "How many locks of paths are held or waited for.", len(status.locks))


def _of_peers(peers: Iterable[PeerInfo]) -> Iterator[Metric]:
    def each(name: str, text: str, value: Any) -> Metric:
        return _table(f"peer_{name}", text, "peer", ((peer.name, value(peer)) for peer in peers))

    yield each("online", "Whether the other node is online.", lambda peer: peer.state == "online")
    yield each("in_sync", "Whether the other node reports the same trees.", lambda peer: peer.in_sync)
    yield each("owed_bytes", "Content that this node still has to send to it.", lambda peer: peer.owed_bytes)
    yield each(
        "round_trip_seconds",
        "The round trip time.",
        lambda peer: None if peer.rtt_ms is None else peer.rtt_ms / 1000,
    )


def _of_trees(trees: Iterable[TreeInfo]) -> Iterator[Metric]:
    def each(name: str, text: str, value: Any) -> Metric:
        return _table(f"tree_{name}", text, "tree", ((tree.name, value(tree)) for tree in trees))

    yield each("in_sync", "Whether the tree is in sync.", lambda tree: tree.state == "in sync")
    yield each("nodes", "Online nodes, also this one, that have the tree.", lambda tree: tree.hosts or None)
    yield each("missing_nodes", "Online nodes that don't have the tree.", lambda tree: len(tree.missing_on))
    yield each("unshared", "Whether other nodes are online, but none has the tree.", lambda tree: tree.unshared)
    yield each(
        "paused", "Whether a problem or a user has stopped its sync here.", lambda tree: bool(tree.paused_reason)
    )
    yield each("maintenance_nodes", "Online nodes, also this one, on which a user has paused it.", _maintenance_nodes)
    yield each(
        "mismatched_nodes",
        "Online nodes on which it has other options.",
        lambda tree: sum(not one.paused for one in tree.excluded),
    )
    yield each("held", "How many mass deletions, or whole trees, wait for a decision.", lambda tree: len(tree.held))
    yield each("entries", "Files, directories and links.", lambda tree: tree.entries)
    yield each("size_bytes", "The content of all files.", lambda tree: tree.bytes)
    yield each("pending_entries", "Entries still to be sent, or to be put in place here.", lambda tree: tree.pending)
    yield each("conflicts", "Conflict copies.", lambda tree: tree.conflicts)
    yield each("failing_paths", "Paths that can't be read or updated here.", lambda tree: tree.failing_count)
    yield each("local_changes", "Changes in a receive-only tree.", lambda tree: tree.local_changes)
    yield each("disk_free_bytes", "Free space of its file system.", lambda tree: tree.disk_free)
    yield each("disk_size_bytes", "The size of its file system.", lambda tree: tree.disk_size)


def _maintenance_nodes(tree: TreeInfo) -> int:
    return (tree.paused_until is not None) + sum(one.paused for one in tree.excluded)


def _of_traffic(counters: dict[str, int]) -> Iterator[Metric]:
    """What the node has counted since its session began. Whatever it counts appears, also in later versions."""
    names = {"bytes": "Bytes on the segment.", "frames": "Frames on the segment."}
    traffic = {
        unit: CounterMetricFamily(f"l2sync_segment_{unit}", text, labels=["direction", "kind"])
        for unit, text in names.items()
    }
    events = CounterMetricFamily("l2sync_events", "What the protocol counts besides, by name.", labels=["event"])
    for name, count in counters.items():
        if match := _TRAFFIC.fullmatch(name):
            traffic[match[1]].add_metric([match[2], match[3]], count)
        elif name == "retransmissions":
            yield CounterMetricFamily("l2sync_retransmissions", "Messages that were sent again.", count)
        elif name not in _NO_COUNTERS:
            events.add_metric([name], count)
    yield from (*traffic.values(), events)


def _of_journal(happened: dict[str, int]) -> Metric:
    told = CounterMetricFamily("l2sync_happened", "Events that l2sync events tells, by kind.", labels=["kind"])
    for kind, count in (dict.fromkeys(get_args(EventKind), 0) | happened).items():
        told.add_metric([kind], count)
    return told


def _of_quorum(quorum: QuorumInfo) -> Iterator[Metric]:
    yield _gauge("quorum_majority", "Whether a majority of the members has answered.", quorum.locks is not None)
    yield _gauge("quorum_master", "Whether this host is the master.", quorum.role == "master")
    yield _gauge("quorum_votes", "Whether this host can vote.", quorum.votes)
    yield _gauge("quorum_members", "How many members there are.", len(quorum.members))
    yield _gauge("quorum_members_here", "How many of them are heard.", sum(one.here for one in quorum.members))
    yield CounterMetricFamily("l2sync_quorum_elections", "The number of the last election.", quorum.instance)
    yield CounterMetricFamily("l2sync_quorum_entries", "Entries of the log that are decided.", quorum.decided)
    if quorum.locks is not None:
        states = Counter({"held": 0, "queued": 0})
        states.update("held" if lock.held else "queued" for lock in quorum.locks)
        yield _table("quorum_locks", "Locks of the quorum.", "state", states.items())


def _of_segments(segments: Iterable[SegmentInfo]) -> Iterator[Metric]:
    """This host's own segment is the one without a link."""
    known = list(segments)
    links = [(one.name, one.link) for one in known if one.link is not None]
    joined = ((one.name, bool(one.bridge and one.heard)) for one in known)
    yield _table("wide_joined", "Whether the segment has a bridge that is heard here.", "segment", joined)
    yield _table(
        "wide_hosts", "Hosts of the segment whose gates run.", "segment", ((s.name, len(s.hosts)) for s in known)
    )
    trips = ((name, link.round_trip_s) for name, link in links)
    yield _table("wide_round_trip_seconds", "The round trip to the segment's bridge.", "segment", trips)
    traffic = CounterMetricFamily("l2sync_wide_bytes", "Bytes on the link.", labels=["segment", "direction"])
    dropped = CounterMetricFamily("l2sync_wide_dropped", "Packets that the link's queue dropped.", labels=["segment"])
    for name, link in links:
        traffic.add_metric([name, "out"], link.sent)
        traffic.add_metric([name, "in"], link.received)
        dropped.add_metric([name], link.dropped)
    yield from (traffic, dropped)


def _of_queues(queues: Iterable[QueueInfo]) -> Iterator[Metric]:
    def each(name: str, text: str, value: Callable[[QueueInfo], float | None]) -> Metric:
        return _table(f"queue_{name}", text, "queue", ((one.name or str(one.number), value(one)) for one in queues))

    yield each("waiting", "Messages that wait for a receiver.", lambda one: one.waiting)
    yield each("delayed", "Waiting messages that have failed, and are not due yet.", lambda one: one.delayed)
    yield each("held", "Messages that receivers have.", lambda one: one.held)
    yield each("dead", "Dead letters.", lambda one: one.dead)
    yield each(
        "oldest_time_seconds",
        "When the first message that waits was sent, since 1970.",
        lambda one: one.oldest or None,
    )
