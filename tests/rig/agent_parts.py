"""Parts of an agent, wired for tests: what a test does not name is real and idle, or a stub."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any, cast

from l2sync.agent.config.file import Config
from l2sync.agent.control.change_log import ChangeLog
from l2sync.agent.control.event_journal import EventJournal
from l2sync.agent.control.gate_requests import GateRequests
from l2sync.agent.control.lost_locks import LostLocks
from l2sync.agent.control.overlay_requests import OverlayRequests
from l2sync.agent.control.path_names import PathNames
from l2sync.agent.control.queue_requests import QueueRequests
from l2sync.agent.control.quorum_requests import QuorumRequests
from l2sync.agent.control.reload_state import ReloadState
from l2sync.agent.control.service import ControlService
from l2sync.agent.control.tree_catalog import TreeCatalog
from l2sync.agent.history.local import LocalHistory
from l2sync.agent.host.attendance import Attendance
from l2sync.agent.host.coalesced_timers import CoalescedTimers
from l2sync.agent.quorum.client import QuorumClient
from l2sync.agent.quorum.common_settings import CommonSettings
from l2sync.agent.quorum.gate_carrier import GateCarrier
from l2sync.agent.quorum.member import Carrier, QuorumMember
from l2sync.agent.quorum.queue_client import QueueClient
from l2sync.agent.runtime.disk_jobs import DiskJobs
from l2sync.agent.runtime.driver import Driver
from l2sync.agent.runtime.effect_runner import EffectHandlers
from l2sync.agent.runtime.tree_watch import NodeView, TreeWatch
from l2sync.schema.overlay import BridgeInfo
from l2sync.schema.positions import TreePositions
from l2sync.store import Watcher


def ignore(*arguments: object) -> None:
    """A callback that the test does not care about."""


NO_HANDLERS = EffectHandlers(ignore, ignore, ignore, ignore, ignore, ignore)
NO_CARRIER = cast(Carrier, SimpleNamespace(send_quorum=ignore))


def watch_of(
    jobs: DiskJobs, open_watcher: Callable[[], Watcher], rescan_s: float = 3600, has_backlog: Callable[[], bool] = bool
) -> TreeWatch:
    """The watch and the executor of a tree whose node sends nothing."""
    node = NodeView(bool, has_backlog, lambda: (0, 0), tuple, bool)
    return TreeWatch(jobs, jobs.worker, node, open_watcher, rescan_s, CoalescedTimers())


def quorum_requests_of(
    client: QuorumClient,
    away: Callable[[], list[str]] = list,
    gate: GateRequests | None = None,
    prepare: Callable[[str, bytes], bytes] = lambda name, value: value,
) -> QuorumRequests:
    """The handler of requests to the quorum of the cluster `web`. Call it in trio's loop."""
    gate = gate or GateRequests(GateCarrier(client.member, NO_CARRIER), "web")
    return QuorumRequests(client, "web", PathNames({}), away, gate, prepare)


def control_service_of(
    driver: Driver, watches: Mapping[str, Any], roots: Mapping[str, Path], state_dir: Path
) -> ControlService:
    """The control service of a host on one segment, whose member of the quorum does not run. Call it in trio's loop."""
    client = QuorumClient(QuorumMember("web1", state_dir, NO_CARRIER, tuple, CommonSettings(ignore, ignore), Random(1)))
    service: ControlService = ControlService(
        driver,
        watches,
        roots,
        attendance=Attendance(),
        change_log=ChangeLog(state_dir),
        journal=EventJournal(state_dir),
        quorum=quorum_requests_of(client),
        queues=QueueRequests(QueueClient(client)),
        overlay=OverlayRequests(BridgeInfo("", "web", "web1"), (), lambda: service.status(), bool, time.monotonic_ns),
        trees=TreeCatalog(driver, cast(Config, SimpleNamespace(file="l2sync.toml", trees=()))),
        history=LocalHistory(driver, lambda: None),
        lost_locks=LostLocks(state_dir, roots),
        reloads=ReloadState(),
        gate_problems=tuple,
        hooks=0,
        positions=lambda *_: TreePositions(),
        sessions_failed=0,
    )
    return service
