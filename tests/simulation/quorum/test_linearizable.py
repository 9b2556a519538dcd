"""The checker itself: it takes what may have happened, and refuses what cannot."""

from __future__ import annotations

from math import inf

import pytest

from tests.rig.quorum.linearizable import Operation, linearizable
from tests.rig.quorum.models import Cell, Lock, lock, setting

SET_A = Operation(0, 10, ("set", b"a"), (True, b"a", 1))

RIGHT = {
    "nothing at all": [],
    "a value is read after it was written": [SET_A, Operation(11, 12, ("get",), (True, b"a", 1))],
    "a value is read while it is written, or not yet": [
        SET_A,
        Operation(1, 2, ("get",), (True, b"", 0)),
        Operation(3, 4, ("get",), (True, b"a", 1)),
    ],
    "a write without an answer comes late": [
        Operation(0, inf, ("set", b"b")),
        Operation(1, 2, ("get",), (True, b"", 0)),
        Operation(50, 51, ("get",), (True, b"b", 7)),
    ],
    "a write without an answer never comes": [
        Operation(0, inf, ("set", b"b")),
        Operation(50, 51, ("get",), (True, b"", 0)),
    ],
    "one of two swaps fails": [
        Operation(0, 5, ("swap", b"a", 0), (True, b"a", 3)),
        Operation(0, 5, ("swap", b"b", 0), (False, b"a", 3)),
    ],
}

WRONG = {
    "an old value is read after a new one was written": [SET_A, Operation(11, 12, ("get",), (True, b"", 0))],
    "a value is read that goes back": [
        SET_A,
        Operation(1, 2, ("get",), (True, b"a", 1)),
        Operation(3, 4, ("get",), (True, b"", 0)),
    ],
    "a value comes from nowhere": [SET_A, Operation(1, 2, ("get",), (True, b"c", 1))],
    "two swaps of one version succeed": [
        Operation(0, 5, ("swap", b"a", 0), (True, b"a", 3)),
        Operation(0, 5, ("swap", b"b", 0), (True, b"b", 4)),
    ],
    "an answered write is lost": [
        SET_A,
        Operation(11, 20, ("set", b"b"), (True, b"b", 2)),
        Operation(21, 22, ("get",), (True, b"a", 1)),
    ],
    "a version goes back": [SET_A, Operation(11, 20, ("set", b"b"), (True, b"b", 1))],
    "a write without an answer is seen, and then is not": [
        Operation(0, inf, ("set", b"b")),
        Operation(1, 2, ("get",), (True, b"b", 7)),
        Operation(3, 4, ("get",), (True, b"", 0)),
    ],
}

LOCKS = {
    "one after the other": (
        [
            Operation(0, 1, ("claim", 1), 5),
            Operation(2, 3, ("claim", 2), 0),
            Operation(4, 5, ("release", 1), True),
            Operation(6, 7, ("claim", 3), 9),
        ],
        True,
    ),
    "two at once": ([Operation(0, 1, ("claim", 1), 5), Operation(2, 3, ("claim", 2), 6)], False),
    "the second once the first is over": (
        [Operation(0, 1, ("claim", 1), 5), Operation(8, inf, ("expire", 1)), Operation(9, 10, ("claim", 2), 6)],
        True,
    ),
    "the second before the first is over": (
        [Operation(0, 1, ("claim", 1), 5), Operation(8, inf, ("expire", 1)), Operation(2, 3, ("claim", 2), 6)],
        False,
    ),
    "a token that goes back": (
        [Operation(0, 1, ("claim", 1), 5), Operation(2, 3, ("release", 1), True), Operation(4, 5, ("claim", 2), 4)],
        False,
    ),
    "refused though it is free": ([Operation(0, 1, ("claim", 1), 0)], False),
}


@pytest.mark.parametrize("what", RIGHT)
def test_a_linearizable_history_is_accepted(what: str) -> None:
    assert linearizable(RIGHT[what], Cell(), setting)


@pytest.mark.parametrize("what", WRONG)
def test_other_histories_are_refused(what: str) -> None:
    assert not linearizable(WRONG[what], Cell(), setting)


@pytest.mark.parametrize("what", LOCKS)
def test_locks_are_held_by_one_at_a_time(what: str) -> None:
    history, right = LOCKS[what]
    assert linearizable(history, Lock(), lock) == right


def test_many_concurrent_operations_are_checked_in_time() -> None:
    """Given 200 operations, 4 at a time, when they are judged, then what was tried before is not tried again."""
    history = [
        Operation(place // 4 * 10 + place % 4, place // 4 * 10 + 9, ("set", b"%d" % place), (True, b"", place + 1))
        for place in range(200)
    ]
    assert linearizable(history, Cell(), setting)
    late = Operation(5000, 5001, ("get",), (True, b"3", 4))
    assert not linearizable([*history, late], Cell(), setting)
