"""The state of clusterconsensus's example."""

from __future__ import annotations

import pytest

from l2sync.compat.clusterconsensus.mixed_group import KeyValues, key_values
from l2sync.compat.clusterconsensus.mixed_group.key_values import addition, removal


def test_a_snapshot_gives_the_same_state_elsewhere() -> None:
    here, there = KeyValues(), KeyValues()
    for change in (addition(b"a", b"1"), addition(b"b", b""), addition(b"", b"2"), removal(b"a"), b"ADD", b"\xc3", b""):
        here.apply(change)
    there.install(here.snapshot())
    assert there.values == here.values == {b"b": b"", b"": b"2"}


@pytest.mark.parametrize(
    "snapshot",
    [
        *(b"state of another program", "a\u00d7".encode(), "a\u00d7b\u00d7c".encode()),
        pytest.param("".join(f"{key}\u00d7\u00d7" for key in range(200_000)).encode(), id="keys"),
    ],
)
def test_another_state_replaces_nothing(snapshot: bytes) -> None:
    state = KeyValues()
    state.apply(addition(b"a", b"1"))
    with pytest.raises(ValueError, match=r"no list|keys"):
        state.install(snapshot)
    assert state.values == {b"a": b"1"}


def test_what_was_removed_is_remembered_until_it_is_there_again() -> None:
    state = KeyValues()
    for key in (b"a", b"b", b"c"):
        state.apply(addition(key, b"1"))
    state.apply(removal(b"a"))
    state.install("c\u00d71\u00d7".encode())
    assert set(state.removals()) == {removal(b"a"), removal(b"b")}
    state.apply(addition(b"a", b"2"))
    assert set(state.removals()) == {removal(b"b")}


def test_a_state_may_be_replaced_and_changed_without_end(monkeypatch: pytest.MonkeyPatch) -> None:
    """Given a limit, then only what is there counts."""
    monkeypatch.setattr(key_values, "MAX_BYTES", 10)
    state = KeyValues()
    for number in range(100):
        state.apply(addition(b"a", b"%d" % number))
        state.apply(removal(b"a"))
        state.install("b\u00d71\u00d7".encode())
    with pytest.raises(ValueError, match="more than"):
        state.install("b\u00d71234567890\u00d7".encode())
    with pytest.raises(key_values.TooLarge):
        state.apply(addition(b"c", b"1234567890"))
