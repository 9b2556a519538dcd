"""Strangers at the gate's port can't take its memory, or keep it from answering."""

from __future__ import annotations

import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

import pytest

from l2sync.agent.host.local_socket import MODE

pytestmark = [pytest.mark.root, pytest.mark.slow]
CLIENTS = 1000
STRANGER = 5
"""A user of this host without rights."""
HEAD = b"POST /_clusterc/web/accept HTTP/1.1\r\nHost: localhost\r\n"
HTTP2 = (
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
    + bytes.fromhex("000000 04 00 00000000")  # SETTINGS
    + bytes.fromhex("004000 01 00 00000001")  # HEADERS that go on in the next frame
    + bytes(1 << 14)
    + (bytes.fromhex("004000 09 00 00000001") + bytes(1 << 14)) * 30
)
MOST_BYTES = 120 << 20
MOST_PER_WAITING_CLIENT = 68 << 10
MOST_SECONDS = 0.02
"""The processor time that one stranger may cost."""


class Gate(NamedTuple):
    """``broker``: the port for clients of a message broker."""

    port: int
    broker: int
    process: subprocess.Popen[str]

    def memory(self) -> int:
        """The most bytes that the gate has ever had in memory."""
        (kilobytes,) = re.findall(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{self.process.pid}/status").read_text())
        return int(kilobytes) << 10

    def seconds(self) -> float:
        """The processor time that the gate has taken."""
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def connect(self, number: int) -> socket.socket:
        """A connection of somebody without rights, from one of many addresses."""
        address = f"127.1.0.{number % 250 + 1}", 0
        os.seteuid(STRANGER)
        try:
            return socket.create_connection(("127.0.0.1", self.port), timeout=60, source_address=address)
        finally:
            os.seteuid(0)


@pytest.fixture
def gate(tmp_path: Path) -> Iterator[Gate]:
    """A gate whose agent takes requests, and answers none."""
    config = tmp_path / "l2sync.toml"
    config.write_text('[gate]\nlisten = ["127.0.0.1:0"]\nbroker = ["127.0.0.1:0"]\n')
    place = tmp_path / "control.sock"
    with socket.socket(socket.AF_UNIX) as agent:
        agent.bind(str(place))
        place.chmod(MODE)
        agent.listen(100)
        command = [sys.executable, "-m", "l2sync.cli", "gate", "--config", config, "--socket", place]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
            assert process.stderr is not None
            lines = iter(process.stderr.readline, "")
            ports = next(found for line in lines if (found := re.findall(r"http://127\.0\.0\.1:(\d+)", line)))
            own, broker = map(int, ports)
            yield Gate(own, broker, process)
            process.send_signal(signal.SIGKILL)


@pytest.mark.system
@pytest.mark.parametrize(
    "sent",
    [
        b"GET / HT",
        HEAD + b"Content-Length: 1000000\r\n\r\n" + bytes(60_000),
        HEAD + b"X: " + b"x" * 100_000,
        HEAD + b"".join(b"X%d: %s\r\n" % (number, b"x" * 50) for number in range(2000)),
        HEAD + b"Transfer-Encoding: chunked\r\n\r\n" + b"1\r\nx\r\n" * 20_000,
        HTTP2,
    ],
    ids=["slow", "bodies", "a long header", "many headers", "tiny chunks", "endless headers of HTTP/2"],
)
def test_a_thousand_clients_take_little_memory_and_others_are_answered(gate: Gate, sent: bytes) -> None:
    with ExitStack() as opened:
        for number in range(CLIENTS):
            client = opened.enter_context(gate.connect(number))
            client.settimeout(0.001)
            with suppress(OSError):  # the gate closes some, and reads no more of others
                client.sendall(sent)
            if number % 200 == 199:
                _expect_page(gate)
    assert gate.memory() < MOST_BYTES
    assert gate.seconds() < CLIENTS * MOST_SECONDS


@pytest.mark.system
def test_a_thousand_clients_that_wait_for_messages_take_little_memory(gate: Gate) -> None:
    """They are root's, and the agent is silent.."""
    body = b'{"msg_type":"MSG_RECV_REQ","saddr":1,"daddr":5000,"wait_ms":60000}' + b" " * 20_000
    head = b"POST / HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n"
    _expect_page(gate)
    idle = gate.memory()
    with ExitStack() as opened:
        for number in range(CLIENTS):
            client = opened.enter_context(socket.create_connection(("127.0.0.1", gate.broker), timeout=60))
            client.sendall(head % len(body) + body)
            if number % 20 == 19:  # so that the gate has read all requests at the end
                _expect_page(gate)
        assert gate.memory() - idle < CLIENTS * MOST_PER_WAITING_CLIENT


def _expect_page(gate: Gate) -> None:
    """The time is not checked, because other tests may keep the machine busy."""
    with socket.create_connection(("127.0.0.1", gate.port), timeout=60) as client:
        client.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        assert b" 200 " in client.recv(100)
