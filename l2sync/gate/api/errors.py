"""Errors as the API tells them: a status, and JSON with a stable code and a text for people."""

from __future__ import annotations

import msgspec
from starlette.responses import Response

from l2sync.client.errors import AgentError, RequestFailed

_STATUSES = {
    "bad_request": 409,  # its form is right, or it would not have come so far
    "unknown_tree": 404,
    "unknown_deployment": 404,
    "unknown_host": 404,
    "outside": 404,
    "failed": 409,
    "not_held": 409,
    "not_reloaded": 409,
    "changed": 409,
    "exists": 409,
    "not_found": 404,
    "not_here": 404,
    "timeout": 409,
}
"""The statuses of the agent's codes. All others are 503: the same request may succeed later."""


class ErrorInfo(msgspec.Struct, frozen=True):
    """What is wrong. The code is stable, the text is for people."""

    code: str
    text: str


class Refused(Exception):
    """A request can't be met."""

    def __init__(self, status: int, code: str, text: str) -> None:
        super().__init__(text)
        self.status, self.code, self.text = status, code, text

    def as_json(self) -> bytes:
        """The same as an `ErrorInfo`."""
        return msgspec.json.encode(ErrorInfo(self.code, self.text))

    def response(self) -> Response:
        """What the client gets."""
        return json_response(self.as_json(), self.status)


def refusal(error: AgentError) -> Refused:
    """The same error for a client of the API."""
    if isinstance(error, RequestFailed):
        return Refused(_STATUSES.get(error.code, 503), error.code, str(error))
    return Refused(503, "no_agent", str(error))


def json_response(data: object, status: int = 200) -> Response:
    """An answer as JSON (bytes: it is JSON already). No cache may keep it, because it tells how things are now."""
    body = data if isinstance(data, bytes) else msgspec.json.encode(data)
    return Response(body, status, {"Cache-Control": "no-store"}, "application/json")
