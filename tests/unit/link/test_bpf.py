"""The kernel's filter against the rule in Python, and against what the parser of frames makes of a header."""

from __future__ import annotations

import contextlib
import socket
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from l2sync.frames import FROM_ANYBODY, HANDED_ON, MORE_FOLLOWS, UNHURRIED, Kind, RemoteError, parse_header
from l2sync.frames.header import HEADER, HEADER_SIZE
from l2sync.link.base import ETHERNET_HEADER
from l2sync.link.ethernet.bpf import (
    KIND_OFFSET,
    SESSION_OFFSET,
    TAG_OFFSET,
    VERSION_OFFSET,
    Port,
    Sieve,
    accepts,
    assemble,
    instructions,
)
from l2sync.link.socket_options import attach_filter

from .harness import ETHERTYPE, TAG
from .machine import check, run

MINE = [0, 1, 0x7FFFFFFF, 0xFFFFFFFF, 1 << 63, 0x0123456789ABCDEF, 0xFEDCBA9876543210]
SESSIONS = st.one_of(st.sampled_from(MINE), st.integers(0, (1 << 64) - 1))
KINDS = st.one_of(st.sampled_from(sorted(Kind)), st.sampled_from(list(UNHURRIED)), st.integers(0, 255))
ETHERNET = bytes(12) + ETHERTYPE.to_bytes(2)


def frame(kind: int, session: int, tag: bytes = TAG, start: bytes = b"L2\2", size: int = 100) -> bytes:
    """A payload with this header, all else zeros."""
    made = bytearray(size)
    made[: len(start)] = start
    made[KIND_OFFSET] = kind
    made[TAG_OFFSET : TAG_OFFSET + 4] = tag
    made[SESSION_OFFSET : SESSION_OFFSET + 8] = session.to_bytes(8)
    return bytes(made)


def verdict(sieve: Sieve, payload: bytes, packet_type: int = 1) -> Port | None:
    """Which of the three sockets gets a payload; never two."""
    ports = [p for p in Port if run(instructions(ETHERTYPE, TAG, sieve, p), ETHERNET + payload, packet_type)]
    assert len(ports) <= 1
    return ports[0] if ports else None


FRAMES = st.one_of(
    st.builds(frame, KINDS, SESSIONS),
    st.builds(frame, KINDS, SESSIONS, st.binary(min_size=4, max_size=4)),
    st.builds(frame, KINDS, SESSIONS, st.just(TAG), st.binary(min_size=3, max_size=3)),
    st.builds(frame, KINDS, SESSIONS, st.just(TAG), st.just(b"L2\x82")),
    st.binary(max_size=60),
    st.builds(lambda whole, size: whole[:size], st.builds(frame, KINDS, SESSIONS), st.integers(0, 60)),
)
SIEVES = st.builds(
    Sieve,
    st.sampled_from([b"", UNHURRIED, b"\x08\x17"]),
    st.sampled_from([b"", FROM_ANYBODY]),
    st.one_of(st.none(), st.frozensets(SESSIONS, max_size=40)),
    st.booleans(),
)


@pytest.mark.system
@pytest.mark.slow
@given(SIEVES, FRAMES, st.integers(0, 4))
@settings(max_examples=1500, deadline=None)
def test_the_program_decides_as_the_rule_does(sieve: Sieve, payload: bytes, packet_type: int) -> None:
    said = verdict(sieve, payload, packet_type)
    assert said is (accepts(payload, TAG, sieve) if packet_type < 3 else None)


@pytest.mark.system
@pytest.mark.slow
@given(st.frozensets(SESSIONS, min_size=1, max_size=30), KINDS, st.data())
@settings(max_examples=500, deadline=None)
def test_no_frame_is_lost_that_the_node_would_take_for_a_session_s_own(
    sessions: frozenset[int], kind: int, data: st.DataObject
) -> None:
    """Given sessions that are heard, when a frame of one of them is whole for `parse_header`, then it gets through, and
    a frame that gets through has a session that is heard, or a kind that anybody may say, or is a stranger's."""
    sieve = Sieve(UNHURRIED, FROM_ANYBODY, sessions)
    payload = frame(kind, data.draw(st.sampled_from(sorted(sessions))))
    with contextlib.suppress(RemoteError):
        header = parse_header(payload)
        assert header.session in sessions and header.kind == kind & ~(MORE_FOLLOWS | HANDED_ON)
        assert verdict(sieve, payload) is (Port.APART if kind in UNHURRIED else Port.MAIN)
    other = data.draw(SESSIONS.filter(lambda one: one & 0x7FFFFFFF not in {s & 0x7FFFFFFF for s in sessions}))
    said = verdict(sieve, frame(kind, other))
    assert said is (Port.MAIN if kind in FROM_ANYBODY else Port.STRANGERS if kind in UNHURRIED else None)


def test_the_places_in_the_header_are_those_of_its_declaration() -> None:
    at = {}
    offset = 0
    for field in HEADER.subcons:
        at[field.name] = offset
        offset += field.sizeof()
    assert offset == HEADER_SIZE
    assert (at["version"], at["kind"]) == (VERSION_OFFSET, KIND_OFFSET)
    assert (at["cluster"], at["session"]) == (TAG_OFFSET, SESSION_OFFSET)


@pytest.mark.parametrize("count", [0, 1, 8, 9, 16, 17, 100, 1023, 1024, 2048])
def test_programs_for_many_sessions_are_whole_and_let_in_these_only(count: int) -> None:
    rng = Random(count)
    sessions = {rng.getrandbits(64) for _ in range(count)}
    sieve = Sieve(UNHURRIED, FROM_ANYBODY, sessions)
    for port in Port:
        check(instructions(ETHERTYPE, TAG, sieve, port))
    # What the kernel charges to the socket is eight bytes each, and at the least 20 KiB may be charged.
    assert count > 1024 or len(instructions(ETHERTYPE, TAG, sieve)) * 8 < 16 << 10
    main = instructions(ETHERTYPE, TAG, sieve)
    for session in rng.sample(sorted(sessions), min(count, 200)):
        assert run(main, ETHERNET + frame(Kind.DATA, session), 0)
    for _ in range(200):
        assert not run(main, ETHERNET + frame(Kind.DATA, rng.getrandbits(64)), 0)


@pytest.mark.parametrize("count", [None, 0, 5, 1024])
def test_the_kernel_takes_the_programs_and_decides_as_the_rule_does(count: int | None) -> None:
    """On a pair of Unix sockets a filter sees what was sent from its first byte, as on an Ethernet socket; only the
    packet's type is another (`PACKET_HOST`)."""
    rng = Random(7)
    sessions = None if count is None else {rng.getrandbits(64) for _ in range(count)}
    sieve = Sieve(UNHURRIED, FROM_ANYBODY, sessions)
    known = sorted(sessions or {5})
    payloads = [
        frame(rng.choice([*Kind, *UNHURRIED]), rng.choice([rng.choice(known), rng.getrandbits(64)])) for _ in range(300)
    ]
    payloads += [rng.randbytes(rng.randrange(60)) for _ in range(50)] + [payloads[0][:size] for size in range(40)]
    for port in Port:
        sender, receiver = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
        with sender, receiver:
            receiver.setblocking(False)
            attach_filter(receiver, assemble(instructions(ETHERTYPE, TAG, sieve, port)))
            for payload in payloads:
                with contextlib.suppress(PermissionError):
                    # Unix sockets tell the sender that a filter has dropped what was sent.
                    sender.send(ETHERNET + payload)
                try:
                    got: bytes | None = receiver.recv(2048)
                except BlockingIOError:
                    got = None
                assert (got is not None) == (accepts(payload, TAG, sieve) is port)
                assert got in (None, ETHERNET + payload)


def test_a_filter_is_replaced_by_another_at_once() -> None:
    sender, receiver = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    with sender, receiver:
        receiver.setblocking(False)
        for heard in ({1}, {2}, set[int](), {1, 2}):
            attach_filter(receiver, assemble(instructions(ETHERTYPE, TAG, Sieve(sessions=heard))))
            for session in (1, 2):
                with contextlib.suppress(PermissionError):
                    sender.send(ETHERNET + frame(Kind.DATA, session))
                with contextlib.suppress(BlockingIOError):
                    receiver.recv(2048)
                    assert session in heard
                    continue
                assert session not in heard


def test_ethernet_s_header_has_the_length_that_offsets_count_from() -> None:
    assert len(ETHERNET) == ETHERNET_HEADER
