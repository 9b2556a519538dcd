"""The filter in the kernel: a classic BPF program that accepts only frames of the cluster's sessions (decision 57).

All hosts' broadcasts reach the socket, and anybody can forge our headers. A frame that the filter drops costs no
wake-up, no copy and no room in the receive buffer. The program is assembled here by hand (linux/filter.h,
linux/bpf_common.h).
"""

from __future__ import annotations

import struct
from collections.abc import Collection, Sequence
from enum import Enum, auto
from typing import NamedTuple

from l2sync.link.base import ETHERNET_HEADER

MAGIC = b"L2"
VERSION_OFFSET = 2
CROSSED = 0x80
"""The flag in a frame's version that tells that a bridge has put it on the segment."""
KIND_OFFSET = 3
TAG_OFFSET = 4
TAG_SIZE = 4
SESSION_OFFSET = 13

_LOAD_WORD = 0x20  # BPF_LD | BPF_W | BPF_ABS
_LOAD_BYTE = 0x30  # BPF_LD | BPF_B | BPF_ABS
_LOAD_HALF = 0x28  # BPF_LD | BPF_H | BPF_ABS
_JUMP_EQUAL = 0x15  # BPF_JMP | BPF_JEQ | BPF_K
_JUMP_AT_LEAST = 0x35  # BPF_JMP | BPF_JGE | BPF_K
_JUMP = 0x05  # BPF_JMP | BPF_JA
_AND = 0x54  # BPF_ALU | BPF_AND | BPF_K
_RETURN = 0x06  # BPF_RET | BPF_K
_PACKET_TYPE = 0xFFFFF000 + 4  # SKF_AD_OFF + SKF_AD_PKTTYPE
_PACKET_OTHERHOST = 3  # 0 to 2: for this host, broadcast, multicast; above: not for us, or our own
_WHOLE_PACKET = 0x40000
_TYPE_OFFSET = 12

_FARTHEST = 255
"""The most instructions that a conditional jump can skip."""
_LEAF = 8
"""Up to so many sessions are compared one by one. Among more, there is a binary search."""
_MARK = 0x7FFFFFFF
"""Only the last 31 bits of a session are compared, because the kernel needs two instructions for larger numbers.

An invented session passes by chance once in 2^31 / 1024 frames. An attacker can use a session that he has seen anyway.
"""

Instruction = tuple[int, int, int, int]
"""A `struct sock_filter`: operation, distance of the jump if true, distance if false, operand."""
_ACCEPT: Instruction = (_RETURN, 0, 0, _WHOLE_PACKET)
_REJECT: Instruction = (_RETURN, 0, 0, 0)


class Sieve(NamedTuple):
    """Which frames of the cluster are accepted, and by which socket."""

    apart: bytes = b""
    """The unhurried kinds (with their flag), which must not wake the agent."""
    anybody: bytes = b""
    """The kinds with which nodes join. They are accepted from any session."""
    sessions: Collection[int] | None = None
    """The sessions whose other frames are accepted. None: all sessions."""
    crossed: bool = True
    """Whether frames that a bridge has put on the segment are accepted."""


_ALL = Sieve()


class Port(Enum):
    """The sockets of a link, each with a filter of its own."""

    MAIN = auto()
    """Frames that wake the agent."""
    APART = auto()
    """Unhurried frames of known sessions."""
    STRANGERS = auto()
    """Unhurried frames of unknown sessions. They may come from nodes that have yet to meet this one."""


def instructions(ethertype: int, cluster_tag: bytes, sieve: Sieve = _ALL, port: Port = Port.MAIN) -> list[Instruction]:
    """Build the filter of one socket.

    It accepts frames with our EtherType, magic and cluster tag, which are for this host and not sent by it, as far as
    ``sieve`` assigns them to ``port``. Raises ValueError for a tag of the wrong length.
    """
    if len(cluster_tag) != TAG_SIZE:
        raise ValueError(f"a cluster tag has {TAG_SIZE} bytes, not {len(cluster_tag)}")
    checks: list[tuple[int, int, int, int, bool]] = [
        (_LOAD_WORD, _PACKET_TYPE, _JUMP_AT_LEAST, _PACKET_OTHERHOST, False),
        (_LOAD_HALF, _TYPE_OFFSET, _JUMP_EQUAL, ethertype, True),
        (_LOAD_HALF, ETHERNET_HEADER, _JUMP_EQUAL, int.from_bytes(MAGIC), True),
        (_LOAD_WORD, ETHERNET_HEADER + TAG_OFFSET, _JUMP_EQUAL, int.from_bytes(cluster_tag), True),
    ]
    if not sieve.crossed:
        checks.append((_LOAD_BYTE, ETHERNET_HEADER + VERSION_OFFSET, _JUMP_AT_LEAST, CROSSED, False))
    # The two return instructions come before the search for a session, because a conditional jump skips at most 255
    # instructions, and only forward.
    kinds = 1 + len(sieve.apart) + (len(sieve.anybody) if port is Port.MAIN else 0) + 1
    accept = 2 * len(checks) + kinds
    reject, search = accept + 1, accept + 2
    program: list[Instruction] = []
    for load, offset, jump, operand, go_on_if in checks:
        program.append((load, 0, 0, offset))
        away = reject - len(program) - 1
        program.append((jump, 0, away, operand) if go_on_if else (jump, away, 0, operand))
    program.append((_LOAD_BYTE, 0, 0, ETHERNET_HEADER + KIND_OFFSET))
    for kind in sieve.apart:
        program.append((_JUMP_EQUAL, (reject if port is Port.MAIN else search) - len(program) - 1, 0, kind))
    if port is Port.MAIN:
        for kind in sieve.anybody:
            program.append((_JUMP_EQUAL, accept - len(program) - 1, 0, kind))
    program.append((_JUMP, 0, 0, (search if port is Port.MAIN else reject) - len(program) - 1))
    program += [_ACCEPT, _REJECT]
    if sieve.sessions is None:
        return [*program, _REJECT if port is Port.STRANGERS else _ACCEPT]
    program += [(_LOAD_WORD, 0, 0, ETHERNET_HEADER + SESSION_OFFSET + 4), (_AND, 0, 0, _MARK)]
    marks = sorted({session & _MARK for session in sieve.sessions})
    return program + (_search(marks, _REJECT, _ACCEPT) if port is Port.STRANGERS else _search(marks, _ACCEPT, _REJECT))


def _search(marks: Sequence[int], found: Instruction, missing: Instruction) -> list[Instruction]:
    """Build a binary search for the accumulator's value. ``marks`` are sorted."""
    if len(marks) <= _LEAF:
        tests = [(_JUMP_EQUAL, len(marks) - at, 0, mark) for at, mark in enumerate(marks)]
        return [*tests, missing, found]
    middle = len(marks) // 2
    below, above = _search(marks[:middle], found, missing), _search(marks[middle:], found, missing)
    if len(below) <= _FARTHEST:
        return [(_JUMP_AT_LEAST, len(below), 0, marks[middle]), *below, *above]
    return [(_JUMP_AT_LEAST, 0, 1, marks[middle]), (_JUMP, 0, 0, len(below)), *below, *above]


def assemble(program: list[Instruction]) -> bytes:
    """Convert a program to the kernel's form, an array of `struct sock_filter`."""
    return b"".join(struct.pack("=HBBI", *instruction) for instruction in program)


def accepts(payload: bytes, cluster_tag: bytes, sieve: Sieve = _ALL) -> Port | None:
    """The socket whose filter would accept a payload; None if none would. For links that have no kernel filter."""
    if payload[:2] != MAGIC or payload[TAG_OFFSET : TAG_OFFSET + TAG_SIZE] != cluster_tag:
        return None
    if not sieve.crossed and payload[VERSION_OFFSET] & CROSSED:
        return None
    kind = payload[KIND_OFFSET]
    if kind not in sieve.apart and kind in sieve.anybody:
        return Port.MAIN
    own = Port.APART if kind in sieve.apart else Port.MAIN
    if sieve.sessions is None:
        return own
    if len(payload) < SESSION_OFFSET + 8:
        return None
    sender = int.from_bytes(payload[SESSION_OFFSET : SESSION_OFFSET + 8])
    if sender in sieve.sessions or sender & _MARK in {session & _MARK for session in sieve.sessions}:
        return own
    return Port.STRANGERS if own is Port.APART else None
