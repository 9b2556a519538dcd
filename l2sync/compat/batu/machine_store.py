"""Declares, changes and controls workloads for clients of the management API, which know them as VMs by their ids."""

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

from .arguments import Refusal, split_command
from .group import has_quorum
from .machines import machine_of, stats_of, workload_of

_NOT_IN_NAMES = re.compile(r"[^\w .@+-]")
_LONGEST_NAME = 50
_STOP = ("stop", "shutdown", "halt")
_RESTART = ("reboot", "reset")
ACTIONS = ("start", *_STOP, *_RESTART, "restore")


class MachineStore:
    """All methods raise Refusal, RequestFailed and NoAgent."""

    def __init__(self, agent: TrioClient) -> None:
        self._agent = agent
        self._workloads = WorkloadStore(agent)

    async def all(self) -> list[dict[str, Any]]:
        """All VMs. There are none as long as there is no quorum."""
        try:
            return [machine_of(one) for one in (await self._workloads.all()).values()]
        except RequestFailed:
            if has_quorum(await self._agent.ask(QuorumStatusQuery(), QuorumInfo)):
                raise
            return []

    async def find(self, word: object) -> Workload:
        """The VM with this id; if there is none, the one with this name, or with this nickname."""
        known = (await self._workloads.all()).values()
        for kind in range(3):
            found = [one for one in known if _names(one)[kind] == str(word)]
            if len(found) == 1:
                return found[0]
            if found:
                raise Refusal(f"{len(found)} VMs are called {word}: give the id of one", 409)
        raise Refusal(f"there is no VM {str(word)[:_LONGEST_NAME]}", 404)

    async def add(self, told: Any) -> None:
        """Declare a VM. Several may have the same nickname."""
        trees = (await self._agent.ask(StatusQuery(), Status)).trees
        # These clients know of no trees, and a VM must not start from an old image. So it belongs to the only tree.
        new = workload_of(told, "vm", trees[0].name if len(trees) == 1 else "")
        wish = _NOT_IN_NAMES.sub("-", str(new.extra["nickname"])).strip(" .@+-")[:_LONGEST_NAME] or new.name
        taken = await self._workloads.all()
        number = 1
        while True:
            name = wish if number == 1 else f"{wish}-{number}"
            number += 1
            if name in taken:
                continue
            try:
                await self._workloads.add(replace(new, name=name))
                return
            except RequestFailed as error:
                if error.code != "exists":
                    raise

    async def update(self, told: Any) -> None:
        """Replace what a client has declared. What runs goes on."""
        new = workload_of(told, "vm", "")
        before = await self.find(told.get("id"))

        def change(old: Workload) -> Workload:
            tree = new.tree if "tree" in told else old.tree
            wish = {"wanted": old.wanted, "host": old.host, "forced": old.forced, "generation": old.generation}
            return replace(new, tree=tree, **wish)

        await self._workloads.change(before.name, change)

    async def delete(self, where: Any) -> None:
        """Delete the VMs with this id, or with this nickname. It is no error if there are none."""
        if not isinstance(where, dict) or not (where.keys() & {"id", "nickname"}):
            raise Refusal("give the id or the nickname of the VM")
        for one in (await self._workloads.all()).values():
            machine = machine_of(one)
            if all(str(machine.get(name)) == str(value) for name, value in where.items()):
                await self._workloads.remove(one.name)

    async def stats(self, word: str) -> dict[str, Any]:
        """What a VM does now, and what it uses."""
        number = (await self.find(word)).number
        found = [one for one in await list_workloads(self._agent, time.time()) if one.workload.number == number]
        if not found:
            raise Refusal(f"there is no VM {word}", 404)  # it was deleted just now
        return stats_of(found[0])

    async def control(self, action: str, word: str) -> None:
        """Do one of ``ACTIONS``. The host that runs the VM obeys within seconds."""
        found = await self.find(word)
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
        if machine.tree not in [one.name for one in trees]:
            raise Refusal(f"{machine.name} has no tree on this host from which something could be restored", 409)
        await self._agent.ask(RestoreQuery(Named(b"/", word=machine.tree.encode())), object)


def _names(workload: Workload) -> tuple[object, ...]:
    """What clients call it: its id first, because no other VM has the same."""
    return str(workload.number), workload.name, workload.extra.get("nickname")


def action_of(command: str) -> tuple[str, str] | None:
    """What a command line does with which VM, such as ``./reboot 1``; None: it is something else. Raises Refusal.

    Clients name the scripts of the existing server: ``/etc/batu/control/start.sh 1``.
    """
    match split_command(command):
        case [program, word] if (action := program.rpartition("/")[2].removesuffix(".sh")) in ACTIONS:
            return action, word
    return None
