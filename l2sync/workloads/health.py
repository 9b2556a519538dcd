"""Health checks: a shell command that is run periodically beside a workload, to detect that it hangs."""

from __future__ import annotations

from collections.abc import Mapping

import trio
from msgspec.structs import replace

from l2sync.base.time_units import SECOND
from l2sync.base.values import format_duration
from l2sync.process.boot_clock import boot_time
from l2sync.process.output import Output
from l2sync.schema.workloads import Engine, Workload, is_command_unit

from .command_unit import RunningCommand
from .engine import RunningWorkload, WorkloadEngine, exit_reason

_MAX_QUOTED = 400
"""Limit on the characters of a check's output in the reason, which is stored in the quorum. A guard's remedy fits."""


class HealthMonitor:
    """Runs the health check of one start of a workload.

    The check of a command under systemd runs in its unit (``running``), as its user. Any other is a program of the
    engine ``process``, with the workload's limits and rights, and runs only where the host allows that engine. So a
    check gives nobody a right that declaring a workload would not.
    """

    def __init__(
        self,
        workload: Workload,
        engines: Mapping[Engine, WorkloadEngine],
        token: int,
        directory: str,
        running: RunningWorkload | None = None,
    ) -> None:
        assert workload.health_check is not None
        self.healthy_for = 0
        """The time from the start to the last check that has passed (ns)."""
        self._check = workload.health_check
        rights = workload.rights if workload.engine == "process" else workload.rights or "basic"
        self._program = replace(
            workload, engine="process", rights=rights, command=("/bin/sh", "-c", self._check.command)
        )
        self._engines, self._token = engines, token
        self._unit = running if isinstance(running, RunningCommand) else None
        self._in_unit = is_command_unit(workload)
        # The gate's user may be unable to enter the tree of a unit.
        self._directory = directory if workload.engine == "process" else "/"

    async def wait_until_unhealthy(self) -> str:
        """Check until too many checks in a row have failed; returns the reason, for users."""
        check, started_at, failures = self._check, boot_time(), 0
        while True:
            await trio.sleep(check.interval_s)
            if (self._unit if self._in_unit else self._engines.get("process")) is None:
                continue  # the unit has not started, or a reload has withdrawn the engine; what runs goes on
            starting = not self.healthy_for and boot_time() - started_at < check.start_period_s * SECOND
            if not (problem := await self._run_check()):
                self.healthy_for, failures = boot_time() - started_at, 0
            elif not starting and (failures := failures + 1) >= check.retries:
                return f"it has failed its health check ({problem})"

    async def _run_check(self) -> str:
        """Run the check once; returns why it has failed, or nothing."""
        output = Output()
        timeout = int(self._check.timeout_s * SECOND)
        if self._unit is not None:
            deadline = boot_time() + timeout
            reason = await self._unit.check(deadline, output)
        else:
            running = await self._engines["process"].start(self._program, self._token, self._directory, output)
            deadline = boot_time() + timeout
            running.end_at(deadline, deadline)
            reason = await _wait_or_kill(running)
        if reason == exit_reason(0):
            return ""
        if boot_time() >= deadline:
            return f"no result within {format_duration(self._check.timeout_s)}"
        last_line = output.text().strip().rpartition("\n")[2][:_MAX_QUOTED]
        return reason.removeprefix("it ").removeprefix("has ") + (f": {last_line}" if last_line else "")


async def _wait_or_kill(running: RunningWorkload) -> str:
    """Wait for the exit reason. If cancelled, kill the check and wait until it is gone."""
    reason = ""

    async def kill_if_cancelled() -> None:
        try:
            await trio.sleep_forever()
        finally:
            if not reason:
                running.end_at(boot_time(), boot_time())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(kill_if_cancelled)
        with trio.CancelScope(shield=True):
            reason = await running.wait()
        nursery.cancel_scope.cancel()
    return reason
