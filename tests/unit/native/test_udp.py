"""The datagram loops, between two sockets in a network namespace."""

import errno
import socket
import struct
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.cli.demo.lab import Lab
from l2sync.link.udp.endpoint import pack_endpoint
from l2sync.link.udp.udp_socket import bind_udp
from l2sync.native.udp_twin import MAX_DATAGRAM, UDP_GRO, UDP_SEGMENT

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def sockets():
    with Lab(1) as lab:
        with lab.hosts[0].entered():
            Path("/proc/sys/net/ipv6/conf/lo/disable_ipv6").write_text("0")
            sender, receiver = bind_udp(7001), bind_udp(7002)
        with sender, receiver:
            yield sender, receiver


def frames(salt, size, count):
    return b"".join((bytes([salt]) * 27 + serial.to_bytes(6)).ljust(size, b".")[:size] for serial in range(count))


@settings(max_examples=40, deadline=None)
@given(
    runs=st.lists(st.tuples(st.integers(1, 900), st.integers(1, 20), st.integers(1, 64)), max_size=3),
    host=st.sampled_from(["127.0.0.1", "::1"]),
    gro=st.booleans(),
)
def test_runs_arrive_as_they_were_sent(native, sockets, runs, host, gro):
    (sender, receiver), buffer = sockets, memoryview(bytearray(4 * MAX_DATAGRAM))
    receiver.setsockopt(socket.SOL_UDP, UDP_GRO, gro)
    source, destination, content, wanted = pack_endpoint(host, 7001), pack_endpoint(host, 7002), b"", []
    for salt, (size, count, segments) in enumerate(runs):
        content += (run := frames(salt, size, count))
        assert native.send_datagrams(sender.fileno(), destination, run, size, segments) == (count, 0)
        wanted += [(source, count, size)] if size >= 35 else [(source, 1, size)] * count
    assert native.receive_datagrams(receiver.fileno(), buffer, 1024) == wanted
    assert buffer[: len(content)] == content


def test_a_shorter_last_segment_is_a_run_of_its_own(native, sockets):
    (sender, receiver), buffer = sockets, memoryview(bytearray(MAX_DATAGRAM))
    receiver.setsockopt(socket.SOL_UDP, UDP_GRO, 1)
    sender.sendto(b"", ("::1", 7002))
    sender.sendmsg([bytes(250)], [(socket.SOL_UDP, UDP_SEGMENT, struct.pack("=H", 100))], 0, ("::1", 7002))
    assert native.receive_datagrams(receiver.fileno(), buffer[1:], 9) == [], "no room for the longest datagram"
    assert native.receive_datagrams(receiver.fileno(), buffer, 1) == [], "an empty one counts against the limit"
    assert [run[1:] for run in native.receive_datagrams(receiver.fileno(), buffer, 1)] == [(2, 100), (1, 50)]


def test_errors_are_returned_and_bad_arguments_refused(native, sockets):
    fd, nowhere = sockets[0].fileno(), pack_endpoint("192.0.2.1", 7002)
    assert native.send_datagrams(fd, nowhere, bytes(80), 40, 2) == (0, errno.ENETUNREACH)
    for endpoint, size, segments in (nowhere[1:], 40, 1), (nowhere, 0, 1), (nowhere, 40, 0), (nowhere, 40, 65):
        with pytest.raises(ValueError, match="bounds"):
            native.send_datagrams(fd, endpoint, bytes(80), size, segments)
