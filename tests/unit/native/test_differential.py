"""Differential fuzzing: for any arguments, sound or not, a compiled function and its twin return or raise the same."""

import socket
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from l2sync.native import twin

KEY = bytes(range(32))
EXTREMES = [-(2**63), -1, 0, 1, 255, 256, 257, 1024, 1025, 2**31, 2**32, 2**62, 2**63 - 1]


def outcome(function, *arguments):
    try:
        return function(*arguments)
    except ValueError:
        return ValueError


def same(compiled, name, *arguments):
    result = outcome(getattr(compiled, name), *arguments)
    assert result == outcome(getattr(twin, name), *arguments), (name, arguments)
    return result


def mutated(rng, value):
    """Mostly the value itself."""
    if rng.random() < 0.85:
        return value
    if isinstance(value, int):
        return rng.choice([value - 1, value + 1, 2 * value, *EXTREMES])
    at = rng.randrange(len(value) + 1)
    return rng.choice([value[:at], value + b"\0", value[:at] + rng.randbytes(1) + value[at + 1 :]])


def start_of(rng, size):
    """An unsealed frame up to its symbol."""
    serial = rng.choice([0, 255, 2**32 - 3, 2**48 - 3, rng.getrandbits(48)])
    header = b"L2\2\x0c" + rng.randbytes(23) + serial.to_bytes(6) + (9 + size).to_bytes(2)
    return header + rng.randbytes(8) + bytes([rng.choice([0, 0, 250, 255])])


def fuzz_aead(compiled, rng):
    size, count = rng.choice([0, 1, 6, 7, 8, 55, 1440]), rng.choice([1, 2, 3, 20])
    sound = KEY, start_of(rng, size), rng.randbytes(size * count), count
    sealed = same(compiled, "seal_symbols", *(mutated(rng, one) for one in sound), rng.random() < 0.5)
    if sealed is ValueError:
        return False
    stride, gap = size + 60, bytes(rng.choice([0, 14]))
    frames = [mutated(rng, sealed[at : at + stride]).ljust(stride)[:stride] for at in range(0, len(sealed), stride)]
    frames = rng.choice([frames, frames, rng.choices(frames, k=len(frames))])
    sound = KEY, gap.join(frames), stride + len(gap), len(frames)
    return same(compiled, "open_symbols", *(mutated(rng, one) for one in sound)) not in (ValueError, [])


def fuzz_erasure(compiled, rng):
    k, size = rng.choice([1, 2, 7, 30]), rng.choice([0, 1, 15, 16, 31, 32, 33, 63, 64, 65, 200])
    numbers = bytes(rng.sample(range(256), k + rng.randrange(9)))
    sound = numbers[:k], rng.randbytes(k * size), numbers[k:]
    return same(compiled, "interpolate", *(mutated(rng, one) for one in sound)) is not ValueError


def fuzz_sockets(compiled, rng):
    size, count, frame = rng.choice([1, 34, 35, 60]), rng.choice([1, 3, 65]), rng.randbytes(60)
    frames = b"".join(mutated(rng, frame).ljust(60)[:60] for _ in range(count))
    sending = [mutated(rng, one) for one in (rng.randbytes(14), frames, 60, size, count)]
    slots, *receiving = (mutated(rng, one) for one in (bytes(80 * count), rng.choice([48, 49, 80]), count))
    results = []
    for native in (compiled, twin):
        one, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
        with one, other:
            buffer = memoryview(bytearray(slots))
            sent = outcome(native.send_frames, one.fileno(), *sending)
            results.append((sent, outcome(native.receive_frames, other.fileno(), buffer, *receiving), bytes(buffer)))
    assert results[0] == results[1], (sending, receiving)
    return ValueError not in results[0]


@pytest.mark.seeds(quick=2, deep=100)
@pytest.mark.parametrize("fuzz", [fuzz_aead, fuzz_erasure, fuzz_sockets], ids=lambda fuzz: fuzz.__name__)
def test_mutated_arguments_give_the_same(compiled, fuzz, seed):
    rng = Random(seed)
    accepted = sum(fuzz(compiled, rng) for _ in range(1000))
    assert 200 < accepted < 950, "both sound and unsound arguments are tried"


@given(st.binary(max_size=400), st.integers(-1, 200), st.integers(-1, 8), st.integers(0, 80))
def test_garbage_never_opens(compiled, garbage, stride, count, length):
    frames = garbage[:33] + length.to_bytes(2) + garbage[35:]
    assert same(compiled, "open_symbols", KEY, frames, stride, count) in (ValueError, [])


def test_the_largest_arguments_give_the_same(compiled):
    rng = Random(0)
    start = start_of(rng, 0xFFFF - 9)[:27] + bytes(6) + b"\xff\xff" + bytes(9)
    sealed = same(compiled, "seal_symbols", KEY, start, rng.randbytes(2 * (0xFFFF - 9)), 2, False)
    assert len(same(compiled, "open_symbols", KEY, sealed, len(sealed) // 2, 2)) == 1
    for k, size in ((1, 0xFFFF), (1, 0x10000), (128, 70), (255, 70), (256, 70)):
        same(compiled, "interpolate", bytes(range(k)), rng.randbytes(k * size), bytes(range(k, 256)))
