"""Logs changes of the segments' state: bridges, links and problems."""

from __future__ import annotations

import structlog

from l2sync.schema.overlay import SegmentsInfo


def log_changes(before: SegmentsInfo, now: SegmentsInfo) -> None:
    """Log new bridges, links that were made or lost, and the start and the end of a problem."""
    log = structlog.get_logger()
    former, present = ({segment.name: segment for segment in info.segments if segment.bridge} for info in (before, now))
    for name in sorted(former.keys() - present.keys()):
        log.warning("segment_without_bridge", segment=name)
    for name, segment in present.items():
        if name not in former or former[name].bridge != segment.bridge:
            log.info("segment_has_bridge", segment=name, host=segment.bridge)
        elif former[name].link is not None and segment.link is None:
            log.warning("wide_link_lost", segment=name, host=segment.bridge)
        elif former[name].link is None and segment.link is not None:
            log.info("wide_link_made", segment=name, host=segment.bridge)
    if now.problem and not before.problem:
        log.warning("segments_problem", reason=now.problem)
    elif before.problem and not now.problem:
        log.info("segments_problem_over")
