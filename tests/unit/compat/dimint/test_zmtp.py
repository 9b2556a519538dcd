"""Strangers may send anything to a plain socket. It keeps no more of that than one message."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.compat.dimint.zmtp import TOO_LONG, Connection, ProtocolError, pack

MAX_BYTES = 1000
GREETING = b"\xff" + bytes(8) + b"\x7f\x03\x01" + b"NULL".ljust(20, b"\0") + bytes(32)
READY = b"\x04\x19\x05READY\x0bSocket-Type\x00\x00\x00\x03REQ"
MESSAGES = st.lists(st.lists(st.binary(max_size=300), min_size=1, max_size=3).map(tuple), max_size=5)


def met() -> Connection:
    """A connection whose other end has introduced itself."""
    connection = Connection("ROUTER", MAX_BYTES)
    assert connection.receive(GREETING + READY) == []
    assert connection.ready
    connection.to_send.clear()
    return connection


@given(messages=MESSAGES, cut=st.integers(1, 100))
def test_messages_arrive_however_they_are_cut(messages: list[tuple[bytes, ...]], cut: int) -> None:
    connection, sent = met(), b"".join(map(pack, messages))
    found = [one for start in range(0, len(sent), cut) for one in connection.receive(sent[start : start + cut])]
    assert found == messages


def test_a_long_message_is_dropped_while_it_comes_and_the_next_one_is_read() -> None:
    connection = met()
    found = []
    for _ in range(1000):  # parts of one message
        found += connection.receive(b"\x01\xc8" + bytes(200))
    assert found == []
    assert connection.receive(b"\x00\x00" + pack((b"next",))) == [TOO_LONG, (b"next",)]


def test_empty_parts_count_too() -> None:
    connection = met()
    assert connection.receive(b"\x01\x00" * 10_000 + b"\x00\x00") == [TOO_LONG]


def test_it_announces_a_part_of_exabytes_and_nothing_is_reserved_for_it() -> None:
    connection = met()
    assert connection.receive(b"\x02" + b"\xff" * 8 + bytes(5000)) == []


def test_a_ping_is_answered() -> None:
    connection = met()
    assert connection.receive(b"\x04\x0a\x04PING\x00\x64abc") == []
    assert connection.to_send == b"\x04\x08\x04PONGabc"


@pytest.mark.parametrize(
    "sent",
    [
        b"GET / HTTP/1.1\r\n",
        GREETING[:10] + b"\x01" + GREETING[11:],
        GREETING.replace(b"NULL\0", b"CURVE"),
        GREETING + pack((b"too early",)),
        GREETING + b"\x04\x05\x04PING",
        GREETING + b"\x06" + (1 << 20).to_bytes(8, "big"),
    ],
)
def test_whoever_speaks_otherwise_is_sent_away(sent: bytes) -> None:
    with pytest.raises(ProtocolError):
        Connection("ROUTER", MAX_BYTES).receive(sent)


@given(sent=st.binary(), greeted=st.booleans())
def test_no_bytes_find_a_fault(sent: bytes, greeted: bool) -> None:
    connection = met() if greeted else Connection("ROUTER", MAX_BYTES)
    try:
        connection.receive(sent)
    except ProtocolError as error:
        assert str(error)
