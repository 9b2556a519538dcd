"""HTTP for groups whose master may be another program: the written protocol, and what the `l2sync` commands use."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from l2sync.base.decoders import json_decoder
from l2sync.consensus.messages import Accept, Changes, Fault, Prepare, Start
from l2sync.gate.http.auth import Caller
from l2sync.gate.http.problems import problem
from l2sync.gate.http.roles import Role, needs

from .codec import BadRequest
from .group_host import GroupHost
from .group_messages import read_group_request, write_group_answer
from .mixed_group.key_values import addition, removal
from .routes import GroupFunction, may_say
from .schema import GroupChange

_change = json_decoder(GroupChange)
_REASONS = {
    Fault.STATE: "no master has added this host to the group yet",
    Fault.MAJORITY: "no master has made the change in time; it may have been made all the same",
}


def answer_function(host: GroupHost) -> GroupFunction:
    """What answers the messages of other members."""

    async def answer(caller: Caller, verb: str, body: bytes) -> Response | None:
        asked = read_group_request(verb, body)
        if asked is None:
            return None
        if isinstance(asked, Changes):
            reply = await host.answer("", asked)
        elif not may_say(caller, asked):
            return PlainTextResponse("this host may not speak for that member\n", 403)
        else:
            assert isinstance(asked.message, Prepare | Accept | Start)
            # The program names itself only as a candidate, and with its state.
            alone = caller.addresses[0] if len(caller.addresses) == 1 else ""
            reply = await host.answer(asked.sender.address or alone, asked.message)
        if reply is None:
            raise BadRequest("ERR_CALL", "there are too many requests")
        status, told = write_group_answer(host.address, reply)
        return Response(told, status, media_type="application/json")

    return answer


def command_routes(groups: Mapping[str, GroupHost]) -> list[Route]:
    """``/l2sync/groups/<name>``, for commands on this host (see `l2sync.compat.clusterconsensus.schema`)."""

    async def show(request: Request) -> Response:
        host = groups.get(request.path_params["name"])
        return _unknown() if host is None else Response(msgspec.json.encode(host.info()), media_type="application/json")

    async def change(request: Request) -> Response:
        host = groups.get(request.path_params["name"])
        if host is None:
            return _unknown()
        try:
            told = _change(await request.body())
            key = told.key.encode()
            wanted = removal(key) if told.value is None else addition(key, told.value.encode())
        except ValueError as error:
            return problem(400, "bad_request", str(error))
        fault = await host.change(wanted)
        return problem(503, "not_changed", _REASONS.get(fault, str(fault))) if fault else Response(status_code=204)

    path = "/l2sync/groups/{name}"
    return [
        Route(path, needs(Role.READ, show), methods=["GET"]),
        Route(path, needs(Role.ADMIN, change), methods=["POST"]),
    ]


def _unknown() -> Response:
    return problem(404, "unknown_group", "this host is in no group with this name: see groups in [gate]")
