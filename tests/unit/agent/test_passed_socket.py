"""The socket that systemd passes in."""

from __future__ import annotations

import socket
import subprocess
import sys

from l2sync.agent.host.passed_socket import passed_udp_socket

ACTIVATED = ["sh", "-c", 'LISTEN_FDS=1 LISTEN_PID=$$ exec "$@" 3<&0 </dev/null', "sh"]
SESSIONS = """
import os
from l2sync.agent.host.passed_socket import passed_udp_socket
assert passed_udp_socket({port} + 1) is None
for _ in range(2):
    with passed_udp_socket({port}) as udp:
        assert udp.getsockname()[1] == {port}
assert not os.get_inheritable(3)
"""
STRANGER = """
import errno, socket
from l2sync.agent.host.passed_socket import passed_udp_socket
with passed_udp_socket({port}), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
    other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        other.bind(("127.0.0.1", {port}))
    except OSError as error:
        print(errno.errorcode[error.errno])
"""


def test_no_other_socket_can_share_its_port() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.bind(("127.0.0.1", 0))
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # as systemd does
        program = STRANGER.format(port=udp.getsockname()[1])
        assert subprocess.check_output([*ACTIVATED, sys.executable, "-c", program], stdin=udp) == b"EADDRINUSE\n"


def test_each_session_gets_the_socket_of_its_port() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.bind(("127.0.0.1", 0))
        port = udp.getsockname()[1]
        subprocess.run([*ACTIVATED, sys.executable, "-c", SESSIONS.format(port=port)], stdin=udp.fileno(), check=True)
        assert passed_udp_socket(port) is None, "nothing was passed to this process"
