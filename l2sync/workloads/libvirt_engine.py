"""The libvirt engine: runs VMs that are defined on every host."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import TypeVar

import structlog
import trio
from msgspec.structs import replace

from l2sync.process.descendants import with_environment
from l2sync.process.output import Output
from l2sync.schema.workloads import Workload, unit_of

from .engine import NotStarted, ProcessEngine, RunningWorkload
from .usage import Usage
from .virsh import RETRY_INTERVAL_S, Domain, Owner, Virsh, VirshError

_T = TypeVar("_T")
_DEFAULT_URI = "qemu:///system"
_MAX_RETRY_INTERVAL_S = 4.0


class LibvirtEngine:
    """Starts machines through virsh. LIBVIRT_DEFAULT_URI names another libvirt than the system's."""

    def __init__(self) -> None:
        self._processes = ProcessEngine("l2sync.workloads.domain_guard")
        self._virsh = Virsh(os.environ.get("LIBVIRT_DEFAULT_URI", _DEFAULT_URI))

    async def start(self, workload: Workload, token: int, directory: str, output: Output) -> RunningWorkload:
        """Start the machine. Its definition says how much processors and memory it has."""
        name = unit_of(workload)
        try:
            domain = await _in_thread(lambda: self._prepare(name))
        except VirshError as error:
            reason = f"{name} can't be started: {error}"
            output.add(f"{reason}\n".encode())
            return NotStarted(reason)
        guarded = replace(workload, command=(self._virsh.uri, domain.uuid), cpu=0, memory=0)
        return _RunningDomain(await self._processes.start(guarded, token, directory, output), self._virsh, domain.uuid)

    def _prepare(self, name: str) -> Domain:
        """Look up the domain, and make sure that it is off. Raises VirshError."""
        domain = self._virsh.domain(name)
        if domain.id and not self._virsh.destroy_owned(_is_gone, domain.uuid):
            raise VirshError("it is running already: shut it down first, because only l2sync may start it")
        return domain

    async def destroy_orphans(self) -> None:
        """Power off the VMs that an earlier gate has left without a lock. Waits for libvirt, if need be."""
        # The processes of another user's gate are invisible, so its VMs would all look like orphans.
        await _destroy(self._virsh, lambda owner: owner.uid == str(os.getuid()) and _is_gone(owner))


class _RunningDomain:
    """A running VM, controlled through the `domain` helper process that owns it."""

    def __init__(self, helper: RunningWorkload, virsh: Virsh, uuid: str) -> None:
        self.end_at = helper.end_at
        self._helper, self._virsh, self._uuid = helper, virsh, uuid
        self._measured = time.monotonic(), 0

    async def wait(self) -> str:
        """Wait until libvirt confirms that the VM is off. Until then the lock is kept, so no other host starts it."""
        reason = await self._helper.wait()
        await _destroy(self._virsh, _is_gone, self._uuid)  # the guard may have been killed before it has done so
        return reason

    async def measure(self) -> Usage | None:
        """The usage that libvirt reports."""
        try:
            stats = await _in_thread(lambda: self._virsh.statistics(self._uuid, "--cpu-total", "--balloon"))
            now, spent, rss = time.monotonic(), stats["cpu.time"], stats["balloon.rss"]
        except VirshError, KeyError:
            return None
        (before, spent_before), self._measured = self._measured, (now, spent)
        return Usage(round((spent - spent_before) / 1e9 / (now - before), 2), rss << 10)


def _is_gone(owner: Owner) -> bool:
    """Whether the run has no guard any more, so that nothing ties its VM to a lock."""
    return not with_environment(f"L2SYNC_RUN={owner.run}".encode())


async def _destroy(virsh: Virsh, matches: Callable[[Owner], bool], uuid: str = "") -> None:
    """Repeat `Virsh.destroy_owned` until it succeeds."""
    log, delay_s = structlog.get_logger(), RETRY_INTERVAL_S
    while True:
        try:
            for name in await _in_thread(lambda: virsh.destroy_owned(matches, uuid)):
                log.warning("orphaned_vm_destroyed", domain=name)
            return
        except (VirshError, OSError) as error:
            if delay_s == RETRY_INTERVAL_S:
                log.warning("libvirt_unavailable", reason=str(error))
        await trio.sleep(delay_s)
        delay_s = min(2 * delay_s, _MAX_RETRY_INTERVAL_S)


async def _in_thread(function: Callable[[], _T]) -> _T:
    return await trio.to_thread.run_sync(function, abandon_on_cancel=True)
