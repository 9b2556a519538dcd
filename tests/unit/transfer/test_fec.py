"""Generations: their repair symbols, their restoring from whatever frames claim, and their compression."""

from __future__ import annotations

from random import Random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from l2sync.transfer.fec import (
    MOST_SOURCE,
    MOST_SYMBOLS,
    BadGeneration,
    is_compressed,
    pack_records,
    restore,
    symbols_of,
)

NUMBERS = st.integers(-2, MOST_SYMBOLS + 50)
SIZES = st.one_of(st.integers(1, 40), st.sampled_from([1399, 1400, 8960]))


@pytest.mark.system
@given(st.integers(1, MOST_SOURCE), SIZES, st.integers(0, 1 << 30))
@settings(max_examples=150, deadline=None)
def test_any_k_symbols_of_a_generation_restore_it(k: int, size: int, seed: int) -> None:
    rng = Random(seed)
    content = rng.randbytes(k * size)
    symbols = symbols_of(content, k, 0, MOST_SYMBOLS)
    kept = rng.sample(range(MOST_SYMBOLS), rng.randint(k, k + 2))
    assert restore(k, size, {number: symbols[number * size :][:size] for number in kept}) == content


@given(st.integers(1, MOST_SOURCE), st.integers(0, 64), st.integers(0, MOST_SOURCE))
def test_spans_around_a_gap_restore_a_generation(k: int, lost: int, at: int) -> None:
    content, at = Random(k).randbytes(k * 7), at % k
    spans = {0: symbols_of(content, k, 0, at), at + lost: symbols_of(content, k, at + lost, k - at)}
    assert restore(k, 7, spans) == content


@pytest.mark.system
@pytest.mark.slow
@given(
    st.one_of(st.integers(-1, 300), st.sampled_from([MOST_SYMBOLS - 1, MOST_SYMBOLS, MOST_SYMBOLS + 1])),
    st.dictionaries(NUMBERS, st.one_of(st.just(0), SIZES), max_size=40),
    st.booleans(),
    st.integers(0, 1 << 30),
)
@example(k=3, sizes={}, alike=True, seed=0)
@example(k=3, sizes={0: 5, 255: 5}, alike=True, seed=0)
@example(k=2, sizes={0: 5, 256: 5}, alike=True, seed=0)
@example(k=2, sizes={-1: 5, 1: 5}, alike=True, seed=0)
@example(k=4, sizes={0: 5, 1: 10, 2: 5}, alike=False, seed=0)
@example(k=300, sizes=dict.fromkeys(range(256), 1), alike=True, seed=0)
@example(k=0, sizes={1: 1}, alike=True, seed=0)
@settings(max_examples=500, deadline=None)
def test_whatever_symbols_come_they_are_bytes_of_the_right_length_or_a_bad_generation(
    k: int, sizes: dict[int, int], alike: bool, seed: int
) -> None:
    rng = Random(seed)
    size = next(iter(sizes.values()), 1)
    symbols = {number: rng.randbytes(size if alike else own) for number, own in sizes.items()}
    try:
        restored = restore(k, size, symbols)
    except BadGeneration:
        return
    assert len(restored) == k * size > 0
    for number, symbol in symbols.items():
        if number < k and alike:
            assert restored[number * size : (number + 1) * size] == symbol


@given(st.integers(2, 60), st.integers(1, 60), st.integers(0, 1 << 30))
def test_a_symbol_that_is_none_spoils_what_is_restored_and_nothing_else(k: int, size: int, seed: int) -> None:
    """What a hostile symbol makes of a generation has its length, and is found out by the chunk's hash."""
    rng = Random(seed)
    content, kept = rng.randbytes(k * size), rng.sample(range(MOST_SYMBOLS), k)
    symbols = {number: symbols_of(content, k, number, 1) for number in kept}
    symbols[rng.choice(kept)] = rng.randbytes(size)
    assert len(restore(k, size, symbols)) == k * size


@pytest.mark.parametrize("k", [1, MOST_SOURCE, MOST_SYMBOLS - 1, MOST_SYMBOLS])
def test_the_largest_generations_are_restored(k: int) -> None:
    content, first = bytes(range(k)), MOST_SYMBOLS - k
    assert restore(k, 1, {first: symbols_of(content, k, first, k)}) == content


def test_of_doubtful_content_only_a_sample_is_tried() -> None:
    """Distant repeats show the difference: the whole would shrink, and a sample doesn't."""
    records = [(0, 0, Random(1).randbytes(70_000) * 3)]
    assert is_compressed(pack_records(records, True, 1440))
    assert not is_compressed(pack_records(records, True, 1440, doubtful=True))


@pytest.mark.parametrize("at", range(0, 200_000, 25_000))
def test_text_amid_incompressible_content_is_compressed(at: int) -> None:
    noise, text = Random(1).randbytes(200_000), b"".join(b"<li>item %d</li>\n" % number for number in range(2500))
    assert (
        len(pack_records([(0, 0, noise[:at] + text + noise[at:])], True, 1440, doubtful=True))
        < len(noise) + len(text) // 2
    )
