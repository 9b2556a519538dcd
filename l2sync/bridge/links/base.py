"""What the links offer to the other rooms of the overlay."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple, TypeAlias

from l2sync.bridge.coordinator.base import NotReached


class NoLink(NotReached):
    """A request has got no answer, because no host could be reached. The text says which."""


class Refused(NotReached):
    """The other host has refused a request. An answerer raises it; then `Links.request` does, too."""


Answerer: TypeAlias = Callable[[str, bytes], Awaitable[bytes]]
"""Answers the requests of one kind. Gets the asking host's name, and the body. It refuses by NotReached."""


class Caller(NamedTuple):
    """Who has sent a JSON message."""

    address: str
    """The IP address."""
    own: bool
    """Whether it has a key of the cluster."""


JsonHandler: TypeAlias = Callable[[bytes, Caller], Awaitable[bytes]]
"""Returns the reply to a JSON message."""


class Host(NamedTuple):
    """A host at the other end of a link, as it has introduced itself. Only the cluster's hosts get so far.

    Each of them could use another's name. So whoever relies on ``segment`` compares it with what the coordinator says.
    """

    link: int
    """The link's number. Numbers are not used again."""
    name: str
    segment: str
