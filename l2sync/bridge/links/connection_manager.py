"""The interface that dialers and listeners use to reach `Links`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

import zmq

from l2sync.schema.overlay import OverlaySecret

from .base import Caller
from .connection import Connection
from .handshake import Connect, Hello


class ConnectionManager(Protocol):
    """The owner of all connections. `Links` implements it."""

    context: zmq.Context[zmq.Socket[bytes]]
    secrets: tuple[OverlaySecret, ...]

    def hello(self) -> Connect:
        """This gate's handshake message."""

    def rejection_reason(self, hello: Hello) -> str | None:
        """Why a link with this gate is refused; None if it is accepted."""

    def add_connection(
        self, hello: Hello, key: str, send: Callable[[bytes], bool], close: Callable[[], None]
    ) -> Connection:
        """Create and register the connection to a gate whose handshake was accepted."""

    def remove_connection(self, connection: Connection) -> None:
        """Unregister a closed connection."""

    def flush(self) -> None:
        """Flush the connections that have something to send."""

    def is_gate_key(self, key: str) -> bool:
        """Whether a public key is one of the cluster's gates."""

    def is_authorized(self, key: str) -> bool:
        """Whether a public key is one of the gates, or of their clients."""

    async def handle_json(self, message: bytes, caller: Caller) -> bytes:
        """The reply to a JSON message."""
