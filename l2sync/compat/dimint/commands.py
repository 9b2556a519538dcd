"""Dispatches DiMint requests to their handlers, and turns each failure into an error reply."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TypeAlias

import msgspec
import structlog

from l2sync.bridge.links.base import Caller
from l2sync.client.errors import AgentError

from .messages import NOT_AVAILABLE, PARSE_ERROR, RequestError, as_request_error, command, encode, encode_error, unknown
from .zmtp import TOO_LONG, Message

Commands: TypeAlias = Mapping[str, Callable[[bytes, Caller], Awaitable[Mapping[str, object]]]]
"""The handlers by command. Each gets the whole message, and may raise what `as_request_error` converts."""

FAULT = "the gate has failed to answer: see its log"
_EMPTY_REPLY = encode({})


async def dispatch(message: bytes, caller: Caller, commands: Commands) -> bytes:
    """Call the handler of a request. Always returns a reply."""
    try:
        if (name := command(message)) not in commands:
            raise unknown(name, commands)
        return encode(await commands[name](message, caller))
    except (RequestError, msgspec.DecodeError, UnicodeDecodeError, AgentError) as error:
        return encode_error(as_request_error(error))
    except Exception as error:  # in one request, and all others go on
        structlog.get_logger().error("foreign_request_failed", client=caller.address, reason=str(error), exc_info=error)
        return encode_error(RequestError(NOT_AVAILABLE, FAULT))


async def handle_client_message(message: Message, caller: Caller, commands: Commands) -> Message:
    """The reply to a client's message. A REQ socket sends an empty delimiter part first, and expects one back."""
    if message == TOO_LONG:
        return (encode_error(RequestError(PARSE_ERROR, "the message is too long")),)
    *envelope, request = message
    if envelope not in ([], [b""]):
        return (encode_error(RequestError(PARSE_ERROR, f"a request has one part, and this has {len(message)}")),)
    return (*envelope, await dispatch(request, caller, commands))


async def handle_node_message(message: Message, caller: Caller, commands: Commands) -> Message | None:
    """The reply to a node's message; None if it expects none. A message of two parts may itself be a reply."""
    if len(message) == 2 and not _is_request(message[1], commands):
        return None
    reply = await handle_client_message(message, caller, commands)
    return None if reply[-1] == _EMPTY_REPLY else reply


def _is_request(part: bytes, commands: Commands) -> bool:
    try:
        return command(part) in commands
    except msgspec.DecodeError, UnicodeDecodeError:
        return False
