"""The agent: builds a node with its trees and its link from the configuration, and runs it until a signal comes."""

from __future__ import annotations

import os
import random
import secrets
import signal
from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from enum import Enum, auto
from functools import partial
from pathlib import Path

import structlog
import trio
from msgspec.structs import replace

from l2sync.base.backoff import Backoff
from l2sync.base.error_text import reason_of
from l2sync.base.transitions import observed
from l2sync.frames import UNHURRIED, Keyring
from l2sync.link import GateLink, LinkDown
from l2sync.system.late import NotYet, log_wait, may_pass, require_file, require_mount, waiting_text

from .config.ambiguities import ambiguities
from .config.errors import ConfigError, Fault
from .config.file import Config, load_config
from .config.host_identity import identity_faults
from .config_reload import NOTHING_APPLIED, RESTART_KEYS, apply_config, goes_on
from .control.path_names import Refusal
from .control.reload_state import ReloadState
from .control.server import ControlServer
from .host.clocks import Clocks
from .host.coalesced_timers import CoalescedTimers
from .host.control_group import control_group_id
from .host.entropy import fresh
from .host.instance_lock import only_agent, require_state
from .host.key_file import KeyFile, read_key_file
from .host.key_steps import load_steps
from .host.local_socket import UNKNOWN_GROUP, open_to_group
from .host.machine_identity import claim_state
from .host.malloc_tuning import give_back, tame_allocator, tame_collector
from .host.passed_socket import claim_passed_sockets
from .host.receive_buffer import receive_buffer_fault
from .host.startup import RETRY_S, start_when_possible
from .host.systemd import Notifier
from .log.logging import set_up_logs, warn_of_unlisted
from .node_runtime import NodeRuntime, SessionInputs, build
from .runtime.open_link import OpenLink, open_link
from .runtime.udp_service import UdpService, port_objections
from .stored_formats import format_faults

LEAVE_S = 3.0
"""The longest time for an orderly goodbye. After that, the agent stops without one."""
READY_S = 60.0
"""The agent reports to the service manager that it is ready after this time at the latest."""
LINK_S = 1.0
"""The interval for checks of the interface and the clocks."""
AGAIN_MOST_S = 60.0
"""The longest wait between an error and the next session. The first wait is 2 s, and it doubles each time."""
LONG_S = 600.0
"""If a session lasted longer than this, its error doesn't count as a repetition of the one before."""
REFUSED_S = 15.0
"""The wait after the cluster has refused this node, before it tries to join again."""
GROUP_S = 2.0
"""How long the start waits for the name service. Then the agent runs without its control group, until that is known."""


class Next(Enum):
    """What the agent does when its node has ended: stop, or start the next one."""

    END = auto()
    AGAIN = auto()


def run_agent(file: Path) -> None:
    """Run the agent in the foreground until SIGTERM or SIGINT.

    Raises ConfigError if the configuration can't be used. Any other error is logged, and raises SystemExit(1).
    """
    claim_passed_sockets()
    config, keys, state_lock = start_when_possible(partial(_prepare, file), partial(_refuse_requests, file))
    _warn_of_ambiguities(config)
    if (fault := receive_buffer_fault()) is not None:
        structlog.get_logger().warning("small_receive_buffer", reason=fault.reason, remedy=fault.remedy)
    tame_allocator()
    agent = Agent(file, config, keys.keys, keys.new)
    tame_collector()
    with state_lock, _one_error(), observed(warn_of_unlisted):
        trio.run(agent.run, restrict_keyboard_interrupt_to_checkpoints=True)


def _prepare(file: Path) -> tuple[Config, KeyFile, ExitStack]:
    """Read configuration and keys, and lock the state directory. Raises ConfigError, NotYet."""
    require_mount(file)
    config = load_config(file)
    set_up_logs(config.log.format, config.log.level)
    state_dir = Path(config.node.state_dir)
    require_state(state_dir)
    require_mount(config.node.control_socket)
    require_file(config.cluster.key_file)
    keys = _checked_keys(config)
    with ExitStack() as lock:
        lock.enter_context(only_agent(state_dir, str(file)))
        if faults := [*format_faults(config)]:
            raise ConfigError(faults)
        claim_state(state_dir, config.node.name, str(file))
        return config, keys, lock.pop_all()


async def _refuse_requests(file: Path, why: str) -> None:
    """Tell commands what the start waits for, if the control socket can be made."""

    def server() -> ControlServer:
        config, group = load_config(file), UNKNOWN_GROUP
        require_mount(config.node.control_socket)
        with suppress(ConfigError):
            group = control_group_id(config) or UNKNOWN_GROUP
        return ControlServer(Path(config.node.control_socket), group, list)

    with suppress(ConfigError, NotYet):
        control = await trio.to_thread.run_sync(server, abandon_on_cancel=True)
        control.shut(why, soon=False)
        await control.serve()


def _warn_of_ambiguities(config: Config) -> None:
    for fault in ambiguities(config):
        structlog.get_logger().warning("setting_ambiguous", reason=str(fault))


def _checked_keys(config: Config) -> KeyFile:
    """Read the key file. Raises ConfigError if it can't be used, or a tree has this host's identity."""
    keys = read_key_file(Path(config.cluster.key_file))
    if faults := [fault for fault in identity_faults(config) if fault.fatal]:
        raise ConfigError(faults)
    return keys


class Agent:
    """Runs one node after another, at most one at a time.

    A new node, with a new session, is started after an error, a refusal, a change of the MTU, and a reload of settings
    that a running node can't change.
    """

    def __init__(self, file: Path, config: Config, keys: dict[int, bytes], new_key: int | None = None) -> None:
        self.file = file
        self.config = config
        self.keys, self.new_key = keys, new_key
        self.notifier = Notifier()
        group = UNKNOWN_GROUP if config.node.control_group else None
        self.control = ControlServer(Path(config.node.control_socket), group, self._reload)
        self.coalesced_timers = CoalescedTimers()
        self._reloads = ReloadState()
        if group is not None:
            self._reloads.group_fault = "the name service has not answered for node.control_group"
        self._log = structlog.get_logger()
        self._running: NodeRuntime | None = None
        self._waits_for = "starting"
        self._delayed_by = ""
        """The last fault that has delayed the first node."""
        self._next = Next.AGAIN
        self._lived = False
        """Whether a node has been started, which shows that the configuration can be used."""
        self._backoff = Backoff(2.0, AGAIN_MOST_S)
        """The number of sessions in a row that an error has ended."""
        self.sessions_failed = 0
        """The number of all sessions that an error has ended."""
        self._taken_at = float("-inf")
        """When another host was last found to use this node's session (trio's time, in s)."""
        self._scope = trio.CancelScope()

    async def run(self) -> None:
        """Run until SIGTERM or SIGINT. SIGHUP reloads the configuration."""
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as signals:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._obey, signals)
                nursery.start_soon(self.notifier.keep_alive, self.describe, self.coalesced_timers)
                nursery.start_soon(give_back, self.coalesced_timers)
                if self._reloads.group_fault:
                    with trio.move_on_after(GROUP_S):
                        await self._look_up_group()
                await nursery.start(self.control.serve)
                if self._reloads.group_fault:
                    nursery.start_soon(self._admit_group, os.lstat(self.control.path).st_ino)
                nursery.start_soon(self.be_ready_in_time)
                while self._next is not Next.END:
                    await self.live()
                nursery.cancel_scope.cancel()

    async def _look_up_group(self) -> None:
        """Ask the name service for the control group, and note why it is unknown if it is."""
        try:
            self.control.group = await trio.to_thread.run_sync(control_group_id, self.config, abandon_on_cancel=True)
        except ConfigError as error:
            self._reloads.group_fault = str(error)
        else:
            self._reloads.group_fault = ""

    async def _admit_group(self, inode: int) -> None:
        """Open the sockets to the control group as soon as it exists. ``inode``: that of the control socket."""
        log_wait(self._reloads.group_fault)
        while self._reloads.group_fault:
            await trio.sleep(RETRY_S)
            await self._look_up_group()
        assert self.control.group is not None
        try:
            open_to_group(self.control.path, inode, self.control.group)
        except OSError as error:
            self._reloads.group_fault = f"the socket can't be given to node.control_group: {error.strerror}"
            return
        if self.config.cluster.segment:  # the socket for frames belongs to the session
            self._scope.cancel()

    async def be_ready_in_time(self) -> None:
        """Report readiness after `READY_S`, so that a huge index or a hanging disk doesn't hold up the boot.

        Commands still wait until the agent can answer.
        """
        await trio.sleep(READY_S)
        if self.control.control_service is None:
            self.notifier.ready()

    def describe(self) -> str:
        """The state of the agent in one line, for the service manager. Never raises."""
        try:
            line = self._waits_for if self._running is None else self._running.describe()
            return f"{line}; {waiting_text(self._reloads.group_fault)}" if self._reloads.group_fault else line
        except Exception as error:
            self._log.error("not_described", exc_info=error)
            return f"an error in the agent: {reason_of(error)}"

    async def live(self) -> None:
        """Run one node from start to end. An error ends only its session; the agent goes on after a wait.

        Raises ConfigError if no node has been started yet, because then the configuration can't be used at all. A
        fault that may pass, such as a full disk, is waited for.
        """
        began = trio.current_time()
        try:
            with trio.CancelScope() as self._scope:
                await self._serve()
            return
        except Exception as error:
            is_at_start = not self._lived and bool(config_faults(error))
            if self._next is Next.END or (is_at_start and not may_pass(error)):
                raise
            if is_at_start:
                await self._delay_start(str(error))
                return
            if trio.current_time() - began > LONG_S:
                self._backoff.reset()
            self.sessions_failed += 1
            wait = self._backoff.fail()
            faults = config_faults(error)
            reason = "; ".join(map(str, faults)) or reason_of(error)
            self._log.error("session_failed", reason=reason, again_s=wait, exc_info=None if faults else error)
        told = f"an error ended the session ({self._backoff.failures} in a row), and the next one begins in {wait:g} s"
        self._wait_for(f"{told}: {reason}", soon=False)
        with trio.CancelScope() as self._scope:
            await trio.sleep(wait)

    async def _delay_start(self, reason: str) -> None:
        if reason != self._delayed_by:
            log_wait(reason)
        self._delayed_by = reason
        self._wait_for(waiting_text(reason), soon=False)
        self.notifier.ready()
        with trio.CancelScope() as self._scope:
            await trio.sleep(2 * RETRY_S)

    async def _serve(self) -> None:
        """Open the link and the indexes, run one node, and close them again."""
        config, keys = self.config, self.keys
        self._wait_for("starting")
        gate = GateLink(UNHURRIED) if config.cluster.segment else None
        steps = load_steps(Path(config.node.state_dir))
        link, keyring, udp = await self._open_link(gate, steps.apply(keys))
        try:
            self._wait_for("reading the indexes")
            session, nonce = secrets.randbits(64), secrets.token_bytes(8)
            of_agent = self.control.group, self.coalesced_timers, self._reloads, self.sessions_failed
            inputs = SessionInputs(config, keys, steps, keyring, link, gate, *of_agent, udp)
            running = await build(inputs, session, nonce, random.Random(secrets.randbits(128)))
            try:
                if udp is not None:
                    self._wait_for("starting: looking for other hosts")
                    await udp.discover()
                self._running, self._lived = running, True
                # The configuration may have been reloaded while the indexes were read. If this node can take the new
                # settings, it gets them now. If not, its scope was cancelled, and it ends at the next checkpoint.
                if goes_on(config, self.config):
                    apply_config(running, config, self.config)
                if keys is not self.keys:
                    running.key_rotation.renew(self.keys)
                running.key_rotation.switch_to(self.new_key)
                self._log.info("started", node=config.node.name, session=f"{session:016x}", interface=link.interface)
                self.control.open(running.control_service)
                self.notifier.ready()
                self.notifier.status(self.describe())
                await self._hold(running, link)
            finally:
                self._running = None
                self._wait_for("ending" if self._next is Next.END else "restarting")
                await running.close()
        finally:
            link.close()

    async def _hold(self, running: NodeRuntime, link: OpenLink) -> None:
        async with trio.open_nursery() as nursery:
            # The driver runs in a shield, because the goodbye still needs it. It is cancelled after that.
            stopping = trio.Event()
            with trio.CancelScope(shield=True) as shield:
                async with trio.open_nursery() as inner:
                    inner.start_soon(running.run)
                    nursery.start_soon(self._end_when_outworn, running, link)
                    nursery.start_soon(_until_cancelled, stopping)
                    await stopping.wait()
                    with trio.move_on_after(LEAVE_S):
                        await running.driver.leave()
                    shield.cancel()

    async def _end_when_outworn(self, running: NodeRuntime, link: OpenLink) -> None:
        await self.wait_until_outworn(running, link)
        self._scope.cancel()

    async def wait_until_outworn(self, running: NodeRuntime, link: OpenLink) -> None:
        """Return when the node needs a new session: after a refusal, a resumed host, or a change of the MTU."""
        clocks = Clocks()
        while True:
            await self.coalesced_timers.sleep(LINK_S)
            if (why := clocks.jumped()) is not None:
                running.driver.resumed(why)
            if running.node.outworn is not None:
                self._log.info("beginning_anew", reason=running.node.outworn)
                if why is None:
                    self._tell_of_another()
                return
            if running.node.refused is not None:
                await trio.sleep(REFUSED_S)
                self._log.info("joining_again", reason=running.node.refused)
                return
            try:
                mtu = link.mtu
                if link.refresh() and link.mtu != mtu:
                    self._log.info("mtu_changed", before=mtu, now=link.mtu)
                    return
            except LinkDown:
                continue

    def _tell_of_another(self) -> None:
        """Log an error if another host has used this node's session twice within `LONG_S`.

        A restored snapshot explains one time. A repetition means a running copy, or an attacker with the key.
        """
        before, self._taken_at = self._taken_at, trio.current_time()
        if self._taken_at - before < LONG_S:
            self._log.error(
                "session_taken_again",
                reason="another host with this cluster's key keeps sending frames in this node's name",
                remedy="if there is a copy of this host, switch it off; if not, replace the key: a ban does not help",
            )

    async def _open_link(
        self, gate: GateLink | None, keys: dict[int, bytes]
    ) -> tuple[OpenLink, Keyring, UdpService | None]:
        cluster = self.config.cluster
        told = ""
        while True:
            keyring = Keyring(cluster.name, keys, next(iter(keys)), fresh, bool(cluster.segment))
            udp = UdpService(self.config, keyring) if cluster.uses_udp else None
            try:
                return open_link(cluster.ethernet_interfaces, cluster.ethertype, keyring, gate, udp=udp), keyring, udp
            except LinkDown as down:
                if told != str(down):
                    told = str(down)
                    self._log.warning("waiting_for_link", reason=told)
                    self._wait_for(f"waiting for the interface: {told}", soon=False)
                    self.notifier.ready()  # this may take days, and the boot must not wait for it
            except PermissionError:
                reason = "raw Ethernet sockets are not permitted"
                raise ConfigError(
                    [Fault(str(self.file), "cluster.interface", reason, "run as root, or with CAP_NET_RAW")]
                ) from None
            await trio.sleep(LINK_S)

    def _wait_for(self, what: str, soon: bool = True) -> None:
        """Refuse all requests with this reason. ``soon``: the agent will answer again shortly, so commands may wait."""
        self._waits_for = what
        self.control.shut(what, soon)
        self.notifier.status(what)

    async def _obey(self, signals: AsyncIterator[int]) -> None:
        async for number in signals:
            if number == signal.SIGHUP:
                try:
                    self._reload()
                except Refusal:
                    pass  # it is in the log and in the status
                except Exception as error:
                    self._log.error("not_reloaded", fault="an error in the agent", exc_info=error)
                continue
            self._log.info("stopping", signal=signal.Signals(number).name)
            self.notifier.stopping()
            self.stop()

    def stop(self) -> None:
        """End the node that runs, or the wait for the next one, and start no other."""
        self._next = Next.END
        self._scope.cancel()

    def _reload(self) -> list[str]:
        """Reload the configuration and the keys; returns what was not applied. Raises Refusal if nothing was."""
        faults: list[str] = []
        self.notifier.reloading()
        try:
            config = load_config(self.file)
            keys, new_key = _checked_keys(config)
        except ConfigError as error:
            faults = [str(fault) for fault in error.faults]
        else:
            faults = [f"{config.cluster.key_file}: {why}" for why in self._objections(keys)]
            faults += port_objections(self.config, config)
            if not faults:
                self._take_up(config, keys, new_key)
        for fault in faults:
            self._log.error("not_reloaded", fault=fault)
        # Without a service that answers, `_serve` reports readiness later.
        if self.control.control_service is not None or not self.control.soon:
            self.notifier.ready()
        self._reloads.faults = tuple(faults)
        if faults:
            raise Refusal("not_reloaded", [*faults, NOTHING_APPLIED])
        return [self._reloads.restart_text(), "all other settings are in force"] if self._reloads.restart_keys else []

    def _objections(self, keys: dict[int, bytes]) -> list[str]:
        """The reasons why a reload refuses these keys: an online node would be cut off. A restart accepts them."""
        if self._running is None or list(keys.items()) == list(self.keys.items()):
            return []
        return self._running.key_rotation.objections(keys)

    def _take_up(self, config: Config, keys: dict[int, bytes], new_key: int | None) -> None:
        old, self.new_key = self.config, new_key
        fixed = {key: getattr(old.node, key) for key in RESTART_KEYS}
        self._reloads.restart_keys = tuple(f"node.{key}" for key in fixed if getattr(config.node, key) != fixed[key])
        set_up_logs(config.log.format, config.log.level)
        _warn_of_ambiguities(config)
        renewed = list(keys.items()) != list(self.keys.items())
        self.config, self.keys = replace(config, node=replace(config.node, **fixed)), keys
        anew = not goes_on(old, self.config)
        self._log.info("reloaded", begins_anew=anew, keys=list(keys) if renewed else None)
        if self._reloads.restart_keys:
            self._log.warning("restart_needed", reason=self._reloads.restart_text())
        if anew:
            if self._running is not None:
                self._running.enrol(self.config)  # its last commits have to reach new hooks and feeds
            self._wait_for("restarting")
            self._scope.cancel()
        elif self._running is not None:
            apply_config(self._running, old, self.config)
            if renewed:
                self._running.key_rotation.renew(keys)
            self._running.key_rotation.switch_to(new_key)


async def _until_cancelled(stopping: trio.Event) -> None:
    try:
        await trio.sleep_forever()
    finally:
        stopping.set()


@contextmanager
def _one_error() -> Iterator[None]:
    """Turn an error out of trio's exception groups into one ConfigError, or into a log entry and SystemExit(1)."""
    try:
        yield
    except Exception as error:
        if faults := config_faults(error):
            raise ConfigError(faults) from None
        structlog.get_logger().critical("agent_failed", exc_info=error)
        raise SystemExit(1) from None


def config_faults(error: Exception) -> list[Fault]:
    """The faults of all ConfigErrors in an error, also inside exception groups."""
    return [fault for leaf in _leaves(error) if isinstance(leaf, ConfigError) for fault in leaf.faults]


def _leaves(error: BaseException) -> Iterator[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for one in error.exceptions:
            yield from _leaves(one)
    else:
        yield error
