"""Who may connect: those that have a key of the cluster."""

from __future__ import annotations

import time

import zmq

from l2sync.schema.overlay import OverlaySecret

from .client_keys import client_secret
from .sockets import DOMAIN, public_key
from .trio_socket import TrioSocket

_PLACE = "inproc://zeromq.zap.01"
"""Where ZeroMQ asks (RFC 27, ZAP)."""
_PER_S = 100
"""The most handshakes in a second. The others try again."""


class Admission:
    """Answers ZeroMQ's questions who may connect. Without `run`, nobody may."""

    def __init__(self, context: zmq.Context[zmq.Socket[bytes]]) -> None:
        self._of_gates = self._of_clients = frozenset[str]()
        self._second, self._count = 0, 0
        socket = context.socket(zmq.REP)
        socket.set(zmq.LINGER, 0)
        socket.bind(_PLACE)
        self._socket = TrioSocket(socket, self._asked)
        self.run = self._socket.run

    def admit(self, secrets: tuple[OverlaySecret, ...]) -> None:
        """From now on, let in the gates and the clients that have a key of these secrets, and nobody else."""
        self._of_gates = frozenset(public_key(secret.client).hex() for secret in secrets)
        self._of_clients = frozenset(public_key(client_secret(secret)).hex() for secret in secrets)

    def knows(self, user: str) -> bool:
        """Whether this user's key is still one of the cluster's gates."""
        return user in self._of_gates

    def admits(self, user: str) -> bool:
        """Whether it is still one of its gates, or of their clients."""
        return user in self._of_gates or user in self._of_clients

    def _asked(self, message: list[zmq.Frame]) -> None:
        version, number, domain, _address, _identity, mechanism, *credentials = (frame.bytes for frame in message)
        ours = (
            domain == DOMAIN and mechanism == b"CURVE" and len(credentials) == 1 and self.admits(credentials[0].hex())
        )
        status, text = (b"200", b"OK") if ours else (b"400", b"unknown key")
        if ours and self._too_many():
            status, text = b"300", b"too many handshakes"  # so that the other side tries again
        user = credentials[0].hex().encode() if ours else b""
        self._socket.send([version, number, status, text, user, b""])

    def _too_many(self) -> bool:
        second = time.monotonic_ns() // 1_000_000_000
        self._count = self._count + 1 if second == self._second else 1
        self._second = second
        return self._count > _PER_S
