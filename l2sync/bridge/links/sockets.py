"""Creates and configures the ZeroMQ sockets between gates."""

from __future__ import annotations

import zmq
from zmq.utils import z85

from l2sync.schema.overlay import OverlaySecret
from l2sync.system.listeners import listen

DOMAIN = b"l2sync"
"""The ZAP domain of the listeners."""
_MAX_QUEUED = 2000
"""The high-water mark of ZeroMQ's queues. The link's window keeps them nearly empty, so this only bounds faults."""
_MAX_MESSAGE_BYTES = 128 << 10
HANDSHAKE_MS = 5000
_HEARTBEAT_MS, _HEARTBEAT_TIMEOUT_MS = 1000, 4000
_RECONNECT_MS, _MAX_RECONNECT_MS = 250, 4000


def public_key(secret: bytes) -> bytes:
    """The public key (32 bytes) to a secret one."""
    return bytes(z85.decode(zmq.curve_public(z85.encode(secret))))


def _set_limits(socket: zmq.Socket[bytes], address: str) -> None:
    socket.set(zmq.LINGER, 0)
    socket.set(zmq.IPV6, int(address.startswith("[")))
    socket.set(zmq.SNDHWM, _MAX_QUEUED)
    socket.set(zmq.RCVHWM, _MAX_QUEUED)
    socket.set(zmq.MAXMSGSIZE, _MAX_MESSAGE_BYTES)
    socket.set(zmq.HANDSHAKE_IVL, HANDSHAKE_MS)
    socket.set(zmq.HEARTBEAT_IVL, _HEARTBEAT_MS)  # so that a connection ends whose other side is gone without a word
    socket.set(zmq.HEARTBEAT_TIMEOUT, _HEARTBEAT_TIMEOUT_MS)
    socket.set(zmq.HEARTBEAT_TTL, _HEARTBEAT_TIMEOUT_MS)


def router_socket(context: zmq.Context[zmq.Socket[bytes]], secret: OverlaySecret, address: str) -> zmq.Socket[bytes]:
    """A ROUTER socket that accepts connections at an address."""
    socket = context.socket(zmq.ROUTER)
    _set_limits(socket, address)
    socket.set(zmq.ROUTER_MANDATORY, 1)  # an error tells that somebody has gone
    socket.set(zmq.CURVE_SERVER, 1)
    socket.set(zmq.ZAP_DOMAIN, DOMAIN)
    socket.set(zmq.ZAP_ENFORCE_DOMAIN, 1)  # otherwise ZeroMQ lets everybody in if it can't ask
    set_server_key(socket, secret)
    return socket


def set_server_key(socket: zmq.Socket[bytes], secret: OverlaySecret) -> None:
    """Set the key for addresses that are bound from now on."""
    socket.set(zmq.CURVE_SECRETKEY, secret.server)


def bind(socket: zmq.Socket[bytes], address: str) -> None:
    """Let others connect at an address. Raises SettingsError.

    ZeroMQ would list the interfaces first. The gate's unit forbids that, and then ZeroMQ aborts the process.
    """
    listener = listen(address)
    listener.setblocking(False)
    socket.set(zmq.USE_FD, listener.detach())
    socket.bind(f"tcp://{address}")


def dealer_socket(context: zmq.Context[zmq.Socket[bytes]], secret: OverlaySecret, address: str) -> zmq.Socket[bytes]:
    """A DEALER socket that connects to another gate at an address."""
    socket = context.socket(zmq.DEALER)
    _set_limits(socket, address)
    socket.set(zmq.IMMEDIATE, 1)  # nothing waits in it for a connection
    socket.set(zmq.RECONNECT_IVL, _RECONNECT_MS)
    socket.set(zmq.RECONNECT_IVL_MAX, _MAX_RECONNECT_MS)
    socket.set(zmq.CURVE_SERVERKEY, public_key(secret.server))
    socket.set(zmq.CURVE_PUBLICKEY, public_key(secret.client))
    socket.set(zmq.CURVE_SECRETKEY, secret.client)
    return socket
