"""A running node: with its driver, an executor and a watch for each tree, and the control service."""

from __future__ import annotations

import contextlib
import os
import random
import secrets
import sqlite3
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from time import monotonic_ns
from typing import NamedTuple

import structlog
import trio
from msgspec.structs import astuple

from l2sync.base.values import parse_rate_limit
from l2sync.cluster import FanOut
from l2sync.consensus import Envelope, Send
from l2sync.frames import Keyring
from l2sync.link import GateLink
from l2sync.modtree import ModTree
from l2sync.node.api import NodeSettings, TreeSetup
from l2sync.node.node import Node
from l2sync.node.tree.change_history import Pairs
from l2sync.schema.status import Status
from l2sync.schema.wording import headway
from l2sync.store import (
    TreeOptions,
    TreeStore,
    Watcher,
    fails_check,
    index_place,
    is_damage,
    open_watcher,
    put_aside,
)
from l2sync.store.index.index import was_written_by_earlier_release
from l2sync.store.index.positions import read_positions
from l2sync.store.index.suspect_paths import read_suspect_paths
from l2sync.store.index.undo_log import RowKind

from .config.errors import ConfigError, Fault
from .config.file import Config, TreeSection
from .config.host_identity import options_on_host
from .config.tree_settings import limits, shared_options, tree_options
from .control.change_log import ChangeLog
from .control.event_journal import EventJournal
from .control.gate_requests import GateRequests
from .control.gate_watch import GateWatch
from .control.lost_locks import LostLocks
from .control.overlay_requests import OverlayRequests
from .control.path_names import PathNames
from .control.queue_feeds import QueueFeeds
from .control.queue_requests import QueueRequests
from .control.quorum_requests import QuorumRequests
from .control.reload_state import ReloadState
from .control.service import ControlService
from .control.tree_catalog import TreeCatalog
from .history.local import LocalHistory
from .history.presence import Presence
from .host.attendance import Attendance
from .host.coalesced_timers import CoalescedTimers
from .host.join_marks import load_join_mark, save_join_mark
from .host.key_steps import KEY_STEPS, KeySteps
from .host.node_ids import BANS, NODES, bans_at_start, load_registry
from .intended_roots import apply_intended_root
from .joined_segment import bridge_info, segment_bridge
from .quorum.client import QuorumClient
from .quorum.common_settings import CommonSettings
from .quorum.gate_carrier import GateCarrier
from .quorum.member import QuorumMember
from .quorum.queue_client import QueueClient
from .quorum.settings_applier import ClusterSettingsApplier
from .quorum.tunnel import Tunnel
from .quorum.tunnel_seal import TunnelSeal
from .runtime.crash_marker import CrashMarker, Work
from .runtime.disk_jobs import DiskJobs
from .runtime.driver import Driver
from .runtime.effect_runner import EffectHandlers
from .runtime.interfaces import SocketLink
from .runtime.key_rotation import KeyRotation
from .runtime.last_final import LastFinalFile
from .runtime.rate_limit import RateLimit
from .runtime.tree_executor import kept_back
from .runtime.tree_watch import NodeView, TreeWatch
from .runtime.udp_service import UdpService
from .runtime.worker import Worker

WALL_S = 60.0
"""How often the node is told the time of day (s)."""
CHANGES_S = 5.0
"""How often the change log is written (s)."""


class SessionInputs(NamedTuple):
    """What the agent gives to the node of one session."""

    config: Config
    keys: Mapping[int, bytes]
    """Those of the key file. ``keyring`` has them after the ``steps`` of a key rotation."""
    steps: KeySteps
    keyring: Keyring
    link: SocketLink
    gate: GateLink | None
    """The link to other segments; None if the cluster has one segment."""
    control_group: int | None
    coalesced_timers: CoalescedTimers
    reloads: ReloadState
    sessions_failed: int
    udp: UdpService | None = None


class _OpenTree(NamedTuple):
    """A tree whose index is open. Only the thread of ``worker`` uses ``store``."""

    section: TreeSection
    store: TreeStore
    worker: Worker
    at_work: CrashMarker
    setup: TreeSetup


class NodeRuntime:
    """One node with all that it needs to run. `build` makes it, and `close` ends it.

    Each part gets its dependencies as arguments. If it needs a part that is made later, it gets a method of this class.
    """

    def __init__(
        self, inputs: SessionInputs, node: Node, trees: Sequence[_OpenTree], looker: Worker, change_log: ChangeLog
    ) -> None:
        config, timers, state_dir = inputs.config, inputs.coalesced_timers, Path(inputs.config.node.state_dir)
        self.node, self._looker, self._udp = node, looker, inputs.udp
        attendance = Attendance(state_dir, config.cluster.expect, config.cluster.min_nodes)
        savers = partial(NODES.save, state_dir), partial(BANS.save, state_dir), partial(save_join_mark, state_dir)
        handlers = EffectHandlers(*savers, attendance.forget, self._quorum_message, self._quorum_peer_lost)
        self.driver = driver = Driver(node, inputs.link, handlers, timers)
        self.watches = {tree.section.name: _connect(tree, node, driver, looker) for tree in trees}
        self.rate_limit = RateLimit(node.outgoing_batches.pacing.limit, parse_rate_limit(config.cluster.max_rate))
        save = partial(KEY_STEPS.save, state_dir)
        self.key_rotation = keys = KeyRotation(node, inputs.keys, inputs.steps, save, self._away, self._renewed, timers)
        link = inputs.gate
        self._bridge = None if link is None else segment_bridge(config, link, inputs.control_group, node, keys)
        applier = ClusterSettingsApplier(node, driver, self.rate_limit, keys)
        common_settings, rng = CommonSettings(applier.obey, applier.ban), random.Random(secrets.randbits(128))
        distrusted = _OUTDATED if any(tree.store.outdated for tree in trees) else None
        self.quorum = QuorumMember(
            config.node.name, state_dir, self, self._online, common_settings, rng, distrusted=distrusted
        )
        seal = TunnelSeal(config.cluster.name, config.node.name, lambda: keys.keys.values())
        is_banned = node.cluster.cluster_state.bans.banned
        self._tunnel = Tunnel(self.quorum, driver, seal, self._is_near, is_banned) if config.cluster.segment else None
        self._carrier = GateCarrier(self.quorum, self._tunnel or driver)
        client, gate = QuorumClient(self.quorum), GateRequests(self._carrier, config.cluster.name, self._tunnel)
        queues, roots = QueueClient(client), {tree.name: Path(tree.path) for tree in config.trees}
        self.gate_watch = GateWatch(config, self._carrier.absent_s)
        self._lost_locks = LostLocks(state_dir / "trees", roots)
        self.control_service = ControlService(
            driver,
            self.watches,
            roots,
            attendance=attendance,
            change_log=change_log,
            journal=EventJournal(state_dir),
            quorum=QuorumRequests(client, config.cluster.name, PathNames(roots), self._away, gate, applier.prepare),
            queues=QueueRequests(queues),
            overlay=OverlayRequests(
                bridge_info(config), keys.keys.values(), self._status, self._hears_far, monotonic_ns
            ),
            trees=TreeCatalog(driver, config),
            history=LocalHistory(driver, self.rate_limit.rate),
            lost_locks=self._lost_locks,
            reloads=inputs.reloads,
            gate_problems=self.gate_watch.problems,
            udp=inputs.udp,
            hooks=len(config.hooks),
            positions=node.components.position_tracker.report,
            sessions_failed=inputs.sessions_failed,
        )
        self._feeds = QueueFeeds(config.feeds, config.node.name, self.control_service.events, queues)

    def send_quorum(self, messages: Sequence[Send]) -> None:
        """Carry messages of this host's member of the quorum."""
        self._carrier.send_quorum(messages)

    def _quorum_message(self, envelope: Envelope, size: int) -> None:
        self.quorum.receive(envelope, size)

    def _quorum_peer_lost(self, name: str) -> None:
        (self._tunnel or self.quorum).peer_lost(name)

    def _renewed(self, keys: dict[int, bytes]) -> None:
        self.control_service.overlay.renew(keys.values())
        if self._bridge is not None:
            self._bridge.renew(keys, next(iter(keys)))

    def _status(self) -> Status:
        return self.control_service.status()

    def _away(self) -> list[str]:
        return [one.name for one in self._status().attendance.away]

    def _online(self) -> tuple[str, ...]:
        return tuple(peer.name for peer in self.node.ctx.online())

    def _is_near(self, name: str) -> bool:
        return any(peer.name == name and not peer.far for peer in self.node.ctx.online())

    def _hears_far(self) -> bool:
        return any(peer.far for peer in self.node.cluster.cluster_state.online())

    async def run(self) -> None:
        """Run until cancelled."""
        async with trio.open_nursery() as nursery:
            self.driver.tell_wall()
            nursery.start_soon(self.driver.run)
            nursery.start_soon(self._tell_wall)
            nursery.start_soon(self._write_changes)
            nursery.start_soon(self.control_service.events.run)
            nursery.start_soon(self.control_service.run_history)
            nursery.start_soon(self.control_service.lasting_differences.run)
            nursery.start_soon(self._feeds.run)
            nursery.start_soon(self._lost_locks.expire)
            nursery.start_soon(self.quorum.run)
            nursery.start_soon(self.key_rotation.run)
            if self._bridge is not None:
                nursery.start_soon(self._bridge.run)
            if self._udp is not None:
                set_underlay = self.node.outgoing_batches.pacing.set_underlay
                nursery.start_soon(self._udp.run, self.driver.coalesced_timers, set_underlay)
            for watch in self.watches.values():
                nursery.start_soon(watch.run)

    async def _tell_wall(self) -> None:
        while True:
            await self.driver.coalesced_timers.sleep(WALL_S)
            self.driver.tell_wall()
            self.control_service.status()  # this also records which nodes are online
            if self.control_service.agent_status.attendance.due():
                await self._remember_who()

    async def _write_changes(self) -> None:
        """Write the change log in batches, when the agent is awake for something else."""
        change_log, presence = self.control_service.change_log, Presence(self.driver)
        while True:
            await self.driver.coalesced_timers.sleep(CHANGES_S)
            presence.note()
            if change_log.due:
                await trio.to_thread.run_sync(change_log.write)

    async def _remember_who(self) -> None:
        """Save which nodes were online, and when."""
        with contextlib.suppress(OSError):  # it stays in memory, and is saved again in a minute
            await trio.to_thread.run_sync(self.control_service.agent_status.attendance.save)

    def enrol(self, config: Config) -> None:
        """Let the feeds and hooks of a reloaded configuration have all events from now on."""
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
            await trio.to_thread.run_sync(self.control_service.change_log.write)
            for tree_executor in self.driver.tree_executors.values():
                await _close(tree_executor.store, tree_executor.worker)
            await trio.to_thread.run_sync(self.control_service.events.journal.end)
            await self._looker.finish(lambda: None)
            await self._looker.close()


async def build(inputs: SessionInputs, session: int, nonce: bytes, rng: random.Random) -> NodeRuntime:
    """Open all trees' indexes and build the node. Raises ConfigError if an index or the ban list can't be used."""
    config, state_dir = inputs.config, Path(inputs.config.node.state_dir)
    opened, change_log = list[_OpenTree](), ChangeLog(state_dir, node=config.node.name)

    def fail(error: Exception) -> None:
        running.driver.fail(error)  # until it exists, the workers' jobs have no callbacks that could fail

    try:
        for section in config.trees:  # one by one: what is open has to be closed
            opened.append(await _open_index(config, section, state_dir, Worker(section.name, fail)))
        node = Node(
            name=config.node.name,
            session=session,
            nonce=nonce,
            trees=[tree.setup for tree in opened],
            keyring=inputs.keyring,
            mtu=inputs.link.mtu,
            registry=load_registry(state_dir),
            rng=rng,
            bans=bans_at_start(state_dir, config.file),
            destination=FanOut(config.cluster.destination),
            settings=NodeSettings(
                most_rate=parse_rate_limit(config.cluster.max_rate), remote_wait=int(config.cluster.remote_wait_s * 1e9)
            ),
            listeners={tree.section.name: partial(_log_changes, change_log, tree) for tree in opened},
        )
        running = NodeRuntime(inputs, node, opened, Worker("look", fail), change_log)
    except BaseException:
        with trio.CancelScope(shield=True):
            for tree in opened:
                await _close(tree.store, tree.worker)
        raise
    running.enrol(config)
    with trio.CancelScope(shield=True):  # whoever is cancelled here would leave the trees open
        await running.control_service.events.begin(any(tree.store.outdated for tree in opened))
    return running


def _log_changes(change_log: ChangeLog, tree: _OpenTree, pairs: Pairs, by_scan: bool) -> None:
    """A change is logged no later than the undo log has it, so that a restore before its time undoes it."""
    change_log.note(tree.section.name, pairs, by_scan, None if by_scan else tree.store.index.undo_log.committed_ms)


async def _open_index(config: Config, tree: TreeSection, state_dir: Path, worker: Worker) -> _OpenTree:
    """Read a tree's index in the tree's own thread. Raises ConfigError if it can't be used."""
    try:
        os.makedirs(state_dir / "trees", mode=0o700, exist_ok=True)
        at_work = CrashMarker(state_dir / "trees" / f"{tree.name}.atwork")
        options = await worker.run(partial(_prepare_opening, config, tree))
        opening = partial(open_tree, tree, state_dir, config.node.name, at_work.suspicion, options)
        store, setup = await worker.run(partial(at_work.do, Work.READ_INDEX, opening))
        setup = await worker.run(partial(_with_join_mark, config, store, setup))
    except ConfigError:
        await worker.close()
        raise
    except (OSError, sqlite3.Error) as error:
        await worker.close()
        fault = Fault(config.file, "node.state_dir", f"the index of {tree.name}: {error}", _REMEDY)
        raise ConfigError([fault]) from error
    return _OpenTree(tree, store, worker, at_work, setup)


def _prepare_opening(config: Config, tree: TreeSection) -> TreeOptions:
    apply_intended_root(config, tree)
    return options_on_host(config, tree)


def _with_join_mark(config: Config, store: TreeStore, setup: TreeSetup) -> TreeSetup:
    """Add whether the tree has yet to join. Closes the store if that fails. Raises OSError, ConfigError."""
    try:
        return load_join_mark(Path(config.file), Path(config.node.state_dir), setup)
    except BaseException:
        store.close()
        raise


def _connect(tree: _OpenTree, node: Node, driver: Driver, looker: Worker) -> TreeWatch:
    """Have the driver carry out the node's disk work on a tree. Returns the watch that reports the tree's changes."""
    name, store = tree.section.name, tree.store
    watch = TreeWatch(
        DiskJobs(name, store, tree.worker, driver.report, tree.at_work),
        looker,
        NodeView(
            partial(_has_local_only, node, name),
            lambda: bool(node.trees[name].found),
            partial(_sending, node, name),
            partial(node.being_sent, name),
            partial(driver.index_lags, name),
        ),
        partial(_watch, tree.section, store),
        tree.section.rescan_s,
        driver.coalesced_timers,
    )
    driver.tree_executors[name] = watch.tree_executor
    if tree.setup.outage is not None:
        watch.tree_executor.withhold(tree.setup.outage)
    return watch


_OUTDATED = "the state directory is older than a tree, as after a restore from a backup"
_APPROVE = "look for the cause in journalctl -k, such as too little memory; then run l2sync approve TREE"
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
        positions=read_positions(store.index),
        last_final=_last_final(store, tree.name),
        suspect=read_suspect_paths(store.index),
        exclude=store.ignore_rules.exclude,
    )


def _last_final(store: TreeStore, tree: str) -> tuple[int, int] | None:
    """The dot after which the last run has left provisional writes, if any. Raises OSError."""
    file = LastFinalFile(store.index.path.parent, tree)
    if was_written_by_earlier_release(store.index):
        file.discard()  # it has gone on under the same replica id, and has sent its writes as they are
    return file.read()


def _has_local_only(node: Node, tree: str) -> bool:
    shared = node.trees[tree]
    return shared.receives_only or bool(shared.local_only.known)


def _sending(node: Node, tree: str) -> tuple[int, int]:
    shared = node.trees[tree]
    numbers = [one.number for one in node.outgoing_batches.batches.values() if one.shared is shared and one.lacking()]
    return (len(shared.unsent.named), max(numbers)) if numbers else (0, 0)


def _watch(tree: TreeSection, store: TreeStore) -> Watcher:
    def refused(reason: str) -> None:
        log = structlog.get_logger().bind(tree=tree.name)
        log.warning("no_fanotify", reason=reason, remedy="none needed: each directory is watched with inotify instead")

    mounts = (lambda: store.mounts) if tree.cross_mounts else None
    return open_watcher(Path(tree.path), store.ignored, tree.watch, refused, mounts)


async def _close(store: TreeStore, worker: Worker) -> None:
    def close() -> None:
        with contextlib.suppress(sqlite3.Error):
            store.index.undo_log.set_presence(RowKind.STOPPED)
        store.close()

    try:
        await worker.finish(close)
    except Exception as error:
        structlog.get_logger().warning("index_not_closed", reason=str(error))
    await worker.close()
