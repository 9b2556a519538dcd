"""`l2sync hooks`: runs all hooks of this host, each for itself."""

from __future__ import annotations

import contextlib
import signal
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import structlog
import trio

from l2sync.agent.config.errors import ConfigError
from l2sync.agent.config.file import Config
from l2sync.agent.config.hooks import MOST_HOOKS, HookSection
from l2sync.agent.host.instance_lock import only_agent, require_state
from l2sync.agent.host.malloc_tuning import tame_allocator
from l2sync.agent.host.startup import start_when_possible
from l2sync.agent.host.systemd import Notifier
from l2sync.agent.log.logging import set_up_logs
from l2sync.client.retry import retry
from l2sync.client.trio_client import TrioClient
from l2sync.process.descendants import adopt_orphans
from l2sync.schema.requests import HooksQuery
from l2sync.schema.status import HookInfo
from l2sync.schema.wording import count
from l2sync.system.late import require_mount

from .launch import Launcher
from .settings import hook_faults, load_hooks
from .states import HookStates
from .worker import HookWorker

DIRECTORY = "hooks"
"""The runner's own directory, in that of the agent's state."""
_STATES = "states.json"
_CLOSE_S = 20.0
"""How long runs may take to end when the service ends (s). Then they are ended, and repeated at the next start."""
_TELL_AGAIN_S = 2.0
_TELL_S = 0.2
"""The shortest time between two reports to the agent (s)."""


def run_hooks(file: Path, socket: Path | None) -> None:
    """Run all hooks until SIGTERM or SIGINT. ``socket``: the agent's, by default the configured one.

    Without any hook, this returns at once. Raises ConfigError.
    """
    config, hooks, lock = start_when_possible(partial(_prepare, file))
    if not hooks:
        structlog.get_logger().info("no_hooks", file=str(file))
        Notifier().ready()  # else systemd would call it a failure
        return
    directory = Path(config.node.state_dir) / DIRECTORY
    with lock:
        adopt_orphans()
        tame_allocator()
        service = HookService(config, hooks, directory, socket or Path(config.node.control_socket))
        trio.run(service.run, restrict_keyboard_interrupt_to_checkpoints=True)


def _prepare(file: Path) -> tuple[Config, tuple[HookSection, ...], contextlib.ExitStack]:
    """Read the hooks, and lock their directory if there are any. Raises ConfigError, NotYet."""
    require_mount(file)
    config, hooks = load_hooks(file)
    set_up_logs(config.log.format, config.log.level)
    state_dir, lock = Path(config.node.state_dir), contextlib.ExitStack()
    if hooks:
        require_state(state_dir)
        lock.enter_context(only_agent(state_dir / DIRECTORY, str(file), what="process that runs hooks"))
    return config, hooks, lock


class HookService:
    """All hooks of this host."""

    def __init__(self, config: Config, hooks: tuple[HookSection, ...], directory: Path, socket: Path) -> None:
        self._config, self._hooks = config, hooks
        self._launcher = Launcher(directory, {tree.name: tree.path for tree in config.trees})
        self._agent = TrioClient(socket, MOST_HOOKS + 1)
        self._states = HookStates(directory / _STATES)
        self._workers: dict[str, HookWorker] = {}
        self._changed = trio.Event()
        self._fault = ""
        """Why the configuration can't be used now."""
        self._revision = ""
        """The revision of the agent's configuration for which a reload was last begun."""
        self._notifier = Notifier()
        self._log = structlog.get_logger()

    async def run(self) -> None:
        """Run until SIGTERM or SIGINT, or until a reload finds no hook any more."""
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as signals:
            async with trio.open_nursery() as nursery:
                await self._take_up(nursery)
                nursery.start_soon(self._report)
                self._notifier.ready()
                await self._obey(signals, nursery)
                self._notifier.stopping()
                await self._end(list(self._workers.values()), signals)
                nursery.cancel_scope.cancel()

    async def _obey(self, signals: AsyncIterator[int], nursery: trio.Nursery) -> None:
        async for number in signals:
            if number != signal.SIGHUP:
                self._log.info("stopping", signal=signal.Signals(number).name)
                return
            if await self._reload():
                await self._take_up(nursery)
            if not self._hooks:
                return

    async def _reload(self) -> bool:
        """Read the configuration again. Returns whether it has changed. If it has a fault, the former hooks go on."""
        try:
            config, hooks = await trio.to_thread.run_sync(load_hooks, Path(self._config.file))
        except ConfigError as error:
            fault = "; ".join(map(str, error.faults))
            if fault != self._fault:
                self._log.error("not_reloaded", fault=fault)
            self._fault = fault
            self._tell()
            return False
        changed = (config.trees, hooks) != (self._config.trees, self._hooks) or self._fault != ""
        self._config, self._hooks, self._fault = config, hooks, ""
        return changed

    async def _take_up(self, nursery: trio.Nursery) -> None:
        """Begin with new hooks, and end those that are gone or have changed. The others go on."""
        wanted = {hook.name: hook for hook in self._hooks}
        await self._end([one for one in self._workers.values() if one.hook != wanted.get(one.hook.name)])
        with contextlib.suppress(OSError):  # nobody misses it but a later hook with the same name
            await self._states.keep(set(wanted))
        self._launcher.roots = {tree.name: tree.path for tree in self._config.trees}
        for name, hook in wanted.items():
            if name not in self._workers:
                worker = self._workers[name] = HookWorker(hook, self._agent, self._launcher, self._states, self._tell)
                nursery.start_soon(worker.run)
        self._log.info("hooks_started", count=len(wanted))
        self._tell()
        nursery.start_soon(self._warn)

    async def _warn(self) -> None:
        """Log what `l2sync check` says of the hooks. It may wait for a directory of users on another host."""
        for fault in await trio.to_thread.run_sync(hook_faults, self._config, abandon_on_cancel=True):
            self._log.warning("hook_doubtful", reason=str(fault))

    async def _end(self, workers: list[HookWorker], signals: AsyncIterator[int] | None = None) -> None:
        """End these hooks. What runs has some time for that, unless one of the ``signals`` comes."""
        for worker in workers:
            worker.close()
        with trio.move_on_after(_CLOSE_S):
            async with trio.open_nursery() as nursery:
                if signals is not None:
                    nursery.start_soon(_next_end, signals, nursery.cancel_scope)
                for worker in workers:
                    await worker.ended.wait()
                nursery.cancel_scope.cancel()
        for worker in workers:
            worker.cancel()
            await worker.ended.wait()
            del self._workers[worker.hook.name]

    def _tell(self) -> None:
        self._changed.set()

    async def _report(self) -> None:
        """Tell the agent what the hooks do, whenever that has changed."""
        while True:
            self._changed = trio.Event()
            hooks = tuple(worker.info for worker in self._workers.values())
            failing = [hook.name for hook in hooks if hook.failures]
            self._notifier.status(f"{count(len(hooks), 'hook')}, {len(failing) or 'none'} failing")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._hold, hooks, self._fault)
                await trio.sleep(_TELL_S)
                await self._changed.wait()
                nursery.cancel_scope.cancel()

    async def _hold(self, hooks: tuple[HookInfo, ...], fault: str) -> None:
        """Let the agent know this until cancelled, and reload whenever it has."""
        while True:
            self._revision = await retry(
                lambda: self._agent.ask(HooksQuery(hooks, fault, self._revision), str), _TELL_AGAIN_S
            )
            signal.raise_signal(signal.SIGHUP)


async def _next_end(signals: AsyncIterator[int], patience: trio.CancelScope) -> None:
    """Lose patience at the next signal to end: somebody at a terminal does not want to wait."""
    async for number in signals:
        if number != signal.SIGHUP:
            patience.cancel()
            return
