"""The route of the quorum's messages: `POST /_clusterc/<cluster>/<verb>`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TypeAlias

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from l2sync.consensus.foreign import is_foreign
from l2sync.consensus.messages import Envelope
from l2sync.gate.http.auth import Caller

from .codec import VERBS, BadRequest, read_request, write_answer

_METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS")

AnswerFunction: TypeAlias = Callable[[str, Envelope], Awaitable[Envelope | None]]
"""Passes a request to the member of the cluster with this name, and returns the member's answer.

None: there was none in time. Raises UnknownCluster.
"""

GroupFunction: TypeAlias = Callable[[Caller, str, bytes], Awaitable[Response | None]]
"""Answers a request to a group whose master may be another program. It gets the caller, the verb and the body.

None: the request is for a quorum of ours with the same name. Raises BadRequest.
"""


class UnknownCluster(Exception):
    """There is no member of this cluster here."""


def consensus_routes(answer: AnswerFunction, groups: Mapping[str, GroupFunction] | None = None) -> list[Route]:
    """The routes for a member behind ``answer``, and for groups by their names.

    The statuses are those of the program (docs/compat/clusterconsensus.md).
    """

    async def take(request: Request) -> Response:
        if not request.state.caller.is_host:
            return PlainTextResponse("only hosts may send this\n", 403)
        cluster, _, verb = request.path_params["place"].rpartition("/")
        if request.method != "POST" or verb not in VERBS:
            return Response(status_code=400)
        return await reply(request.state.caller, cluster, verb, await request.body())

    async def reply(caller: Caller, cluster: str, verb: str, body: bytes) -> Response:
        try:
            if groups and cluster in groups and (response := await groups[cluster](caller, verb, body)):
                return response
            envelope = read_request(verb, body)
            if not may_say(caller, envelope):
                return PlainTextResponse("this host may not speak for that member\n", 403)
            answered = await answer(cluster, envelope)
        except BadRequest as error:
            return _json(error.body, error.status)
        except UnknownCluster:
            return PlainTextResponse("404 page not found\n", 404)
        if answered is None:
            return _json(BadRequest("ERR_CALL", "the member has not answered in time").body, 500)
        return _json(write_answer(answered), 200)

    return [Route("/_clusterc/{place:path}", take, methods=list(_METHODS))]


def may_say(caller: Caller, envelope: Envelope) -> bool:
    """Whether the caller may send this. A foreign member speaks for itself only."""
    if caller.trusted:
        return True
    return is_foreign(envelope.sender) and not envelope.group and envelope.sender.address in ("", *caller.addresses)


def _json(body: bytes, status: int) -> Response:
    return Response(body, status, media_type="application/json")
