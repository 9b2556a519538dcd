"""One suite for the compiled functions and their Python twins: each does what the twin's docstring says."""

import errno
import socket
from hashlib import sha256
from random import Random

import pytest

from l2sync import frames
from l2sync.frames import NOID, Keyring, Kind, SymbolSpan, crypto, keep_on_segment, pack_data, parse_header
from l2sync.native import FrameRun, gather

GOLDEN = {
    1: ("f5b165224a58b791", "3cccf58597a98d9a5a54222029e572157f0537d4ff0c315bdc475041aa1b0499"),
    2: ("964d3b5a24cd60b1", "2364a9e4e741e1eb9164aa501d33d495f0c2f325f53be3cd505c0484c119a8af"),
    7: ("1e4d0a72ddbadd16", "9218d47d4b7ae310b04e33f8e9755ebafcdff4bf09a21f2d3e1c3d484e796ca6"),
    192: ("e94443e1372ee85c", "5c64a57209f6b834a0ea7847ba020ab7c1906477c3ea52f06e796830f82c5ddb"),
}
"""Repair symbols as released agents make them: by k, the first bytes of the first, and the SHA-256 of all."""
SPAN = SymbolSpan(batch=7, generation=0x010203, k=9, first=3, frames=5, serial=2**32 - 2, symbols=bytes(range(250)))
ETHERNET = b"\xff" * 6 + b"\2\0\0\0\0\1" + b"\x88\xb5"


@pytest.fixture
def ring(native, monkeypatch):
    """A keyring that uses this implementation."""
    monkeypatch.setattr(crypto, "seal_symbols", native.seal_symbols)
    monkeypatch.setattr(crypto, "open_symbols", native.open_symbols)
    return Keyring("test", {1: bytes(32)}, 1, lambda: bytes(16))


@pytest.fixture
def sockets():
    one, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    with one, other:
        yield one, other


def opened(ring, sealed):
    run = FrameRun(b"".join(sealed), len(sealed[0]), len(sealed[0]), len(sealed))
    return ring.open_spans(parse_header(sealed[0]), run)


@pytest.mark.parametrize("k", GOLDEN)
def test_repair_symbols_are_the_golden_ones(native, k):
    repair = native.interpolate(bytes(range(k)), Random(k).randbytes(k * 100), bytes(range(k, 256)))
    assert (repair[:8].hex(), sha256(repair).hexdigest()) == GOLDEN[k]


@pytest.mark.parametrize("near_only", [False, True])
def test_sealed_frames_open_one_by_one(ring, near_only):
    run = ring.seal_span(4, 99, SPAN, near_only)
    headers = [parse_header(frame) for frame in run]
    assert [ring.open(header, frame) for header, frame in zip(headers, run, strict=True)] == SPAN.bodies()
    assert [header.serial for header in headers] == list(range(SPAN.serial, SPAN.serial + 5))
    assert {(one.kind, one.src, one.dst, one.crossed) for one in headers} == {(Kind.DATA, 4, NOID, near_only)}


@pytest.mark.parametrize("mark", [bytes, keep_on_segment])
def test_frames_that_were_sealed_one_by_one_open_as_a_span(ring, mark):
    sealed = ring.seal_run(Kind.DATA, 4, NOID, 99, SPAN.serial, SPAN.bodies())
    assert opened(ring, [mark(frame) for frame in sealed]) == [SPAN]


def test_a_change_of_any_byte_costs_that_frame_alone(ring):
    sealed = list(ring.seal_span(4, 99, SPAN))
    for at in range(len(sealed[2])):
        forged = bytearray(sealed[2])
        forged[at] ^= 1
        assert opened(ring, [*sealed[:2], bytes(forged), *sealed[3:]]) == [SPAN.part(0, 2), SPAN.part(3, 5)], at


def test_a_span_ends_where_serial_symbol_or_generation_jumps(ring):
    numbers = [(0, 254), (0, 255), (0, 0), (1, 1), (1, 2), (1, 3), (1, 4)]
    sealed = ring.seal_run(Kind.DATA, 4, NOID, 99, 0, [pack_data(1, one, 9, number, b"x") for one, number in numbers])
    spans = opened(ring, [*sealed[:5], sealed[6], sealed[5], sealed[5]])
    assert [(span.serial, span.frames) for span in spans] == [(0, 2), (2, 1), (3, 2), (6, 1), (5, 1), (5, 1)]


def test_two_spans_never_share_a_salt(ring):
    assert ring.seal_span(4, 99, SPAN)[0][21:27] != ring.seal_span(4, 99, SPAN)[0][21:27]


def test_copies_of_a_host_that_seal_other_content_draw_other_salts():
    one, other = (Keyring("test", {1: bytes(32)}, 1, lambda: bytes(16)) for _ in range(2))
    changed = SPAN._replace(symbols=SPAN.symbols[:-1] + b"!")
    assert one.seal_span(4, 99, SPAN)[0][21:27] != other.seal_span(4, 99, changed)[0][21:27]


@pytest.mark.parametrize("wrong", [{"serial": 2**48 - 4}, {"first": 252}, {"symbols": bytes(5 << 16)}])
def test_what_no_frame_can_hold_is_a_local_error(ring, wrong):
    with pytest.raises(frames.LocalError):
        ring.seal_span(4, 99, SPAN._replace(**wrong))


def test_frames_come_in_runs_of_one_source_and_salt(native, ring, sockets):
    one, other = (
        ring.seal_span(4, 99, SPAN._replace(first=0, frames=count, symbols=bytes(count))) for count in (70, 3)
    )
    for header, run in ((ETHERNET, one), (ETHERNET, other), (ETHERNET.replace(b"\1", b"\3"), other)):
        assert native.send_frames(sockets[0].fileno(), header, run.buffer, run.stride, run.size, len(run))[1] == 0
    sockets[0].send(b"short")
    slots = memoryview(bytearray(100 * 100))
    assert native.receive_frames(sockets[1].fileno(), slots, 100, 100) == ([(70, 75), (3, 75), (3, 75), (1, 5)], 0)
    assert list(FrameRun(slots[14:], 100, 61, 70)) == list(one)
    assert native.receive_frames(sockets[1].fileno(), slots, 100, 100) == ([], 0)


def test_a_frame_longer_than_its_slot_is_cut_off_and_the_limit_holds(native, sockets):
    for letter in b"abc":
        sockets[0].send(bytes([letter]) * 30)
    slots = memoryview(bytearray(30))
    assert native.receive_frames(sockets[1].fileno(), slots, 10, 2) == ([(1, 10), (1, 10)], 0)
    assert slots == b"a" * 10 + b"b" * 10 + bytes(10)


def test_sending_ends_where_the_socket_is_full(native, sockets):
    sent, code = native.send_frames(sockets[0].fileno(), ETHERNET, bytes(1024 * 9000), 9000, 9000, 1024)
    assert 0 < sent < 1024 and code == errno.EAGAIN
    runs, _ = native.receive_frames(sockets[1].fileno(), memoryview(bytearray(1024 * 64)), 64, 1024)
    assert runs == [(sent, 64)]


def test_errors_of_the_socket_are_returned(native):
    assert native.send_frames(-1, ETHERNET, b"frame", 5, 5, 1) == (0, errno.EBADF)
    assert native.receive_frames(-1, memoryview(bytearray(10)), 10, 1) == ([], errno.EBADF)


def test_a_run_is_a_sequence_of_its_frames():
    run = FrameRun(b"ab.cd.ef", 3, 2, 3)
    assert list(run) == [b"ab", b"cd", b"ef"] and run[-1] == b"ef"
    assert [list(run[1:]), list(run[:2]), list(run[3:]), list(run[::2])] == [
        [b"cd", b"ef"],
        [b"ab", b"cd"],
        [],
        [b"ab", b"ef"],
    ]


def test_single_frames_are_gathered_up_to_another_salt(ring):
    one, other = ring.seal_span(4, 99, SPAN), ring.seal_span(4, 99, SPAN)
    assert list(gather([(frame, None) for frame in (*one, *other)], 1)) == list(one[1:])
