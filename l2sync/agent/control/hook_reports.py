"""What `l2sync hooks` tells the agent for its status, and whether somebody runs the hooks at all."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterable

import trio
from msgspec.structs import replace

from l2sync.schema.requests import HooksQuery
from l2sync.schema.status import HookInfo, ProblemInfo
from l2sync.schema.wording import count

_GRACE_NS = 30_000_000_000
"""How long nobody may run the hooks before it is a problem, as during an upgrade."""
_GAP_NS = 2_000_000_000
"""How long nobody may be connected before the hooks count as not running. Each new report makes a short gap."""


class HookReports:
    """``configured``: the number of hooks in the configuration."""

    def __init__(self, configured: int, clock: Callable[[], int]) -> None:
        self.configured = configured
        self._last = HooksQuery(())
        self._clients = 0
        self._clock = clock
        self._absent_since = clock()
        self._reloaded = trio.Event()
        self.revision = secrets.token_hex(8)
        """Is another one after each reload and each start, so that a client can't miss one between two reports."""

    def configure(self, configured: int) -> None:
        """The configuration was reloaded. Whoever runs the hooks gets to know it."""
        self.configured, self.revision = configured, secrets.token_hex(8)
        self._reloaded.set()
        self._reloaded = trio.Event()

    async def take(self, report: HooksQuery) -> str:
        """Take a report. It holds until the client has gone, or there is a revision that it lacks. Returns this."""
        self._last = report
        self._clients += 1
        try:
            if report.revision == self.revision:
                await self._reloaded.wait()
            return self.revision
        finally:
            self._clients -= 1
            self._absent_since = self._clock()

    def hooks(self) -> tuple[HookInfo, ...]:
        """The hooks, as was told last. The configuration may have got its first one after the agent has read it."""
        if self._clients or (self.configured and self._clock() - self._absent_since <= _GAP_NS):
            return self._last.hooks
        last = self._last.hooks if self.configured else ()
        return tuple(replace(hook, state="not running", retry_at=0) for hook in last)

    def problems(self) -> Iterable[ProblemInfo]:
        """What is wrong with the hooks."""
        if not self.configured and not self._clients:
            return
        if not self._clients and self._clock() - self._absent_since > _GRACE_NS:
            text = f"{count(self.configured, 'hook')} configured, but nothing runs them"
            yield ProblemInfo("hooks", f"{text}: l2sync check, then systemctl start l2sync-hooks")
        if self._last.fault:
            yield ProblemInfo(
                "hooks", f"the previous hooks stay in force, because the new ones have an error: {self._last.fault}"
            )
        for hook in self._last.hooks:
            if hook.failures:
                times = "" if hook.failures == 1 else f" {hook.failures:,} times"
                yield ProblemInfo("hook", f"the hook {hook.name} has failed{times}: {hook.reason}")
