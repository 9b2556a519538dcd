"""A running node: with its driver, an executor and a watch for each tree, and the control service."""

from __future__ import annotations

import contextlib
import os
import random
import secrets
import sqlite3
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import structlog
import trio
from msgspec.structs import astuple

from l2sync.base.values import parse_rate_limit
from l2sync.cluster import FanOut
from l2sync.frames import Keyring
from l2sync.link import MultiLink
from l2sync.modtree import ModTree
from l2sync.node.api import NodeSettings, TreeSetup
from l2sync.node.node import Node
from l2sync.schema.wording import headway
from l2sync.store import (
    Debouncer,
    TreeOptions,
    TreeStore,
    Watcher,
    fails_check,
    index_place,
    is_damage,
    open_watcher,
    put_aside,
)

from .config.errors import ConfigError, Fault
from .config.file import Config, TreeSection
from .config.host_identity import options_on_host
from .config.tree_settings import limits, shared_options, tree_options
from .control.change_log import ChangeLog
from .control.event_journal import EventJournal
from .control.event_source import EventSource
from .control.gate_requests import GateRequests
from .control.queue_feeds import QueueFeeds
from .control.queue_requests import QueueRequests
from .control.quorum_requests import QuorumRequests
from .control.service import ControlService
from .host.attendance import Attendance
from .host.coalesced_timers import CoalescedTimers
from .host.entropy import fresh
from .host.key_steps import load_steps, save_steps
from .host.node_ids import bans_at_start, load_registry, save_bans, save_registry
from .quorum.client import QuorumClient
from .quorum.gate_carrier import GateCarrier
from .quorum.member import QuorumMember
from .quorum.obedience import Obedience
from .quorum.queue_client import QueueClient
from .quorum.tunnel import Tunnel
from .quorum.tunnel_seal import TunnelSeal
from .runtime.crash_marker import CrashMarker, Work
from .runtime.driver import Driver
from .runtime.interfaces import SocketLink
from .runtime.key_rotation import KeyRotation
from .runtime.open_link import ping_opener
from .runtime.pending_scans import PendingScans
from .runtime.rate_limit import RateLimit
from .runtime.tree_executor import TreeExecutor, kept_back
from .runtime.tree_watch import TreeWatch
from .runtime.worker import Worker

WALL_S = 60.0
"""How often the node is told the time of day (s)."""
CHANGES_S = 5.0
"""How often the change log is written (s)."""


class NodeRuntime:
    """One node with all that it needs to run. `build` makes it, and `close` ends it."""

    def __init__(
        self,
        node: Node,
        driver: Driver,
        watches: Mapping[str, TreeWatch],
        control_service: ControlService,
        quorum: QuorumMember,
        rate_limit: RateLimit,
        key_rotation: KeyRotation,
        feeds: QueueFeeds | None = None,
    ) -> None:
        self.node = node
        self.driver = driver
        self.watches = watches
        self.control_service = control_service
        self.quorum = quorum
        self.rate_limit = rate_limit
        self.key_rotation = key_rotation
        self.feeds = feeds
        self.tasks: list[Callable[[], Awaitable[None]]] = []
        """What else runs beside the node."""

    async def run(self) -> None:
        """Run until cancelled."""
        async with trio.open_nursery() as nursery:
            self.driver.tell_wall()
            nursery.start_soon(self.driver.run)
            nursery.start_soon(self._tell_wall)
            nursery.start_soon(self._write_changes)
            if self.control_service.events is not None:
                nursery.start_soon(self.control_service.events.run)
            if self.feeds is not None:
                nursery.start_soon(self.feeds.run)
            nursery.start_soon(self.quorum.run)
            nursery.start_soon(self.key_rotation.run)
            for task in (*self.tasks, *(watch.run for watch in self.watches.values())):
                nursery.start_soon(task)

    async def _tell_wall(self) -> None:
        while True:
            await self.driver.coalesced_timers.sleep(WALL_S)
            self.driver.tell_wall()
            self.control_service.status()  # this also records which nodes are online
            if self.control_service.agent_status.attendance.due():
                await self._remember_who()

    async def _write_changes(self) -> None:
        """Write the change log in batches, when the agent is awake for something else."""
        change_log = self.control_service.change_log
        while change_log is not None:
            await self.driver.coalesced_timers.sleep(CHANGES_S)
            if change_log.due:
                await trio.to_thread.run_sync(change_log.write)

    async def _remember_who(self) -> None:
        """Save which nodes were online, and when."""
        with contextlib.suppress(OSError):  # it stays in memory, and is saved again in a minute
            await trio.to_thread.run_sync(self.control_service.agent_status.attendance.save)

    def enrol(self, config: Config) -> None:
        """Let the feeds and hooks of a reloaded configuration have all events from now on."""
        if self.control_service.events is not None:
            self.control_service.events.enrol(config.feeds, config.hooks)

    def describe(self) -> str:
        """The status in one line. Every user of the host may read it, so it gives no reasons: these may name paths."""
        status = self.control_service.status()
        if status.in_sync:
            return status.verdict
        told = []
        for tree in status.trees:
            if tree.progress is not None:
                told.append(f"{tree.name} {', '.join(filter(None, headway(*astuple(tree.progress))))}")
            elif tree.state in ("held", "paused"):
                told.append(f"{tree.name} is {tree.state}")
        return f"{status.verdict}: {'; '.join(told)}" if told else status.verdict

    async def close(self) -> None:
        """Finish the disk jobs that have begun, and close all trees."""
        for tree_executor in self.driver.tree_executors.values():
            tree_executor.jobs.end()
        with trio.CancelScope(shield=True):
            await self._remember_who()
            if self.control_service.change_log is not None:
                await trio.to_thread.run_sync(self.control_service.change_log.write)
            for tree_executor in self.driver.tree_executors.values():
                await _close(tree_executor.store, tree_executor.worker)
            if (events := self.control_service.events) is not None:
                await trio.to_thread.run_sync(events.journal.end)
            for looker in {
                tree_executor.looker
                for tree_executor in self.driver.tree_executors.values()
                if tree_executor.looker is not None
            }:
                await looker.finish(lambda: None)
                await looker.close()


@dataclass(frozen=True, slots=True)
class _OpenTree:
    """A tree whose index is open. Only the thread of ``worker`` uses ``store``."""

    section: TreeSection
    store: TreeStore
    worker: Worker
    at_work: CrashMarker
    setup: TreeSetup


async def build(
    config: Config,
    keys: Mapping[int, bytes],
    link: SocketLink,
    session: int,
    nonce: bytes,
    rng: random.Random,
    coalesced_timers: CoalescedTimers | None = None,
) -> NodeRuntime:
    """Open all trees' indexes and build the node. ``keys``: those of the key file.

    Raises ConfigError if an index, the ban list or the steps of a key rotation can't be used.
    """
    state_dir = Path(config.node.state_dir)
    steps = load_steps(state_dir)
    in_force = steps.apply(keys)
    keyring = Keyring(config.cluster.name, in_force, next(iter(in_force)), fresh, bool(config.cluster.segment))
    if isinstance(link, MultiLink):
        link.prove = ping_opener(keyring)
    opened = list[_OpenTree]()
    try:
        for section in config.trees:
            opened.append(await _open_index(config, section, state_dir))  # one by one: what is open has to be closed
        node = Node(
            name=config.node.name,
            session=session,
            nonce=nonce,
            trees=[tree.setup for tree in opened],
            keyring=keyring,
            mtu=link.mtu,
            registry=load_registry(state_dir),
            rng=rng,
            bans=bans_at_start(state_dir, config.file),
            destination=FanOut(config.cluster.destination),
            settings=NodeSettings(
                most_rate=parse_rate_limit(config.cluster.max_rate), remote_wait=int(config.cluster.remote_wait_s * 1e9)
            ),
        )
    except BaseException:
        with trio.CancelScope(shield=True):
            for tree in opened:
                await _close(tree.store, tree.worker)
        raise
    driver = Driver(node, link, partial(save_registry, state_dir), remember_bans=partial(save_bans, state_dir))
    driver.coalesced_timers = coalesced_timers or driver.coalesced_timers
    looker = Worker("look")
    watches = {tree.section.name: _connect(tree, node, driver, looker) for tree in opened}
    control_service = _control_service(config, state_dir, node, driver, watches)
    outdated = any(tree.store.outdated for tree in opened)
    if control_service.events is not None:
        with trio.CancelScope(shield=True):  # whoever is cancelled here would leave the trees open
            await control_service.events.begin(outdated)
    rate_limit = RateLimit(node.outgoing_batches.pacing.limit, parse_rate_limit(config.cluster.max_rate))

    def away() -> list[str]:
        return [one.name for one in control_service.status().attendance.away]

    key_rotation = KeyRotation(node, keys, steps, partial(save_steps, state_dir), away, driver.coalesced_timers)
    quorum, gate_requests = _quorum_member(config, node, driver, key_rotation, outdated)
    obedience = Obedience(node, driver, rate_limit, key_rotation)
    quorum.common_settings.obey, quorum.common_settings.ban = obedience.obey, obedience.ban
    client = QuorumClient(quorum)
    queues = QueueClient(client)
    control_service.queues = QueueRequests(queues)
    events = control_service.events
    feeds = None if events is None else QueueFeeds(config.feeds, config.node.name, events, queues)
    control_service.quorum = QuorumRequests(
        client, config.cluster.name, control_service.naming, away, gate_requests, obedience.prepare
    )
    return NodeRuntime(node, driver, watches, control_service, quorum, rate_limit, key_rotation, feeds)


async def _open_index(config: Config, tree: TreeSection, state_dir: Path) -> _OpenTree:
    """Read a tree's index in the tree's own thread. Raises ConfigError if it can't be used."""
    worker = Worker(tree.name)
    try:
        os.makedirs(state_dir / "trees", mode=0o700, exist_ok=True)
        at_work = CrashMarker(state_dir / "trees" / f"{tree.name}.atwork")
        options = await worker.run(partial(options_on_host, config, tree))
        opening = partial(open_tree, tree, state_dir, config.node.name, at_work.suspicion, options)
        store, setup = await worker.run(partial(at_work.do, Work.READ_INDEX, opening))
    except (OSError, sqlite3.Error) as error:
        await worker.close()
        fault = Fault(config.file, "node.state_dir", f"the index of {tree.name}: {error}", _REMEDY)
        raise ConfigError([fault]) from error
    return _OpenTree(tree, store, worker, at_work, setup)


def _connect(tree: _OpenTree, node: Node, driver: Driver, looker: Worker) -> TreeWatch:
    """Have the driver carry out the node's disk work on a tree. Returns the watch that reports the tree's changes."""
    section, store = tree.section, tree.store
    pending = PendingScans(Debouncer(store.options.settle_ns, store.options.settle_most_ns))
    tree_executor = driver.tree_executors[section.name] = TreeExecutor(
        section.name, store, tree.worker, driver.report, pending=pending, at_work=tree.at_work
    )
    if tree.setup.outage is not None:
        tree_executor.withhold(tree.setup.outage)
    tree_executor.looker = looker
    tree.worker.failed = looker.failed = driver.fail
    tree_executor.scans.being_sent = partial(node.being_sent, section.name)
    tree_executor.scans.backlog = lambda: bool(node.trees[section.name].found)
    tree_executor.scans.every_look = partial(_has_secrets, node, section.name)
    return TreeWatch(
        tree_executor, partial(_watch, section, store), section.rescan_s, coalesced_timers=driver.coalesced_timers
    )


def _control_service(
    config: Config, state_dir: Path, node: Node, driver: Driver, watches: dict[str, TreeWatch]
) -> ControlService:
    """What answers the command, with the records that it shows: who changed what, and who was online."""
    change_log = ChangeLog(state_dir)
    for name, shared in node.trees.items():
        shared.on_change = partial(change_log.note, name)
    attendance = Attendance(state_dir, config.cluster.expect, config.cluster.min_nodes)
    driver.effect_runner.departed = attendance.forget
    roots = {tree.name: Path(tree.path) for tree in config.trees}
    service = ControlService(
        driver, watches, roots, attendance=attendance, change_log=change_log, hooks=len(config.hooks)
    )
    journal = EventJournal(state_dir)
    service.events = EventSource(
        journal, driver.tree_executors, service.look, service.agent_status.glance, driver.coalesced_timers
    )
    service.events.enrol(config.feeds, config.hooks)
    return service


def _tunnel(config: Config, node: Node, driver: Driver, key_rotation: KeyRotation) -> Tunnel:
    """The quorum's way to its members on other segments."""
    return Tunnel(
        driver,
        TunnelSeal(config.cluster.name, config.node.name, lambda: key_rotation.keys.values()),
        lambda name: any(peer.name == name and not peer.far for peer in node.ctx.online()),
        node.cluster.cluster_state.bans.banned,
    )


def _quorum_member(
    config: Config, node: Node, driver: Driver, key_rotation: KeyRotation, outdated: bool
) -> tuple[QuorumMember, GateRequests]:
    """This host's member of the quorum, and its ways through the gate.

    ``outdated``: the state directory was restored from a backup.
    """
    tunnel = _tunnel(config, node, driver, key_rotation) if config.cluster.segment else None
    carrier = GateCarrier(tunnel or driver)
    rng = random.Random(secrets.randbits(128))
    member = QuorumMember(
        config.node.name,
        Path(config.node.state_dir),
        carrier,
        lambda: tuple(peer.name for peer in node.ctx.online()),
        rng,
    )
    carrier.member = member
    if tunnel is not None:
        tunnel.member = member
    if outdated:
        member.distrusted = "the state directory is older than a tree, as after a restore from a backup"
    driver.effect_runner.quorum_message = member.receive
    driver.effect_runner.quorum_peer_lost = (tunnel or member).peer_lost
    return member, GateRequests(carrier, config.cluster.name, tunnel)


_APPROVE = "see why (memory, the kernel's log), then l2sync approve TREE"
_REMEDY = "repair the state directory, or remove this index: the tree is then scanned again"


def open_tree(
    tree: TreeSection, state_dir: Path, node_name: str, suspicion: str | None = None, options: TreeOptions | None = None
) -> tuple[TreeStore, TreeSetup]:
    """Open a tree's store, and read its index. A damaged index is moved aside, and a new one is made.

    The tree's state then counts as lost: what only this node has is not sent before a user has decided.
    ``suspicion``: if given, the reason to leave the tree alone until a user approves; its index is not read. Raises
    OSError or sqlite3.Error if the index can't be read now. ``options``: by default those of ``tree`` alone.
    """
    options = options or tree_options(tree)
    if suspicion is not None:
        structlog.get_logger().error("tree_left_alone", tree=tree.name, reason=suspicion, remedy=_APPROVE)
    try:
        return _load(tree, options, state_dir, node_name, suspicion)
    except Exception as error:
        place = index_place(state_dir, tree.name)
        if not place.exists():
            place = index_place(state_dir, tree.name, tree.owners == "name")
        # Damaged lengths can make SQLite run out of memory. But memory may really be short, so the index is checked.
        if not is_damage(error) and not (isinstance(error, MemoryError) and fails_check(place)):
            raise
        aside = put_aside(place)
        structlog.get_logger().error("index_damaged", tree=tree.name, reason=str(error), kept=str(aside))
    store, setup = _load(tree, options, state_dir, node_name)
    store.notes = (f"its index was damaged and has been replaced; the damaged one is {aside}",)
    return store, setup


def _load(
    tree: TreeSection, options: TreeOptions, state_dir: Path, node_name: str, suspicion: str | None = None
) -> tuple[TreeStore, TreeSetup]:
    os.makedirs(state_dir / "trees", mode=0o700, exist_ok=True)
    store = TreeStore.open(tree.name, Path(tree.path), state_dir, options, node_name)
    if store.outdated:
        reason = "the state is older than the tree: was it restored from a backup?"
        structlog.get_logger().warning("index_rolled_back", tree=tree.name, reason=reason)
    try:
        return store, _setup(tree, store, suspicion)
    except BaseException:
        store.close()
        raise


def _setup(tree: TreeSection, store: TreeStore, suspicion: str | None) -> TreeSetup:
    known = store.known() if suspicion is None else ModTree()
    return TreeSetup(
        tree.name,
        tree.path,
        store.replica,
        store.counter,
        known,
        **limits(tree),
        last_in_sync_s=store.together,
        lost=store.lost,
        direction=tree.direction,
        outage=suspicion,
        kept=kept_back(store),
        options=shared_options(tree),
    )


def _has_secrets(node: Node, tree: str) -> bool:
    """Whether the tree may have local changes that are not sent. Then a scan that finds none is news to the node."""
    shared = node.trees[tree]
    return shared.receives_only or bool(shared.local_only.known)


def _watch(tree: TreeSection, store: TreeStore) -> Watcher:
    def refused(reason: str) -> None:
        log = structlog.get_logger().bind(tree=tree.name)
        log.warning("no_fanotify", reason=reason, remedy="none needed: each directory is watched with inotify instead")

    mounts = (lambda: store.mounts) if tree.cross_mounts else None
    return open_watcher(Path(tree.path), store.ignored, tree.watch, refused, mounts)


async def _close(store: TreeStore, worker: Worker) -> None:
    try:
        await worker.finish(store.close)
    except Exception as error:
        structlog.get_logger().warning("index_not_closed", reason=str(error))
    await worker.close()
