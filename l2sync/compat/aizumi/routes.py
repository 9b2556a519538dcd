"""The only route of the message broker. It has a listener of its own."""

from __future__ import annotations

from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route

from l2sync.gate.api.endpoint import unless_gone
from l2sync.gate.api.errors import json_response
from l2sync.gate.http.roles import Role, needs

from .broker import Broker, Refusal, read_request


def broker_routes(broker: Broker) -> list[Route]:
    """``POST /``. The HTTP status is 200 for whatever is a request, and its answer has a code of its own."""

    async def respond(request: Request) -> Response:
        try:
            asked = read_request(await _body(request))
        except Refusal as error:
            return json_response(error.answer(), error.code)

        async def work() -> Response:
            try:
                return json_response(await broker.act(asked))
            except Refusal as error:
                return json_response(error.answer())

        try:
            return await unless_gone(request, work)
        except ClientDisconnect:
            return Response(status_code=400)  # to nobody

    return [Route("/", needs(Role.OPERATE, respond, routine=True), methods=["POST"])]


async def _body(request: Request) -> bytes:
    """Raises Refusal. A page of another site can send other types without asking, so only JSON is taken."""
    kind = request.headers.get("content-type", "").partition(";")[0].strip().lower()
    if kind != "application/json":
        raise Refusal(400, "send the request with Content-Type: application/json")
    try:
        # Not `request.body()`, which would keep it in memory for as long as the client waits for a message.
        return b"".join([part async for part in request.stream()])
    except HTTPException as error:  # it is too long
        raise Refusal(error.status_code, error.detail.strip()) from None
