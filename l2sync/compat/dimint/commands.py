"""Finds who answers a command, and turns each failure into an answer."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TypeAlias

import msgspec
import structlog

from l2sync.bridge.links.base import Caller
from l2sync.client.errors import AgentError

from .messages import UNAVAILABLE, WRONG, Refusal, command, encode, encode_refusal, refusal_of, unknown
from .zmtp import TOO_LONG, Message

Commands: TypeAlias = Mapping[str, Callable[[bytes, Caller], Awaitable[Mapping[str, object]]]]
"""Who answers which command. They get the whole message, and raise what `refusal_of` knows."""

FAULT = "the gate has failed to answer: see its log"
_NOTHING = encode({})


async def answer(message: bytes, caller: Caller, commands: Commands) -> bytes:
    """Answer a request. Whatever it is, there is an answer."""
    try:
        if (name := command(message)) not in commands:
            raise unknown(name, commands)
        return encode(await commands[name](message, caller))
    except (Refusal, msgspec.DecodeError, UnicodeDecodeError, AgentError) as error:
        return encode_refusal(refusal_of(error))
    except Exception as error:  # in one request, and all others go on
        structlog.get_logger().error("foreign_request_failed", client=caller.address, reason=str(error), exc_info=error)
        return encode_refusal(Refusal(UNAVAILABLE, FAULT))


async def answer_client(message: Message, caller: Caller, commands: Commands) -> Message:
    """Answer a message of a client. A socket of the kind REQ puts an empty part before it, and expects one."""
    if message == TOO_LONG:
        return (encode_refusal(Refusal(WRONG, "the message is too long")),)
    *before, request = message
    if before not in ([], [b""]):
        return (encode_refusal(Refusal(WRONG, f"a request has one part, and this has {len(message)}")),)
    return (*before, await answer(request, caller, commands))


async def answer_node(message: Message, caller: Caller, commands: Commands) -> Message | None:
    """Answer a message of a node; None: it expects no answer. One with two parts is an answer itself."""
    if len(message) == 2 and not _is_request(message[1], commands):
        return None
    told = await answer_client(message, caller, commands)
    return None if told[-1] == _NOTHING else told


def _is_request(part: bytes, commands: Commands) -> bool:
    try:
        return command(part) in commands
    except (msgspec.DecodeError, UnicodeDecodeError):
        return False
