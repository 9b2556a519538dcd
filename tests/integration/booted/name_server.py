"""A DNS server for routed hosts."""

from __future__ import annotations

import socket
import socketserver
import struct
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from l2sync.cli.demo.lab import entered

NAME_SERVER = "10.90.0.254"
"""An address of the router of a `RoutedLab`."""
_HEADER_SIZE = 12
_NOERROR, _NXDOMAIN = 0x8180, 0x8183
_TYPE_A = b"\0\1"
_A_RECORD = struct.pack("!HHHIH", 0xC000 | _HEADER_SIZE, 1, 1, 0, 4)


@contextmanager
def name_server(router: str) -> Iterator[dict[str, list[str]]]:
    """Serve in a router's namespace. Yields the IPv4 addresses by name, for the caller to fill in."""
    records: dict[str, list[str]] = {}

    class Handler(socketserver.DatagramRequestHandler):
        def handle(self) -> None:
            self.wfile.write(_reply(self.rfile.read(), records))

    with entered(router):
        server = socketserver.UDPServer((NAME_SERVER, 53), Handler)
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield records
        finally:
            server.shutdown()


def _reply(query: bytes, records: Mapping[str, Sequence[str]]) -> bytes:
    labels, at = [], _HEADER_SIZE
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode())
        at += 1 + length
    name = ".".join(labels)
    addresses = records.get(name, ()) if query[at + 1 : at + 3] == _TYPE_A else ()
    header = query[:2] + struct.pack("!5H", _NOERROR if name in records else _NXDOMAIN, 1, len(addresses), 0, 0)
    return header + query[_HEADER_SIZE : at + 5] + b"".join(_A_RECORD + socket.inet_aton(one) for one in addresses)
