"""Carries out what `Schedule` decides for one hook."""

from __future__ import annotations

import time
from collections.abc import Callable

import structlog
import trio
from msgspec.structs import replace

from l2sync.agent.config.hooks import HookSection
from l2sync.client.errors import AgentError
from l2sync.client.trio_client import TrioClient
from l2sync.modtree import TreePath
from l2sync.process.output import Output
from l2sync.schema.events import EventsTold, SubscribeQuery
from l2sync.schema.status import HookInfo
from l2sync.store import matcher

from .launch import Busy, Launcher, Outcome, last_line
from .schedule import Schedule, Step
from .states import HookState, HookStates

_AGAIN_S = 2.0
"""When an agent that does not answer is asked again (s)."""
_BUSY_S = 0.5
"""When a hook is tried again whose last run is still being ended (s)."""
_LATE_S = 60.0
"""How much later than promised the agent may answer (s)."""
_FAR = 1000
"""The state is noted after so many events that don't concern the hook: the agent drops old events."""


class HookWorker:
    """One hook. ``tell`` is called when ``info`` has changed."""

    def __init__(
        self, hook: HookSection, agent: TrioClient, launcher: Launcher, states: HookStates, tell: Callable[[], None]
    ) -> None:
        known = states.get(hook.name)
        self.hook = hook
        self.info = HookInfo(hook.name, "waiting", known.last_run if known else 0)
        self.ended = trio.Event()
        self._agent, self._launcher, self._states, self._tell = agent, launcher, states, tell
        self._schedule = Schedule(_wanted(hook), hook.delay, known.position if known else None)
        self._noted = known.position if known else None
        self._trouble = ""
        """Why the agent tells nothing."""
        self._closing = False
        self._idle = trio.CancelScope()
        self._scope = trio.CancelScope()
        self._log = structlog.get_logger().bind(hook=hook.name)

    def close(self) -> None:
        """Start nothing any more. A run that has begun may end."""
        self._closing = True
        self._idle.cancel()

    def cancel(self) -> None:
        """End the run that has begun. It is repeated at the next start."""
        self._scope.cancel()

    async def run(self) -> None:
        """Work until `close`."""
        try:
            with self._scope:
                while not self._closing:
                    try:
                        await self._step()
                    except Exception as error:  # the other hooks go on
                        self._log.error("hook_error", reason=str(error), exc_info=error)
                        await self._pause(_LATE_S)
                await self._note()
        finally:
            self.ended.set()

    async def _step(self) -> None:
        step, seconds = self._schedule.next(trio.current_time())
        if step is Step.RUN:
            await self._run()
        elif step is Step.WAIT:
            await self._pause(seconds)
        else:
            with trio.CancelScope() as self._idle:
                await self._fetch(seconds)

    async def _pause(self, seconds: float) -> None:
        with trio.CancelScope() as self._idle:
            await trio.sleep(seconds)

    async def _fetch(self, seconds: float) -> None:
        hook = self.hook
        query = SubscribeQuery(self._schedule.fetched, kinds=hook.on, tree=hook.tree, wait_s=seconds, hook=hook.name)
        try:
            told = await self._agent.ask(query, EventsTold, seconds + _LATE_S)
        except AgentError as error:
            self._schedule.look_again()
            if self._trouble != str(error):
                self._trouble = str(error)
                self._log.warning("hook_without_agent", reason=self._trouble)
                self._show(state="waiting")
            await trio.sleep(_AGAIN_S)
            return
        self._schedule.take(told, trio.current_time())
        self._trouble = ""
        if self._noted is None or abs((self._schedule.position or 0) - self._noted) >= _FAR:
            await self._note()
        # Only now: a new hook that is killed before its position is durable misses what has happened since.
        if self.info.state == "waiting":
            self._show(state="failing" if self._schedule.failures else "ready")

    async def _run(self) -> None:
        work = self._schedule.work
        assert work is not None
        self._show(state="running")
        output = Output()
        try:
            outcome = await self._launcher.run(self.hook, work, output.add)
        except Busy:
            await self._pause(_BUSY_S)
            return
        except OSError as error:
            outcome = Outcome(f"it cannot be started: {error.strerror or error}", 127)
        if self._closing and outcome.reason:
            return  # it was ended, and runs again at the next start
        self._schedule.ended(not outcome.reason, trio.current_time())
        if outcome.reason:
            self._failed(outcome, output.text())
            return
        self._log.info("hook_run", events=" ".join(work.kinds), paths=len(work.paths))
        self._show(state="ready", last_run=int(time.time()), failures=0, reason="", retry_at=0)
        await self._note()

    def _failed(self, outcome: Outcome, written: str) -> None:
        said = last_line(written)
        reason = f"{outcome.reason}: {said}" if said else outcome.reason
        _, seconds = self._schedule.next(trio.current_time())
        self._log.warning("hook_failed", reason=reason, again_s=round(seconds))
        failures = self._schedule.failures
        self._show(state="failing", failures=failures, reason=reason, retry_at=int(time.time() + seconds))

    async def _note(self) -> None:
        """Note durably what is done. If that fails, the hook may run once more after a restart, but not too seldom."""
        position = self._schedule.position
        if position is None or position == self._noted:
            return
        try:
            await self._states.note(self.hook.name, HookState(position, self.info.last_run))
            self._noted = position
        except OSError as error:
            self._log.warning("hook_not_noted", reason=error.strerror or str(error))

    def _show(self, **changed: object) -> None:
        self.info = replace(self.info, **changed)
        self._tell()


def _wanted(hook: HookSection) -> Callable[[bytes], bool] | None:
    """Whether the hook is about a path. Nobody knows whether a path that is gone was a directory."""
    if not hook.paths:
        return None
    matches = matcher(hook.paths)
    return lambda path: matches(TreePath(path), False) or matches(TreePath(path), True)
