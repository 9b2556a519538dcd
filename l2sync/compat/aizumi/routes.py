"""aizumi's only HTTP route. It is served on a listener of its own."""

from __future__ import annotations

from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route

from l2sync.gate.api.endpoint import unless_gone
from l2sync.gate.api.errors import json_response
from l2sync.gate.http.roles import Role, needs

from .broker import Broker, BrokerError, decode_request


def broker_routes(broker: Broker) -> list[Route]:
    """``POST /``. Every well-formed request gets the HTTP status 200; the reply carries its own code."""

    async def respond(request: Request) -> Response:
        try:
            decoded = decode_request(await _body(request))
        except BrokerError as error:
            return json_response(error.reply(), error.code)

        async def work() -> Response:
            try:
                return json_response(await broker.handle(decoded))
            except BrokerError as error:
                return json_response(error.reply())

        try:
            return await unless_gone(request, work)
        except ClientDisconnect:
            return Response(status_code=400)  # to nobody

    return [Route("/", needs(Role.OPERATE, respond, routine=True), methods=["POST"])]


async def _body(request: Request) -> bytes:
    """Read the body. Raises BrokerError unless it is JSON: a cross-site page can send other types without preflight."""
    kind = request.headers.get("content-type", "").partition(";")[0].strip().lower()
    if kind != "application/json":
        raise BrokerError(400, "send the request with Content-Type: application/json")
    try:
        # Not `request.body()`, which would keep it in memory for as long as the client waits for a message.
        return b"".join([part async for part in request.stream()])
    except HTTPException as error:  # it is too long
        raise BrokerError(error.status_code, error.detail.strip()) from None
