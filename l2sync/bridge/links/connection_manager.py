"""What dialers and listeners need of the links as a whole."""

from __future__ import annotations

from typing import Protocol

import zmq

from l2sync.schema.overlay import OverlaySecret

from .base import Caller
from .connection import Connection
from .introduction import Connect, Introduction


class ConnectionManager(Protocol):
    """Knows all connections. `l2sync.bridge.links.links.Links` is one."""

    context: zmq.Context[zmq.Socket[bytes]]
    secrets: tuple[OverlaySecret, ...]
    most_rate: int | None
    busy: set[Connection]
    """The connections that have to be flushed."""

    def introduction(self) -> Connect:
        """Who this gate is."""

    def objection(self, who: Introduction) -> str | None:
        """Why there can't be a link with this gate; None: there can."""

    def join(self, connection: Connection) -> None:
        """A connection is there."""

    def leave(self, connection: Connection) -> None:
        """It has ended."""

    def flush(self) -> None:
        """Flush the busy connections."""

    def knows(self, key: str) -> bool:
        """Whether a public key is one of the cluster's gates."""

    def admits(self, key: str) -> bool:
        """Whether it is one of its gates, or of their clients."""

    async def answer(self, message: bytes, caller: Caller) -> bytes | None:
        """The answer to a JSON message."""
