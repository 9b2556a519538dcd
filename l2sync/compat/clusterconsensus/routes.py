"""The HTTP route of the clusterconsensus protocol: `POST /_clusterc/<cluster>/<verb>`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TypeAlias

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from l2sync.consensus.foreign import is_foreign
from l2sync.consensus.messages import Envelope
from l2sync.gate.http.auth import Caller

from .codec import VERBS, BadRequest, decode_request, encode_reply

_METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")

QuorumHandler: TypeAlias = Callable[[str, Envelope], Awaitable[Envelope | None]]
"""Passes a request to the local member of the named cluster, and returns its reply.

None: there was none in time. Raises UnknownCluster.
"""

GroupHandler: TypeAlias = Callable[[Caller, str, bytes], Awaitable[Response | None]]
"""Handles a request to a mixed group, given the caller, the verb and the body.

None: the request is for an l2sync quorum with the same name. Raises BadRequest.
"""


class UnknownCluster(Exception):
    """This host has no member of the named cluster."""


def consensus_routes(handle_quorum: QuorumHandler, groups: Mapping[str, GroupHandler] | None = None) -> list[Route]:
    """The routes for the local quorum member, and for mixed groups by name.

    The HTTP statuses are those of clusterconsensus (docs/compat/clusterconsensus.md).
    """

    async def endpoint(request: Request) -> Response:
        if not request.state.caller.is_host:
            return PlainTextResponse("only hosts may send this\n", 403)
        cluster, _, verb = request.path_params["place"].rpartition("/")
        if request.method != "POST" or verb not in VERBS:
            return Response(status_code=400)
        return await dispatch(request.state.caller, cluster, verb, await request.body())

    async def dispatch(caller: Caller, cluster: str, verb: str, body: bytes) -> Response:
        try:
            if groups and cluster in groups and (response := await groups[cluster](caller, verb, body)):
                return response
            envelope = decode_request(verb, body)
            if not may_send(caller, envelope):
                return PlainTextResponse("the caller may not send messages for that member\n", 403)
            reply = await handle_quorum(cluster, envelope)
        except BadRequest as error:
            return _json(error.body, error.status)
        except UnknownCluster:
            return PlainTextResponse("404 page not found\n", 404)
        if reply is None:
            return _json(BadRequest("ERR_CALL", "the member has not answered in time").body, 500)
        return _json(encode_reply(reply), 200)

    return [Route("/_clusterc/{place:path}", endpoint, methods=list(_METHODS))]


def may_send(caller: Caller, envelope: Envelope) -> bool:
    """Whether the caller may send this. A foreign member speaks for itself only."""
    if caller.trusted:
        return True
    return is_foreign(envelope.sender) and not envelope.group and envelope.sender.address in ("", *caller.addresses)


def _json(body: bytes, status: int) -> Response:
    return Response(body, status, media_type="application/json")
