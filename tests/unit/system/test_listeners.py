"""The gate's sockets, while its settings change."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import pytest

from l2sync.system.listeners import Listeners
from l2sync.system.settings import SettingsError


@pytest.fixture
def listeners() -> Iterator[Listeners]:
    one = Listeners(())
    yield one
    one.close()


def _open(listeners: Listeners, *addresses: str) -> list[socket.socket]:
    return listeners.open(addresses)


def _free_port() -> int:
    """A port that is free on all addresses. One that is free on 127.0.0.1 may be in TIME-WAIT on 127.0.0.2."""
    with socket.socket() as free:
        free.bind(("0.0.0.0", 0))
        return free.getsockname()[1]


def test_all_addresses_can_replace_the_loopback_address_at_the_same_port(listeners: Listeners) -> None:
    port = _free_port()
    (loopback,) = _open(listeners, f"127.0.0.1:{port}")
    with loopback:
        (everywhere,) = _open(listeners, f"0.0.0.0:{port}")  # the former one still has clients
    with everywhere, socket.create_connection(("127.0.0.1", port), timeout=5):
        everywhere.settimeout(5)
        everywhere.accept()[0].close()
        with pytest.raises(SettingsError, match="by another program, or by another gate"):
            _open(Listeners(()), f"127.0.0.1:{port}")


def test_ipv4_and_ipv6_can_have_the_same_port(listeners: Listeners) -> None:
    port = _free_port()
    for one in _open(listeners, f"0.0.0.0:{port}", f"[::]:{port}"):
        one.close()
