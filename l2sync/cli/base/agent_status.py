"""The agent's status, made safe for a terminal."""

from __future__ import annotations

import msgspec

from l2sync.client.blocking import Client
from l2sync.schema.requests import StatusQuery
from l2sync.schema.status import Status

from .output import printable


def ask_status(client: Client) -> Status:
    """Ask the agent for its status, with all texts printable. Raises RequestFailed, NoAgent."""
    return printable_status(client.ask(StatusQuery(), Status))


def printable_status(status: Status) -> Status:
    """The status with all texts as they may be shown on a terminal."""
    return msgspec.convert(_printable(msgspec.to_builtins(status)), Status)


def _printable(value: object) -> object:
    if isinstance(value, str):
        return printable(value)
    if isinstance(value, dict):
        return {_printable(key): _printable(each) for key, each in value.items()}
    return [_printable(each) for each in value] if isinstance(value, list | tuple) else value
