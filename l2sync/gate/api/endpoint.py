"""Turns a request into what an operation takes, and its result into a response."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AsyncExitStack
from functools import cache
from typing import Any, TypeVar, get_args, get_origin, get_type_hints
from urllib.parse import parse_qsl

import msgspec
import trio
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from l2sync.base.decoders import json_decoder
from l2sync.base.field_values import field_value
from l2sync.client.errors import AgentError, RequestFailed
from l2sync.client.fair_limiter import FairLimiter
from l2sync.gate.http.roles import note

from .errors import Refused, json_response, refusal
from .event_stream import EventStream
from .operation import Operation

MAX_BODY = 128 << 10
"""The most bytes in the body of a request. The longest ones set a setting, whose value has up to 64 KiB."""
MAX_LARGE_REPLIES = 2
_T = TypeVar("_T")
_json: Callable[[bytes], Any] = json_decoder(Any)


class Endpoints:
    """Makes the endpoints of operations. They share the limits."""

    def __init__(self) -> None:
        self._large = FairLimiter(MAX_LARGE_REPLIES)

    def endpoint(self, operation: Operation) -> Callable[[Request], Awaitable[Response]]:
        """An endpoint that carries out this operation. If the client disconnects meanwhile, it is cancelled."""

        async def answer(request: Request) -> Response:
            try:
                given = await _given(operation, request)
                note(request, msgspec.structs.asdict(given))
                if operation.large:
                    return await self._answer_large(operation, given, request)
                return await _answer(operation, given, request)
            except Refused as error:
                return error.response()
            except RequestFailed as error:  # no turn for a large reply
                return refusal(error).response()
            except ClientDisconnect:
                return Response(status_code=400)

        return answer

    async def _answer_large(self, operation: Operation, given: object, request: Request) -> Response:
        """The answer holds one of the few turns until it is sent."""
        async with AsyncExitStack() as turn:
            await turn.enter_async_context(self._large.take())
            return _Held(await _answer(operation, given, request), turn.pop_all())


async def _given(operation: Operation, request: Request) -> msgspec.Struct:
    """What the operation takes. Raises Refused."""
    body = await _body(request)
    fields: dict[str, Any] = {name: request.path_params[name] for name in operation.in_path}
    if operation.gives is EventStream and (known := request.headers.get("last-event-id")):
        fields["after"] = known
    try:
        if operation.method == "POST":
            if body:
                _check_type(request)
            told = _json(body or b"{}")
            if not isinstance(told, dict):
                raise Refused(400, "bad_request", "the body must be a JSON object")
            return msgspec.convert(_with_values(operation.takes, _with_whole_numbers(told) | fields), operation.takes)
        fields = _query(request, operation.takes) | fields
        return msgspec.convert(_with_values(operation.takes, fields), operation.takes, strict=False)
    except (msgspec.DecodeError, ValueError) as error:
        raise Refused(400, "bad_request", f"{error}{_choices(operation.takes, str(error))}") from None


def _with_values(takes: type[msgspec.Struct], fields: dict[str, Any]) -> dict[str, Any]:
    """The fields with numbers for texts such as `30s`, and enum values in their case. Raises ValueError."""
    types, now = _field_types(takes), time.time()
    for name, value in fields.items():
        if isinstance(value, str) and name in types:
            try:
                fields[name] = field_value(name, types[name], value, now)
            except ValueError as error:
                raise ValueError(f"{error} - at `$.{name}`") from None
    return fields


@cache
def _field_types(takes: type[msgspec.Struct]) -> dict[str, Any]:
    return get_type_hints(takes)


def _choices(takes: type[msgspec.Struct], fault: str) -> str:
    """What a field may be, if it takes one of some words and was given another one."""
    for name, kind in _field_types(takes).items() if fault.startswith("Invalid enum value") else ():
        if fault.endswith(f"`$.{name}`"):
            return f"; it can be {', '.join(_words(kind))}"
    return ""


def _words(kind: object) -> Iterator[str]:
    for one in get_args(kind):
        if isinstance(one, str):
            yield one
        else:  # one of several types
            yield from _words(one)


async def _body(request: Request) -> bytes:
    body = bytearray()
    async for part in request.stream():
        body += part
        if len(body) > MAX_BODY:
            raise Refused(413, "too_large", f"a body has {MAX_BODY} bytes at the most")
    return bytes(body)


def _with_whole_numbers(told: dict[str, Any]) -> dict[str, Any]:
    """The same with 1 instead of 1.0. JSON knows no difference, and some programs write only the latter."""
    return {
        name: int(value) if isinstance(value, float) and value.is_integer() else value for name, value in told.items()
    }


def _check_type(request: Request) -> None:
    """Forms of other sites can't send JSON, so nothing else is taken."""
    kind = request.headers.get("content-type", "").partition(";")[0].strip().lower()
    if kind != "application/json":
        raise Refused(415, "not_json", "the body must be JSON: send it with Content-Type: application/json")


def _query(request: Request, takes: type[msgspec.Struct]) -> dict[str, Any]:
    """The parameters in the query. An array repeats its name, as OpenAPI's style `form` has it.

    Bytes that aren't UTF-8 become surrogates, as in Python's names of files.
    """
    query = request.scope["query_string"].decode("latin-1")
    pairs = parse_qsl(query, keep_blank_values=True, errors="surrogateescape", max_num_fields=64)
    fields, types = dict[str, Any](), _field_types(takes)
    for name, value in pairs:
        if get_origin(types.get(name)) is tuple:
            fields.setdefault(name, []).append(value)
        elif name in fields:
            raise Refused(400, "bad_request", "a parameter is given twice")
        else:
            fields[name] = value
    return fields


async def _answer(operation: Operation, given: object, request: Request) -> Response:
    result = await unless_gone(request, lambda: _act(operation, given))
    return result if isinstance(result, Response) else json_response(result)


async def _act(operation: Operation, given: object) -> object:
    """Carry it out. Raises Refused."""
    try:
        return await operation.act(given)
    except AgentError as error:
        raise refusal(error) from None
    except UnicodeEncodeError:
        raise Refused(400, "bad_request", "only paths may have bytes that aren't UTF-8") from None


async def unless_gone(request: Request, work: Callable[[], Awaitable[_T]]) -> _T:
    """The result of ``work``. It is cancelled if the client disconnects. Raises ClientDisconnect."""
    done: list[_T] = []
    failed: list[Refused] = []

    async def run() -> None:
        try:
            done.append(await work())
        except Refused as error:
            failed.append(error)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        while (await request.receive())["type"] != "http.disconnect":
            pass
        nursery.cancel_scope.cancel()
    if failed:
        raise failed.pop()  # an error that stayed in its own frame would be garbage in a circle
    if not done:
        raise ClientDisconnect
    return done[0]


class _Held(Response):
    """A response that gives back a turn when it is sent. Its connection limits how long that takes."""

    def __init__(self, response: Response, turn: AsyncExitStack) -> None:
        super().__init__(response.body, response.status_code, media_type=response.media_type)
        self.raw_headers = response.raw_headers
        self._turn = turn

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async with self._turn:
            await super().__call__(scope, receive, send)
