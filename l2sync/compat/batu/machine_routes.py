"""batu's VM routes, ``/common/vm/*``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from starlette.requests import Request

from l2sync.gate.http.roles import Role, note

from .arguments import BatuError, read_fields, read_form, read_json
from .extra_commands import ExtraCommands
from .machine_store import ACTIONS, MachineStore, parse_action
from .responses import OK, BatuRoute


def machine_routes(machines: MachineStore, commands: ExtraCommands) -> list[BatuRoute]:
    """The VM routes. ``commands``: what clients may run besides the VM actions."""

    async def list_all(request: Request) -> Any:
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
        if (action := parse_action(command)) is None:
            known = f"this host runs no commands but {', '.join(ACTIONS)} with the id of a VM"
            raise BatuError(f"{known}, and those that allow_commands names; {command!r} is none", 403)
        await machines.control(*action)
        return OK

    async def restore(request: Request) -> Any:
        data = await _data(request)
        to, source = (data.get("to"), data.get("from")) if isinstance(data, dict) else (data, None)
        if source not in (None, to):
            raise BatuError("files of one VM are not copied to another: leave out 'from'", 403)
        await machines.control("restore", _required({"to": to}, "to"))
        return OK

    async def stats(request: Request) -> Any:
        return await machines.stats(_required(read_form(request.url.query), "vm_id"))

    return [
        BatuRoute("GET", "/common/vm/list", Role.READ, list_all),
        BatuRoute("GET", "/common/vm/stats", Role.READ, stats),
        BatuRoute("POST", "/common/vm/add", Role.ADMIN, add),
        BatuRoute("POST", "/common/vm/update", Role.ADMIN, update),
        BatuRoute("POST", "/common/vm/delete", Role.ADMIN, delete),
        BatuRoute("POST", "/common/vm/control", Role.OPERATE, control),
        BatuRoute("POST", "/common/vm/restore", Role.OPERATE, restore),
    ]


def _required(fields: Mapping[str, Any], name: str) -> Any:
    """The field's value. Raises Refusal if it is missing or empty, in words that clients know."""
    if not fields.get(name):
        raise BatuError(f'Parameter "{name}" require')
    return fields[name]


async def _data(request: Request) -> Any:
    data = read_json(_required(await read_fields(request), "data"))
    note(request, {"name": data.get("nickname"), **data} if isinstance(data, dict) else {"id": data})
    return data


async def _command(request: Request) -> str:
    """The command line of a request. In batu's specification ``data`` is the command; its server wants an object."""
    data = _required(await read_fields(request), "data")
    try:
        parsed = read_json(data)
    except BatuError:
        parsed = data
    command = parsed.get("command") if isinstance(parsed, dict) else parsed
    if not command or not isinstance(command, str):
        raise BatuError('"data.command" is not found')
    note(request, {"command": command})
    return command
