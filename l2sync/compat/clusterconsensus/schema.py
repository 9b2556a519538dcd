"""The JSON bodies of ``/l2sync/groups/<name>``, by which the CLI reads and changes a mixed group."""

from __future__ import annotations

import msgspec


class GroupInfo(msgspec.Struct, frozen=True):
    """The response to GET: the group as this host sees it, and its settings."""

    name: str
    role: str
    """``master``, ``member``, or ``none``: no master has added this host yet."""
    address: str
    """The URL at which the others know this host."""
    instance: int
    master: str
    """The URL of the master; empty: there is none, or it is not known."""
    members: tuple[str, ...]
    behind: bool
    """Whether this host has missed changes, and waits for the whole state."""
    problems: dict[str, str]
    """Why members could not be reached, by URL."""
    values: dict[str, str]


class GroupChange(msgspec.Struct, frozen=True):
    """The body of POST: set a key, or delete it if there is no value. Answered with status 204, or 503 and a text."""

    key: str
    value: str | None = None
