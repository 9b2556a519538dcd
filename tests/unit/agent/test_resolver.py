"""Host name lookups, and the client of the resolver service."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from l2sync.agent.host.resolver import ask_resolver, resolve


def lookup(place: Path, reply: bytes) -> list[str]:
    with ThreadPoolExecutor(1) as pool, socket.create_server(f"{place}/s", family=socket.AF_UNIX) as server:
        result = pool.submit(ask_resolver, "web1", place / "s")
        with server.accept()[0] as client:
            assert client.recv(100) == b"web1\n"
            client.sendall(reply)
        return result.result()


def test_each_address_of_a_complete_line_counts_once(tmp_path: Path) -> None:
    reply = b"192.0.2.1   STREAM web1\n192.0.2.1   DGRAM\n\xff\n2001:db8::1 STREAM\n192.0.2.2"
    assert lookup(tmp_path, reply) == ["192.0.2.1", "2001:db8::1"]


def test_failures_are_os_errors_with_a_reason(tmp_path: Path) -> None:
    with pytest.raises(OSError, match="the name is unknown"):
        lookup(tmp_path, b"")
    with pytest.raises(OSError, match=r"l2sync-resolver\.socket does not answer"):
        ask_resolver("web1", tmp_path / "none")
    with pytest.raises(OSError, match="no valid host name"):
        resolve("a..b")
