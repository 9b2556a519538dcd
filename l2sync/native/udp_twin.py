"""The Python twins of udp.c: runs of frames as UDP datagrams, with segmentation offload (udp(7)).

An endpoint has 22 bytes: an IPv6 address or a mapped IPv4 address, the port, and the scope id.
"""

from __future__ import annotations

import socket  # noqa: TID251
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from .frame_run import HEADER_SIZE, LENGTH, SERIAL_AT, Buffer

ENDPOINT = struct.Struct(">16sHI")
MAPPED = bytes(10) + b"\xff\xff"
UDP_SEGMENT, UDP_GRO = 103, 104
MAX_SEGMENTS = 64
MAX_DATAGRAM = 1 << 16
_MAX_READS = 1024


@contextmanager
def _borrowed(fd: int) -> Iterator[socket.socket]:
    borrowed = socket.socket(fileno=fd)
    try:
        yield borrowed
    finally:
        borrowed.detach()


def send_datagrams(fd: int, endpoint: bytes, frames: Buffer, size: int, segments: int, /) -> tuple[int, int]:
    """Send adjacent frames of ``size`` bytes, up to ``segments`` of them in one call by `UDP_SEGMENT`.

    Returns how many were sent, and the errno that ended it, or 0.
    """
    if len(endpoint) != ENDPOINT.size or not 0 < size < MAX_DATAGRAM or not 0 < segments <= MAX_SEGMENTS:
        raise ValueError("an endpoint or size beyond its bounds")
    (host, port, scope), count = ENDPOINT.unpack(endpoint), len(frames) // size
    control = [(socket.SOL_UDP, UDP_SEGMENT, struct.pack("=H", size))]
    with _borrowed(fd) as udp:
        address: tuple[Any, ...] = socket.inet_ntop(socket.AF_INET6, host), port, 0, scope
        if udp.family == socket.AF_INET:
            address = socket.inet_ntoa(host[-4:]) if host.startswith(MAPPED) else address[0], port
        for sent in range(0, count, segments):
            part = frames[sent * size : min(sent + segments, count) * size]
            try:
                udp.sendmsg([part], control if len(part) > size else [], socket.MSG_DONTWAIT, address)
            except OSError as error:
                return sent, error.errno or 0
    return count, 0


def receive_datagrams(fd: int, buffer: memoryview, limit: int, /) -> list[tuple[bytes, int, int]]:
    """Receive waiting datagrams, each right after the one before, while `MAX_DATAGRAM` bytes are free.

    It ends at ``limit`` (up to 1024), but those that `UDP_GRO` has joined come together. Returns the runs: source,
    number of frames, and their size. The frames of a run agree in all of their header but the serial.
    """
    runs, at, limit = list[tuple[bytes, int, int]](), 0, min(limit, _MAX_READS)
    last: object = None
    with _borrowed(fd) as udp:
        while limit > 0 and len(buffer) - at >= MAX_DATAGRAM:
            try:
                length, control, _, address = udp.recvmsg_into([buffer[at:]], socket.CMSG_SPACE(4), socket.MSG_DONTWAIT)
            except OSError:
                break
            is_joined = control and control[0][:2] == (socket.SOL_UDP, UDP_GRO)
            segment = struct.unpack("=i", control[0][2])[0] if is_joined else max(length, 1)
            host = (MAPPED + socket.inet_pton(udp.family, address[0]))[-16:]
            source = ENDPOINT.pack(host, address[1], address[3] if udp.family == socket.AF_INET6 else 0)
            for start in range(at, at + length, segment):
                frame = buffer[start : min(start + segment, at + length)]
                before, last = last, (source, len(frame), bytes(frame[:SERIAL_AT]), bytes(frame[LENGTH]))
                earlier = runs.pop()[1] if last == before and len(frame) >= HEADER_SIZE else 0
                runs.append((source, earlier + 1, len(frame)))
            at, limit = at + length, limit - max(1, -(-length // segment))
    return runs
