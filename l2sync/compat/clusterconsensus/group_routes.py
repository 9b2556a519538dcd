"""HTTP handlers for mixed groups: the clusterconsensus protocol, and the routes that the CLI uses."""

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
from .group_messages import decode_group_request, encode_group_reply
from .mixed_group.key_values import addition, removal
from .routes import GroupHandler, may_send
from .schema import GroupChange

_decode_change = json_decoder(GroupChange)
_REASONS = {
    Fault.STATE: "no master has added this host to the group yet",
    Fault.MAJORITY: "no master has made the change in time; it may have been made all the same",
}


def group_handler(host: GroupHost) -> GroupHandler:
    """The handler of other members' requests to this group."""

    async def handle(caller: Caller, verb: str, body: bytes) -> Response | None:
        request = decode_group_request(verb, body)
        if request is None:
            return None
        if isinstance(request, Changes):
            reply = await host.handle_request("", request)
        elif not may_send(caller, request):
            return PlainTextResponse("the caller may not send messages for that member\n", 403)
        else:
            assert isinstance(request.message, Prepare | Accept | Start)
            # clusterconsensus names the sender only in prepare and start.
            alone = caller.addresses[0] if len(caller.addresses) == 1 else ""
            reply = await host.handle_request(request.sender.address or alone, request.message)
        if reply is None:
            raise BadRequest("ERR_CALL", "there are too many requests")
        status, content = encode_group_reply(host.address, reply)
        return Response(content, status, media_type="application/json")

    return handle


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
            body = _decode_change(await request.body())
            key = body.key.encode()
            encoded = removal(key) if body.value is None else addition(key, body.value.encode())
        except ValueError as error:
            return problem(400, "bad_request", str(error))
        fault = await host.change(encoded)
        return problem(503, "not_changed", _REASONS.get(fault, str(fault))) if fault else Response(status_code=204)

    path = "/l2sync/groups/{name}"
    return [
        Route(path, needs(Role.READ, show), methods=["GET"]),
        Route(path, needs(Role.ADMIN, change), methods=["POST"]),
    ]


def _unknown() -> Response:
    return problem(404, "unknown_group", "this host is in no group with this name: see groups in [gate]")
