"""Derives the CURVE keys of client programs. They don't let anybody pose as a gate."""

from __future__ import annotations

import hmac

from zmq.utils import z85

from l2sync.schema.overlay import OverlaySecret

from .sockets import public_key


def client_secret(secret: OverlaySecret) -> bytes:
    """The secret key that all clients share."""
    return hmac.digest(secret.client, b"l2sync clients", "sha256")


def client_keys(secret: OverlaySecret) -> dict[str, str]:
    """The options that a client's socket needs, by ZeroMQ's names, and in its form (Z85)."""
    own = client_secret(secret)
    keys = {"curve_serverkey": public_key(secret.server), "curve_publickey": public_key(own), "curve_secretkey": own}
    return {option: z85.encode(key).decode() for option, key in keys.items()}
