"""What a batch keeps of data that comes before the list of its entries."""

from __future__ import annotations

from typing import Any, cast

from l2sync.frames import SymbolSpan
from l2sync.node.receive.incoming_batch import IncomingBatch

MOST = 1024


def test_data_that_comes_before_the_entries_is_kept_up_to_a_number_of_frames() -> None:
    batch = IncomingBatch((1, 1), 1, cast(Any, None))
    runs = [SymbolSpan(1, number, 2, 0, 2, 2 * number, b"1234") for number in range(MOST)]
    for run in runs:
        assert batch.feed([run], 0) == []
    assert batch.early == runs[: MOST // 2]
    assert batch.held == MOST * 2
