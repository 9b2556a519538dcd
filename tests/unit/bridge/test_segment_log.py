"""The gate's log tells each change about the segments once."""

from __future__ import annotations

from itertools import pairwise

from structlog.testing import capture_logs

from l2sync.bridge.segment_log import log_changes
from l2sync.schema.overlay import SegmentInfo, SegmentLink, SegmentsInfo


def test_the_log_tells_how_a_bridge_has_failed_and_was_replaced() -> None:
    linked = SegmentsInfo((SegmentInfo("rack2", bridge="web4", link=SegmentLink("web4")),))
    lost = SegmentsInfo((SegmentInfo("rack2", bridge="web4"),), problem="no majority")
    replaced = SegmentsInfo((SegmentInfo("rack2", bridge="web5"),))
    with capture_logs() as logs:
        for before, now in pairwise([linked, linked, lost, lost, SegmentsInfo(), replaced]):
            log_changes(before, now)
    assert [(one["event"], one.get("host")) for one in logs] == [
        ("wide_link_lost", "web4"),
        ("segments_problem", None),
        ("segment_without_bridge", None),
        ("segments_problem_over", None),
        ("segment_has_bridge", "web5"),
    ]
