"""Authenticates incoming connections by the cluster's keys (ZAP, ZeroMQ RFC 27)."""

from __future__ import annotations

import time

import zmq

from l2sync.schema.overlay import OverlaySecret

from .client_keys import client_secret
from .sockets import DOMAIN, public_key
from .trio_socket import TrioSocket

_ZAP_ENDPOINT = "inproc://zeromq.zap.01"
"""The endpoint to which ZeroMQ sends its authentication requests."""
_MAX_HANDSHAKES_PER_S = 100
"""The most handshakes in a second. The others try again."""


class ZapAuthenticator:
    """A ZAP handler that accepts the keys of the cluster's gates and clients. Nobody can connect without `run`."""

    def __init__(self, context: zmq.Context[zmq.Socket[bytes]]) -> None:
        self._gate_keys = self._client_keys = frozenset[str]()
        self._second, self._count = 0, 0
        socket = context.socket(zmq.REP)
        socket.set(zmq.LINGER, 0)
        socket.bind(_ZAP_ENDPOINT)
        self._socket = TrioSocket(socket, self._handle_request)
        self.run = self._socket.run

    def set_keys(self, secrets: tuple[OverlaySecret, ...]) -> None:
        """Accept only the gate keys and client keys of these secrets from now on."""
        self._gate_keys = frozenset(public_key(secret.client).hex() for secret in secrets)
        self._client_keys = frozenset(public_key(client_secret(secret)).hex() for secret in secrets)

    def is_gate_key(self, user: str) -> bool:
        """Whether a public key is a current key of the cluster's gates."""
        return user in self._gate_keys

    def is_authorized(self, user: str) -> bool:
        """Whether a public key is a current key of the gates, or of their clients."""
        return user in self._gate_keys or user in self._client_keys

    def _handle_request(self, message: list[zmq.Frame]) -> None:
        version, number, domain, _address, _identity, mechanism, *credentials = (frame.bytes for frame in message)
        authorized = (
            domain == DOMAIN
            and mechanism == b"CURVE"
            and len(credentials) == 1
            and self.is_authorized(credentials[0].hex())
        )
        status, text = (b"200", b"OK") if authorized else (b"400", b"unknown key")
        if authorized and self._is_rate_limited():
            status, text = b"300", b"too many handshakes"  # so that the other side tries again
        user = credentials[0].hex().encode() if authorized else b""
        self._socket.send([version, number, status, text, user, b""])

    def _is_rate_limited(self) -> bool:
        second = time.monotonic_ns() // 1_000_000_000
        self._count = self._count + 1 if second == self._second else 1
        self._second = second
        return self._count > _MAX_HANDSHAKES_PER_S
