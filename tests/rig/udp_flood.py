"""The junk of `flood` in UDP datagrams, for a lab whose agents use multicast.

`python -m tests.rig.udp_flood INTERFACE WAY MBIT SIZE ADDRESS`: ADDRESS is this host's. It sends to the group that it
has heard, with a TTL of 1. Frames have their member's source address, since the kernel drops all others.
"""

from __future__ import annotations

import random
import socket
import struct
import sys

from l2sync.frames.beacon import BEACON_MAGIC, BEACON_SIZE
from l2sync.frames.header import MAGIC

from .flood import flood, junk

BEACON_WAYS = ("beacons", "beacons/member", "calls")
"""beacons: forged ones from this host. beacons/member: the same with a member's source. calls: recorded beacons."""
HEADERS = 28
_MIXED = ("noise", "forged", "sessions", "replayed", *BEACON_WAYS)
_ETH_P_IP = 0x0800
_SOURCE, _DESTINATION, _PORTS, _PAYLOAD = slice(26, 30), slice(30, 34), slice(34, 38), 14 + HEADERS
"""Where an Ethernet frame has them."""
_MADE = 2048


def listen(raw: socket.socket) -> tuple[list[bytes], list[bytes]]:
    """Record some frames and beacons to the group, with all their headers. Raises TimeoutError."""
    frames, beacons = list[bytes](), list[bytes]()
    raw.settimeout(60)
    while len(frames) < 10 or not beacons:
        packet = raw.recv(1514)  # of datagrams that are yet to be segmented, the first
        if packet[0] & 1 and packet.startswith((MAGIC, BEACON_MAGIC), _PAYLOAD):
            (frames if packet.startswith(MAGIC, _PAYLOAD) else beacons).append(packet)
    raw.setblocking(True)
    return frames[-100:], beacons


def datagram(like: bytes, source: bytes, payload: bytes) -> bytes:
    """An Ethernet frame with the destination and the ports of a recorded one."""
    head = struct.pack(">BxH4xBB", 0x45, HEADERS + len(payload), 1, socket.IPPROTO_UDP)
    addresses = source + like[_DESTINATION]
    checksum = -int.from_bytes(head + addresses) % 0xFFFF  # RFC 1071
    udp = like[_PORTS] + struct.pack(">H2x", 8 + len(payload))
    return like[:6] + b"\2flood" + like[12:14] + head + checksum.to_bytes(2) + addresses + udp + payload


def udp_junk(way: str, frames: list[bytes], beacons: list[bytes], own: bytes, size: int, rng: random.Random) -> bytes:
    """Make one junk datagram. ``own``: this host's address."""
    way = rng.choice(_MIXED) if way == "mixed" else way
    like = rng.choice(beacons if way in BEACON_WAYS else frames)
    payload = like[_PAYLOAD:]
    if way not in BEACON_WAYS:
        payload = junk(way, [like[:14] + payload], size, rng)[14:]
    elif way != "calls":
        payload = payload[:8] + rng.randbytes(BEACON_SIZE - 8)
    return datagram(like, own if way in ("noise", "beacons", "calls") else like[_SOURCE], payload)


def main(interface: str, way: str, mbit: str, size: str, address: str) -> None:
    """Record datagrams, make junk from them, and send it after a line on stdin."""
    raw = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    raw.bind((interface, _ETH_P_IP))
    (frames, beacons), rng = listen(raw), random.Random(1)
    made = [udp_junk(way, frames, beacons, socket.inet_aton(address), int(size), rng) for _ in range(_MADE)]
    print(f"heard {len(frames)}", flush=True)
    sys.stdin.readline()
    flood(raw, made, float(mbit))


if __name__ == "__main__":
    main(*sys.argv[1:])
