"""The web UI of a demonstration, for a browser outside its namespaces.

The command opens the port in the machine's network, and a gate inherits it, as by socket activation. That gate looks
for the owners of connections in its own network namespace. So it knows no local user, and admits only the token.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Sequence
from typing import NoReturn

from l2sync.cli.base.exit_codes import Code, Failure
from l2sync.gate.http.tokens import new_token, write_tokens
from l2sync.system.listeners import listen
from l2sync.system.settings import SettingsError

from .nodes import POLL_S, DemoNode
from .play import LATER_S

GATE_PORT = 10000
"""The default port of a real gate. Commands and browsers must not find a demonstration there."""
_HOST = "127.0.0.1"


def open_port(port: int | None) -> socket.socket:
    """Listen on loopback, by default at a free port. Raises Failure."""
    if port is None:
        listener = socket.create_server((_HOST, 0))
        if listener.getsockname()[1] != GATE_PORT:
            return listener
        with listener:
            return open_port(None)
    try:
        return listen(f"{_HOST}:{port}")
    except SettingsError as error:
        raise Failure(f"{error}; choose another --port, or leave it out", Code.CONFIG) from None


def publish(node: DemoNode) -> str:
    """Serve the web UI by the gate of this node; returns its address, with a token. Raises Failure."""
    assert node.listener is not None
    # The role admin could declare workloads, which the demonstration does not need.
    text, token = new_token("operate", time.strftime("%Y-%m-%d"))
    node.tokens.write_bytes(write_tokens({"demo": token}))
    if node.gate is None:
        node.start_gate()
    deadline = time.monotonic() + LATER_S
    # The port can't be tried: this process may have left the machine's network.
    while b'"gate_started"' not in node.log.read_bytes():
        node.check_running()
        if time.monotonic() > deadline:
            raise Failure(f"the gate of {node.name} has not started after {LATER_S:.0f} s")
        time.sleep(POLL_S)
    return f"http://{_HOST}:{node.listener.getsockname()[1]}/#token={text}"


def watch(nodes: Sequence[DemoNode]) -> NoReturn:
    """Wait for a signal. Raises Failure if an agent or a gate ends."""
    while True:
        for node in nodes:
            node.check_running()
        time.sleep(0.5)
