"""The operations of the API on workloads."""

from __future__ import annotations

import time
from typing import Annotated

import msgspec

from l2sync.client.trio_client import TrioClient
from l2sync.gate.api.errors import Refused
from l2sync.gate.api.operation import Nothing, operation
from l2sync.gate.http.roles import Role
from l2sync.schema.workloads import (
    MAX_TIME_S,
    Engine,
    HealthCheck,
    Name,
    RightsName,
    StopTimeout,
    Unit,
    User,
    Workload,
    WorkloadInfo,
)
from l2sync.workloads.drain import drain, drained_hosts, undrain
from l2sync.workloads.remote_logs import fetch_log
from l2sync.workloads.store import WorkloadStore
from l2sync.workloads.supervisor import Supervisor
from l2sync.workloads.view import list_workloads

_Host = Annotated[str, msgspec.Meta(max_length=255)]


class ToDeclare(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A new workload. The fields are those of a declaration."""

    name: Name
    command: Annotated[tuple[str, ...], msgspec.Meta(max_length=1024)] = ()
    engine: Engine = "process"
    unit: Unit = ""
    tree: _Host = ""
    host: _Host = ""
    cpu: Annotated[float, msgspec.Meta(ge=0, le=1024)] = 0
    memory: Annotated[int, msgspec.Meta(ge=0, le=2**50)] = 0
    stopped: bool = False
    stop_timeout_s: StopTimeout = 0
    health_check: HealthCheck | None = None
    rights: RightsName = "basic"
    user: User = ""


class Named(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A workload, by its name."""

    name: str


class ToStart(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``force``: the host may start it from its tree as it is. What the workload wrote last may be missing there."""

    name: str
    host: _Host = ""
    force: bool = False


class ToMove(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A workload, and the host that is to run it."""

    name: str
    host: Annotated[str, msgspec.Meta(min_length=1, max_length=255)]


class OfLog(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """``host``: whose output. Empty: this host's if it has any, else that of the host that has run it last."""

    name: str
    host: _Host = ""


class ToUndrain(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A host, by its name."""

    node: Annotated[str, msgspec.Meta(min_length=1, max_length=255)]


class ToDrain(ToUndrain, frozen=True, forbid_unknown_fields=True):
    """``timeout_s``: how long to wait for its workloads. 0: not at all. None: a minute beyond their stop timeouts."""

    timeout_s: Annotated[float, msgspec.Meta(ge=0, le=2 * MAX_TIME_S)] | None = None


class WorkloadLog(msgspec.Struct, frozen=True):
    """What a workload has written last on ``host`` (empty: this one). ``continued_on``: where it has run since."""

    text: str
    continued_on: str = ""
    host: str = ""


class Workloads:
    """The operations. ``supervisor`` runs what this host runs."""

    def __init__(self, agent: TrioClient, supervisor: Supervisor) -> None:
        self._agent, self._store, self._supervisor = agent, WorkloadStore(agent), supervisor

    @operation("GET", "/workloads", Role.READ)
    async def workloads(self, given: Nothing) -> list[WorkloadInfo]:
        """List all workloads: where each runs, and if it doesn't, why."""
        return await list_workloads(self._agent, time.time())

    @operation("POST", "/workloads", Role.ADMIN)
    async def declare(self, given: ToDeclare) -> Workload:
        """Declare a workload. One host starts it, unless it is to be stopped."""
        fields = {one: getattr(given, one) for one in ToDeclare.__struct_fields__ if one != "stopped"}
        return await self._store.add(Workload(**fields, wanted="stopped" if given.stopped else "running"))

    @operation("DELETE", "/workloads/{name}", Role.ADMIN)
    async def remove(self, given: Named) -> None:
        """Remove a workload. The host that runs it ends it."""
        await self._store.remove(given.name)

    @operation("POST", "/workloads/{name}/start", Role.OPERATE)
    async def start(self, given: ToStart) -> Workload:
        """Have a workload run."""
        return await self._store.start(given.name, given.host, given.force)

    @operation("POST", "/workloads/{name}/stop", Role.OPERATE)
    async def stop(self, given: Named) -> Workload:
        """Have a workload end, and stay so."""
        return await self._store.stop(given.name)

    @operation("POST", "/workloads/{name}/restart", Role.OPERATE)
    async def restart(self, given: Named) -> Workload:
        """Have a workload end, and start anew."""
        return await self._store.restart(given.name)

    @operation("POST", "/workloads/{name}/move", Role.OPERATE)
    async def move(self, given: ToMove) -> Workload:
        """Have a workload end, and start on another host."""
        return await self._store.move(given.name, given.host)

    @operation("GET", "/drained", Role.READ)
    async def drained(self, given: Nothing) -> list[str]:
        """List the hosts that are drained of workloads."""
        return await drained_hosts(self._agent)

    @operation("POST", "/drain", Role.OPERATE)
    async def drain(self, given: ToDrain) -> list[WorkloadInfo]:
        """Move all workloads off a host, and start none there. Fails if one can't leave, or is killed."""
        return await drain(self._agent, given.node, given.timeout_s)

    @operation("POST", "/undrain", Role.OPERATE)
    async def undrain(self, given: ToUndrain) -> None:
        """Let a drained host run workloads again."""
        await undrain(self._agent, given.node)

    @operation("GET", "/workloads/{name}/logs", Role.OPERATE)
    async def logs(self, given: OfLog) -> WorkloadLog:
        """Show what a workload has written last: up to 256 KiB from this host, or 32 KiB from another."""
        if not given.host and (text := self._supervisor.output(given.name)) is not None:
            return WorkloadLog(text, self._supervisor.other_host(given.name))
        await self._store.get(given.name)
        if not (host := given.host or (await self._store.last_run(given.name)).host):
            raise Refused(404, "not_here", f"{given.name} has written nothing: it has not run yet")
        return WorkloadLog(await fetch_log(self._agent, given.name, host), host=host)
