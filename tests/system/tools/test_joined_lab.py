"""Segments that wide links join: what passes, how fast, and that nothing is left behind."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from l2sync.cli.demo.joined_lab import JoinedLab
from l2sync.cli.demo.lab import Host
from tests.rig.agents import PATIENCE_S, wait

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(os.geteuid() != 0 or shutil.which("ip") is None, reason="namespaces need root and iproute2"),
]


@pytest.fixture
def lab() -> Iterator[JoinedLab]:
    with JoinedLab([1, 1], delay=0.05, rate=8) as made:
        yield made


def sockets(one: Host, other: Host) -> tuple[socket.socket, socket.socket]:
    """Two UDP sockets in two hosts, each connected to the other."""
    made = []
    for host in (one, other):
        with host.entered():
            made.append(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        made[-1].bind((host.address, 7))
        made[-1].settimeout(PATIENCE_S)
    made[0].connect((other.address, 7))
    made[1].connect((one.address, 7))
    return made[0], made[1]


def test_a_packet_takes_the_delay_of_the_link_in_each_direction(lab: JoinedLab) -> None:
    near, far = sockets(*lab.hosts)
    begin = time.monotonic()
    near.send(b"there")
    assert far.recv(9) == b"there" and time.monotonic() - begin >= 0.05
    far.send(b"back")
    assert near.recv(9) == b"back" and time.monotonic() - begin >= 0.1


def retransmissions(connection: socket.socket) -> int:
    """tcpi_total_retrans. TCP repeats segments when the process that carries them stalls."""
    return struct.unpack_from("I", connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 104), 100)[0]


def test_the_link_has_its_rate_and_counts_its_bytes_in_each_direction(lab: JoinedLab) -> None:
    size = 1_000_000
    one, other = lab.hosts
    with other.entered():
        listening = socket.create_server((str(other.address), 9))
    with one.entered():
        sender = socket.create_connection((str(other.address), 9), timeout=PATIENCE_S)
    begin = time.monotonic()

    def send() -> None:
        sender.sendall(bytes(size))
        sender.shutdown(socket.SHUT_WR)

    sending = threading.Thread(target=send)
    sending.start()
    receiver, _ = listening.accept()
    got = 0
    while part := receiver.recv(65536):
        got += len(part)
    sending.join()
    # A megabyte takes a second at 8 Mbit/s
    assert got == size and time.monotonic() - begin > 0.95
    (link,) = lab.links
    assert size < link.sent_from(0) < 1.3 * size + 1500 * retransmissions(sender)
    assert 0 < link.sent_from(1) < 0.1 * size


def test_a_cut_link_drops_everything_until_it_is_mended(lab: JoinedLab) -> None:
    near, far = sockets(*lab.hosts)
    lab.link(1, 0).cut()
    near.send(b"lost")
    lab.link(0, 1).mend()
    # Orders are carried out in turn, but not at once
    far.settimeout(0.2)

    def arrives() -> bool:
        near.send(b"later")
        try:
            return far.recv(9) == b"later"
        except TimeoutError:
            return False

    assert wait(arrives)


def test_a_link_loses_packets_of_one_direction_alone(lab: JoinedLab) -> None:
    near, far = sockets(*lab.hosts)
    lab.links[0].set_from(0, loss=1)
    far.send(b"heard")
    assert near.recv(9) == b"heard"
    near.send(b"lost")
    far.settimeout(0.5)
    with pytest.raises(TimeoutError):
        far.recv(9)


def test_frames_stay_on_their_segment() -> None:
    with JoinedLab([2, 1]) as lab:
        assert [host.address for host in lab.hosts] == ["10.80.0.1", "10.80.0.2", "10.80.1.1"]
        with lab.hosts[0].entered():
            raw = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
        raw.bind(("eth0", 0))
        before = [segment.traffic() for segment in lab.segments]
        raw.send(b"\xff" * 6 + raw.getsockname()[4] + b"\x88\xb5" + bytes(100))
        assert wait(lambda: lab.segments[0].traffic()[1].received - before[0][1].received >= 114)
        assert lab.segments[1].traffic()[0].received == before[1][0].received


@pytest.mark.extended
def test_nothing_is_left_when_the_program_is_killed() -> None:
    script = (
        "import time; from l2sync.cli.demo.joined_lab import JoinedLab\n"
        "with JoinedLab([1, 1]) as lab:\n"
        "    print(lab.segments[0].name, flush=True); time.sleep(60)\n"
    )
    with subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE, text=True) as program:
        assert program.stdout is not None
        name = program.stdout.readline().strip()
        lines = subprocess.run(["ip", "netns", "pids", f"{name}-router"], capture_output=True, text=True, check=True)
        program.send_signal(signal.SIGKILL)
    # The lines end by themselves, and the next lab removes the namespaces
    assert lines.stdout and wait(lambda: not Path("/proc", lines.stdout.strip()).exists())
    with JoinedLab([1]):
        assert not list(Path("/run/netns").glob(f"{name}-*"))
