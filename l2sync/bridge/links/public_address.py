"""Finds the address to publish for a listener that is bound to a wildcard address."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from contextlib import suppress

from l2sync.base.addresses import is_loopback, plain_address
from l2sync.system.own_address import own_address
from l2sync.system.settings import split_address


def public_address(listen: str, overlords: Iterable[str]) -> str | None:
    """The address and port at which others reach a listener; None: this host has no address yet.

    Of several addresses, it is the one from which this host reaches the overlords.
    """
    host, port = split_address(listen)
    if not plain_address(host).is_unspecified:
        return listen
    found = _source(socket.AF_INET6 if ":" in host else socket.AF_INET, overlords) or own_address([host])
    return found and (f"[{found}]:{port}" if ":" in found else f"{found}:{port}")


def _source(family: socket.AddressFamily, overlords: Iterable[str]) -> str | None:
    for overlord in overlords:
        with suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect(split_address(overlord))  # this chooses a route, and sends nothing
            if not is_loopback(source := str(probe.getsockname()[0])):
                return source
    return None
