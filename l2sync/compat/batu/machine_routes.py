"""The routes about VMs, which are workloads."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from starlette.requests import Request

from l2sync.gate.http.roles import Role, note

from .answers import OK, ManagementRoute
from .arguments import Refusal, read_fields, read_form, read_json
from .extra_commands import ExtraCommands
from .machine_store import ACTIONS, MachineStore, action_of


def machine_routes(machines: MachineStore, commands: ExtraCommands) -> list[ManagementRoute]:
    """All of them. ``commands``: what clients may run beside the actions on VMs."""

    async def everything(request: Request) -> Any:
        return await machines.all()

    async def add(request: Request) -> Any:
        await machines.add(await _data(request))
        return OK

    async def update(request: Request) -> Any:
        await machines.update(await _data(request))
        return OK

    async def delete(request: Request) -> Any:
        fields = await read_fields(request)
        where = read_json(fields["data"]) if fields.get("data") else {"id": _required(fields, "id")}
        note(request, where if isinstance(where, dict) else {"id": where})
        await machines.delete(where)
        return OK

    async def control(request: Request) -> Any:
        command = await _command(request)
        if await commands.run(command):
            return OK
        if (asked := action_of(command)) is None:
            known = f"this host runs no commands but {', '.join(ACTIONS)} with the id of a VM"
            raise Refusal(f"{known}, and those that allow_commands names; {command!r} is none", 403)
        await machines.control(*asked)
        return OK

    async def restore(request: Request) -> Any:
        told = await _data(request)
        to, source = (told.get("to"), told.get("from")) if isinstance(told, dict) else (told, None)
        if source not in (None, to):
            raise Refusal("files of one VM are not copied to another: leave out 'from'", 403)
        await machines.control("restore", _required({"to": to}, "to"))
        return OK

    async def stats(request: Request) -> Any:
        return await machines.stats(_required(read_form(request.url.query), "vm_id"))

    return [
        ManagementRoute("GET", "/common/vm/list", Role.READ, everything),
        ManagementRoute("GET", "/common/vm/stats", Role.READ, stats),
        ManagementRoute("POST", "/common/vm/add", Role.ADMIN, add),
        ManagementRoute("POST", "/common/vm/update", Role.ADMIN, update),
        ManagementRoute("POST", "/common/vm/delete", Role.ADMIN, delete),
        ManagementRoute("POST", "/common/vm/control", Role.OPERATE, control),
        ManagementRoute("POST", "/common/vm/restore", Role.OPERATE, restore),
    ]


def _required(fields: Mapping[str, Any], name: str) -> Any:
    """The field's value. Raises Refusal if it is missing or empty, in words that clients know."""
    if not fields.get(name):
        raise Refusal(f'Parameter "{name}" require')
    return fields[name]


async def _data(request: Request) -> Any:
    told = read_json(_required(await read_fields(request), "data"))
    note(request, {"name": told.get("nickname"), **told} if isinstance(told, dict) else {"id": told})
    return told


async def _command(request: Request) -> str:
    """The command line. As it is written, ``data`` is the command itself; as the server has it, an object with it."""
    data = _required(await read_fields(request), "data")
    try:
        told = read_json(data)
    except Refusal:
        told = data
    command = told.get("command") if isinstance(told, dict) else told
    if not command or not isinstance(command, str):
        raise Refusal('"data.command" is not found')
    note(request, {"command": command})
    return command
