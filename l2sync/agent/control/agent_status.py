"""The status of an agent: the node's own, with what only the driver, the watches and the disk know."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Mapping

from msgspec.structs import replace

from l2sync.agent.history.marks import Marks
from l2sync.agent.host.attendance import Attendance
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.tree_watch import TreeWatch
from l2sync.agent.runtime.udp_service import UdpService
from l2sync.agent.scheduler.wording import unclosed
from l2sync.link import MultiLink, PacketLink
from l2sync.link.ethernet.interfaces import port_fault
from l2sync.native import DATA_PATH
from l2sync.schema.positions import LagInfo, TreePositions
from l2sync.schema.status import ProblemInfo, Status, TreeInfo

from .health import judge
from .quorum_requests import QuorumRequests

_STARTED = int(time.time())
"""When this process started, roughly (s since 1970)."""
_PORT_CHECK_INTERVAL_NS = 2_000_000_000

ReportPositions = Callable[[str, Collection[str], int], TreePositions]
"""Says who holds which positions of a tree: see `PositionTracker.report`."""


class AgentStatus:
    """Puts the status together, and judges it."""

    def __init__(
        self,
        driver: Driver,
        watches: Mapping[str, TreeWatch],
        attendance: Attendance,
        quorum: QuorumRequests,
        positions: ReportPositions,
        marks: Marks,
        sessions_failed: int,
        clock: Callable[[], int],
        udp: UdpService | None = None,
    ) -> None:
        self.attendance = attendance
        """Which nodes were online, and when."""
        self.sessions_failed = sessions_failed
        """The number of this agent's earlier sessions that an error has ended."""
        self._driver = driver
        self._watches = watches
        self._quorum, self._marks = quorum, marks
        self._positions = positions
        self._clock = clock
        self._udp = udp
        self._port_faults: list[str] = []
        self._ports_checked_at: int | None = None

    def take(self) -> Status:
        """The status now. This also records which nodes are online."""
        self._driver.catch_up()
        status = self._driver.node.status(self._clock())
        link = self._driver.link.statistics()
        counters = {
            **status.counters,
            "kernel_drops": link.kernel_drops,
            "link_refused": link.refused,
            "link_reopened": link.reopened,
            "frames_failed_on": self._driver.reader.faults,
            "sessions_failed": self.sessions_failed,
            **self._quorum.counters,
        }
        banned = [ban.name for ban in status.bans]
        owed = {tree.name: self.owed(tree) for tree in status.trees}
        attendance = self.attendance.take(status.node.name, status.peers, banned)
        addresses = self._udp_addresses()
        told = replace(
            status,
            node=replace(status.node, since=_STARTED, data_path=DATA_PATH),
            peers=tuple(
                replace(peer, since=self.attendance.since(peer.name), address=addresses.get(peer.name, ""))
                for peer in status.peers
            ),
            trees=tuple(self._watched(tree, owed[tree.name]) for tree in status.trees),
            counters=counters,
            attendance=attendance,
            cluster=self._quorum.cluster,
        )
        unseen = (ProblemInfo("scanning", text, name) for name, text in owed.items() if text is not None)
        # The sync depends neither on the quorum nor on one interface of several, so they leave `in_sync` as it is.
        others = [
            ProblemInfo("interface", text) for text in (*self._enslaved_interfaces(), *self._failing_interfaces())
        ]
        if (problem := self._quorum.problem()) is not None:
            others.append(ProblemInfo("quorum", problem))
        others += self._quorum.majority_problems()
        others += self._lease_problems()
        for name, watch in self._watches.items():
            others += (ProblemInfo("mounted", f"{name}: {text}", name) for text in watch.mount_faults)
        return judge(told, (*self._hindrances(status), *unseen, *self._marks.problems()), warnings=others)

    def _udp_addresses(self) -> dict[str, str]:
        """The IP address and port of each online peer that is reached over UDP, by name."""
        if self._udp is None:
            return {}
        return {peer.name: self._udp.address_of(peer.address) for peer in self._driver.node.ctx.online()}

    def _lease_problems(self) -> Iterable[ProblemInfo]:
        """The trees in which a file's writers can go unseen."""
        for name, executor in self._driver.tree_executors.items():
            if (warning := executor.store.open_files.writers.warning) is not None and warning.blind:
                yield ProblemInfo("leases", f"{name}: {warning.reason}; {warning.remedy}", name)

    def _enslaved_interfaces(self) -> list[str]:
        """Reason and remedy for each interface that is a port of a bridge or bond. Its socket reports no error."""
        link, now = self._driver.link, self._clock()
        if not isinstance(link, MultiLink | PacketLink):
            return []
        if self._ports_checked_at is None or now - self._ports_checked_at >= _PORT_CHECK_INTERVAL_NS:
            names = link.interfaces if isinstance(link, MultiLink) else [link.interface]
            self._port_faults = ["; ".join(fault) for fault in map(port_fault, names) if fault is not None]
            self._ports_checked_at = now
        return self._port_faults

    def _failing_interfaces(self) -> Iterable[str]:
        """What is wrong with interfaces, while others work."""
        link = self._driver.link
        if isinstance(link, MultiLink) and self._driver.reader.link_down is None:
            yield from (f"{name}: {reason}; the other interfaces work" for name, reason in link.faults.items())

    def in_sync(self, status: Status) -> frozenset[str]:
        """The trees that are in sync by this status. While it says that of all, this is so of each."""
        if status.in_sync:
            return frozenset(tree.name for tree in status.trees)
        if any(self._hindrances(status)):
            return frozenset()
        calm = (tree for tree in status.trees if tree.state == "in sync" and not tree.pending + tree.failing_count)
        return frozenset(tree.name for tree in calm if not self._driver.node.lacking(tree.name))

    def glance(self) -> tuple[object, ...]:
        """What is cheap to see: it changes whenever a tree is no longer in sync."""
        owed = tuple(watch.owed() for watch in self._watches.values())
        stuck = self._driver.reader.link_down, self._driver.effect_runner.stuck
        return (tuple(self._driver.node.lacking(None)), owed, stuck)

    def trees(self) -> tuple[TreeInfo, ...]:
        """The trees, as the node knows them."""
        return self._driver.node.status(self._clock()).trees

    def lag(self, trees: Collection[str], histories: Mapping[str, Collection[str]]) -> LagInfo:
        """How far the peers are behind with these trees, and who holds their positions. Unknown trees have no lag."""
        scanned = {name: self._watches[name].scanned_until() for name in trees if name in self._watches}
        self._driver.catch_up()
        node, now = self._driver.node, self._clock()
        lag = {name: node.lag(name, until, now) for name, until in scanned.items()}
        positions = {name: self._positions(name, set(histories.get(name, ())), now) for name in (*trees, *histories)}
        self._driver.catch_up()  # a measurement has effects
        return LagInfo(lag, positions)

    def _hindrances(self, status: Status) -> Iterable[ProblemInfo]:
        """The problems that stop all syncing."""
        if self._driver.reader.link_down is not None:
            yield ProblemInfo("link", self._driver.reader.link_down)
        if self._driver.effect_runner.stuck is not None:
            yield ProblemInfo("index", self._driver.effect_runner.stuck)
        if status.node.id is None and not status.in_sync:
            refused = self._driver.node.refused is not None
            yield from (ProblemInfo("refused" if refused else "joining", reason) for reason in status.reasons[:1])

    def owed(self, tree: TreeInfo) -> str | None:
        """The scans that a tree still needs, in words; None if there are none. Until they end, it isn't in sync."""
        watch = self._watches.get(tree.name)
        if watch is None or tree.state in ("paused", "held") or (owed := watch.owed()) is None:
            return None
        if tree.state == "scanning" and not watch.scheduler.pending.failing:
            return None  # the node reports the scan itself
        return f"{tree.name}: {owed}"

    def _watched(self, tree: TreeInfo, owed: str | None) -> TreeInfo:
        if (watch := self._watches.get(tree.name)) is None:
            return tree
        store = self._driver.tree_executors[tree.name].store
        free, size = store.room
        own: dict[str, object] = {"watch": watch.way, "privileged": store.trust.privileged}
        own |= {
            "warnings": (*tree.warnings, *store.warnings, *watch.advice),
            "disk_free": free,
            "disk_size": size,
        }
        own["pending"] = tree.pending + len(unclosed(watch.scheduler))
        if owed is not None and tree.state in ("in sync", "partial"):
            own["state"] = "syncing"
        return replace(tree, **own)
