"""The types and errors in the links' interface."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple, TypeAlias

from l2sync.bridge.coordinator.base import Unreachable


class NoLink(Unreachable):
    """A request got no reply, because no host could be reached. The text says which."""


class Refused(Unreachable):
    """The other host refused a request. A `RequestHandler` raises it, and then `Links.request` does too."""


RequestHandler: TypeAlias = Callable[[str, bytes], Awaitable[bytes]]
"""Handles the requests of one kind: (sender's name, body) to reply. Raises Unreachable to refuse."""


class Caller(NamedTuple):
    """The sender of a JSON message."""

    address: str
    """The IP address."""
    own: bool
    """Whether it has a key of the cluster."""


JsonHandler: TypeAlias = Callable[[bytes, Caller], Awaitable[bytes]]
"""Returns the reply to a JSON message."""


PacketHandler: TypeAlias = Callable[[bytes], None]
"""Handles the packets that one host sends."""


class Host(NamedTuple):
    """A host at the other end of a link, as its `Hello` describes it. Only the cluster's hosts get so far.

    Each of them could use another's name. So whoever relies on ``segment`` compares it with what the coordinator says.
    """

    link: int
    """The link's number. Numbers are not used again."""
    name: str
    segment: str
