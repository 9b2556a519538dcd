"""The classic BPF program of the UDP socket. Strangers' datagrams are dropped before they take room in its buffer."""

from __future__ import annotations

import struct
from collections.abc import Collection

from l2sync.frames.beacon import BEACON_MAGIC, BEACON_SIZE

from .endpoint import Endpoint

# linux/bpf_common.h, linux/filter.h. The program sees a datagram from its UDP header on.
_LOAD_WORD, _LOAD_HALF, _LOAD_BYTE, _LOAD_LENGTH = 0x20, 0x28, 0x30, 0x80
_JUMP, _IF_EQUAL, _IF_SET, _RETURN = 0x05, 0x15, 0x45, 0x06
_IP_HEADER, _RANDOM = -0x100000, -0x1000 + 56
_PAYLOAD = 8
_IPV6_BIT = 0x20
_ACCEPT, _DROP = (_RETURN, 0, 0, -1), (_RETURN, 0, 0, 0)


def socket_filter(cluster_tag: bytes, sources: Collection[Endpoint] | None, sampling: int) -> bytes:
    """A program that accepts the cluster's datagrams from these sources (None: any), and short beacons from others.

    Of the latter it accepts one in ``sampling``, a power of two. It compares the last 32 bits of an address only.
    """
    program = [(_LOAD_WORD, 0, 0, _PAYLOAD + 4), (_IF_EQUAL, 1, 0, int.from_bytes(cluster_tag)), _DROP]
    if sources is not None:
        program += [(_LOAD_BYTE, 0, 0, _IP_HEADER), (_IF_SET, 2, 0, _IPV6_BIT)]
        program += [(_LOAD_WORD, 0, 0, _IP_HEADER + 12), (_JUMP, 0, 0, 1), (_LOAD_WORD, 0, 0, _IP_HEADER + 20)]
        for address in sorted({one[12:16] for one in sources}):
            program += [(_IF_EQUAL, 0, 1, int.from_bytes(address)), _ACCEPT]
        program += [(_LOAD_HALF, 0, 0, _PAYLOAD), (_IF_EQUAL, 1, 0, int.from_bytes(BEACON_MAGIC[:2])), _DROP]
        program += [(_LOAD_LENGTH, 0, 0, 0), (_IF_EQUAL, 1, 0, _PAYLOAD + BEACON_SIZE), _DROP]
        if sampling > 1:
            program += [(_LOAD_WORD, 0, 0, _RANDOM), (_IF_SET, 0, 1, sampling - 1), _DROP]
    return b"".join(struct.pack("=HBBI", code, yes, no, k & 0xFFFFFFFF) for code, yes, no, k in [*program, _ACCEPT])
