"""How far receivers have got with a batch, as its origin keeps it."""

from __future__ import annotations

from typing import Any

from l2sync.frames import Stage
from l2sync.node.send.outgoing_batch import OfferState, OutgoingBatch, Progress
from l2sync.transfer import BatchSender, chunk_table


def test_who_reports_is_waited_for_like_who_asked_and_may_be_left_behind_like_them() -> None:
    table, nothing = chunk_table([]), Any
    audience = {1: Progress.ANNOUNCED, 2: Progress.STAGED}
    batch = OutgoingBatch((7, 1), nothing, (), table, BatchSender(1, table, 1000), audience, 0)
    batch.reports(1, 50)
    batch.reports(2, 50)
    assert batch.audience == {1: Progress.WANTING, 2: Progress.STAGED}
    assert batch.silent(60, 20) == [] and batch.silent(70, 20) == [1]


def test_the_commit_waits_for_other_segments_only_so_long() -> None:
    """Receivers 3 and 4 are on another segment."""
    table, nothing = chunk_table([]), Any
    batch = OutgoingBatch(
        (7, 1), nothing, (), table, BatchSender(1, table, 1000), dict.fromkeys((1, 2, 3, 4), Progress.ANNOUNCED), 0
    )
    batch.enter(OfferState.LOCKED)
    far = [3, 4, 9]
    batch.done(1, Stage.STAGED, 10)
    batch.done(3, Stage.STAGED, 10)
    batch.note_far(far, 10)
    assert not batch.go_on_without_far(1000, 100), "a near receiver is awaited"
    batch.done(2, Stage.STAGED, 20)
    batch.note_far(far, 20)
    assert batch.next_deadline(5000, 5000, 100) == 120
    batch.note_far(far, 60)
    assert not batch.go_on_without_far(119, 100) and not batch.ready()
    assert batch.go_on_without_far(120, 100) == 1 and batch.ready()
    assert batch.audience[4] is Progress.LATE


def test_a_batch_that_only_other_segments_get_waits_for_the_first_of_them() -> None:
    table, nothing = chunk_table([]), Any
    audience = dict.fromkeys((3, 4), Progress.ANNOUNCED)
    batch = OutgoingBatch((7, 1), nothing, (), table, BatchSender(1, table, 1000), audience, 0)
    batch.enter(OfferState.LOCKED)
    batch.note_far([3, 4], 0)
    assert not batch.go_on_without_far(1000, 100)
    batch.done(3, Stage.STAGED, 1000)
    batch.note_far([3, 4], 1000)
    assert batch.go_on_without_far(1100, 100) == 1


def test_far_receivers_leave_a_slow_one_behind_after_the_commit_too() -> None:
    table, nothing = chunk_table([]), Any
    audience = dict.fromkeys((3, 4), Progress.LATE)
    batch = OutgoingBatch((7, 1), nothing, (), table, BatchSender(1, table, 1000), audience, 0, far={3, 4})
    for peer in audience:
        batch.wants(peer, [], 0)
    batch.defer_far({3, 4})
    assert batch.receivers() == {3, 4}
    batch.defer_far({4})
    assert batch.receivers() == {3}
    batch.done(3, Stage.STAGED, 10)
    assert batch.receivers() == {4}
