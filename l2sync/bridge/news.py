"""Logs what changes about the segments, so that an administrator finds afterwards what has happened."""

from __future__ import annotations

import structlog

from l2sync.schema.overlay import SegmentsInfo


def log_changes(before: SegmentsInfo, now: SegmentsInfo) -> None:
    """Log other bridges, lost links, and the beginning and the end of a problem."""
    log = structlog.get_logger()
    former, present = ({one.name: one for one in told.segments if one.bridge} for told in (before, now))
    for name in sorted(former.keys() - present.keys()):
        log.warning("segment_without_bridge", segment=name)
    for name, one in present.items():
        if name not in former or former[name].bridge != one.bridge:
            log.info("segment_has_bridge", segment=name, host=one.bridge)
        elif former[name].link is not None and one.link is None:
            log.warning("wide_link_lost", segment=name, host=one.bridge)
        elif former[name].link is None and one.link is not None:
            log.info("wide_link_made", segment=name, host=one.bridge)
    if now.problem and not before.problem:
        log.warning("segments_problem", reason=now.problem)
    elif before.problem and not now.problem:
        log.info("segments_problem_over")
