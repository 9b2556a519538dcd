"""batu's VM operations, implemented on workloads."""

from __future__ import annotations

import re
import time
from typing import Any

from msgspec.structs import replace

from l2sync.client.errors import RequestFailed
from l2sync.client.trio_client import TrioClient
from l2sync.schema.quorum import QuorumInfo, QuorumStatusQuery
from l2sync.schema.requests import Named, RestoreQuery, StatusQuery
from l2sync.schema.status import Status
from l2sync.schema.workloads import Workload
from l2sync.workloads.store import WorkloadStore
from l2sync.workloads.view import list_workloads

from .arguments import BatuError, split_command
from .group import has_quorum
from .machines import to_machine, to_stats, with_record

_INVALID_NAME_CHARS = re.compile(r"[^\w .@+-]")
_MAX_NAME_LENGTH = 50
_STOP = ("stop", "shutdown", "halt")
_RESTART = ("reboot", "reset")
ACTIONS = ("start", *_STOP, *_RESTART, "restore")


class MachineStore:
    """Lists, declares and controls workloads as batu VMs. All methods raise BatuError, RequestFailed and NoAgent."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._workloads = WorkloadStore(agent)

    async def all(self) -> list[dict[str, Any]]:
        """All VMs. There are none as long as there is no quorum."""
        try:
            return [to_machine(workload) for workload in (await self._workloads.all()).values()]
        except RequestFailed:
            if has_quorum(await self._agent.ask(QuorumStatusQuery(), QuorumInfo)):
                raise
            return []

    async def find(self, key: object) -> Workload:
        """The VM with this id; if there is none, the one with this name, or with this nickname."""
        workloads = (await self._workloads.all()).values()
        for index in range(3):
            found = [workload for workload in workloads if _names(workload)[index] == str(key)]
            if len(found) == 1:
                return found[0]
            if found:
                raise BatuError(f"{len(found)} VMs are called {key}: give the id of one", 409)
        raise BatuError(f"there is no VM {str(key)[:_MAX_NAME_LENGTH]}", 404)

    async def add(self, data: Any) -> None:
        """Declare a VM. Several may have the same nickname."""
        trees = (await self._agent.ask(StatusQuery(), Status)).trees
        # These clients know of no trees, and a VM must not start from an old image. So it belongs to the only tree.
        new = with_record(Workload(name="vm", tree=trees[0].name if len(trees) == 1 else "", wanted="stopped"), data)
        base_name = (
            _INVALID_NAME_CHARS.sub("-", str(new.extra["nickname"])).strip(" .@+-")[:_MAX_NAME_LENGTH] or new.name
        )
        taken = await self._workloads.all()
        number = 1
        while True:
            name = base_name if number == 1 else f"{base_name}-{number}"
            number += 1
            if name in taken:
                continue
            try:
                await self._workloads.add(replace(new, name=name))
                return
            except RequestFailed as error:
                if error.code != "exists":
                    raise

    async def update(self, data: Any) -> None:
        """Change the fields of a VM's record without restarting it."""
        with_record(Workload(name="vm"), data)  # an invalid record is refused before an unknown id
        before = await self.find(data.get("id"))
        await self._workloads.change(before.name, lambda old: with_record(old, data))

    async def delete(self, where: Any) -> None:
        """Delete the VMs with this id, or with this nickname. It is no error if there are none."""
        if not isinstance(where, dict) or not (where.keys() & {"id", "nickname"}):
            raise BatuError("give the id or the nickname of the VM")
        for workload in (await self._workloads.all()).values():
            machine = to_machine(workload)
            if all(str(machine.get(name)) == str(value) for name, value in where.items()):
                await self._workloads.remove(workload.name)

    async def stats(self, key: str) -> dict[str, Any]:
        """A VM's state and resource usage."""
        number = (await self.find(key)).number
        found = [
            workload
            for workload in await list_workloads(self._agent, time.time())
            if workload.workload.number == number
        ]
        if not found:
            raise BatuError(f"there is no VM {key}", 404)  # it was deleted just now
        return to_stats(found[0])

    async def control(self, action: str, key: str) -> None:
        """Do one of ``ACTIONS``. The host that runs the VM obeys within seconds."""
        found = await self.find(key)
        if action == "restore":
            await self._restore(found)
        elif action in _STOP:
            await self._workloads.stop(found.name)
        elif action in _RESTART:
            await self._workloads.restart(found.name)
        else:
            await self._workloads.start(found.name)

    async def _restore(self, machine: Workload) -> None:
        """Bring back the files of its tree that were deleted together, as ``l2sync restore TREE`` does."""
        trees = (await self._agent.ask(StatusQuery(), Status)).trees
        if machine.tree not in [tree.name for tree in trees]:
            raise BatuError(f"{machine.name} has no tree on this host from which something could be restored", 409)
        await self._agent.ask(RestoreQuery(Named(b"/", word=machine.tree.encode())), object)


def _names(workload: Workload) -> tuple[object, ...]:
    """The keys that identify a VM, in order of precedence. Only the id is certain to be unique."""
    return str(workload.number), workload.name, workload.extra.get("nickname")


def parse_action(command: str) -> tuple[str, str] | None:
    """Parse a command such as ``./reboot 1`` into action and VM; None: it is no VM action. Raises BatuError.

    Clients name the scripts of batu: ``/etc/batu/control/start.sh 1``.
    """
    match split_command(command):
        case [program, key] if (action := program.rpartition("/")[2].removesuffix(".sh")) in ACTIONS:
            return action, key
    return None
