"""Builds the status of all segments, as `l2sync segments` shows it."""

from __future__ import annotations

from l2sync.schema.overlay import SegmentHost, SegmentInfo, SegmentsInfo

from .coordinator.base import HostRecord, Segment, View
from .links import Links
from .neighbours import find_segment
from .settings import OverlaySettings


def overview(here: HostRecord, view: View, is_bridge: bool, links: Links, settings: OverlaySettings) -> SegmentsInfo:
    """The status of all segments, this host's first. The agent adds which of them it hears."""

    def describe(segment: Segment) -> SegmentInfo:
        own = segment.name == here.segment
        hosts = tuple(SegmentHost(one.name, _role(one, segment), one.addresses) for one in segment.hosts)
        link = None if own else links.state(segment.bridge)
        return SegmentInfo(segment.name, segment.number, segment.bridge, hosts, link)

    # The coordinator lists no segment whose hosts it has not heard of late.
    unlisted = [] if find_segment(view, here.segment) else [Segment(here.segment, -1, "", 0, (here,))]
    segments = sorted([*view.segments, *unlisted], key=lambda one: (one.name != here.segment, one.number))
    role = "bridge" if is_bridge else "attached" if here.attached else "standby"
    problem = _problem(here, view, links, settings)
    return SegmentsInfo(tuple(map(describe, segments)), role, settings.coordinator, problem, _unlisted(view, links))


def _unlisted(view: View, links: Links) -> tuple[str, ...]:
    if view.problem or not view.segments:
        return ()
    listed = {host.name for segment in view.segments for host in segment.hosts}
    return tuple(sorted({host.name for host in links.hosts()} - listed))


def _role(record: HostRecord, segment: Segment) -> str:
    return "bridge" if record.name == segment.bridge else "attached" if record.attached else "standby"


def _problem(here: HostRecord, view: View, links: Links, settings: OverlaySettings) -> str:
    if not settings.listen and not settings.overlords:
        return "this host has no address of another segment's gate: set listen or overlords under [overlay]"
    if len(view.segments) > 1 and not view.problem:
        return ""
    problems = [*links.problems(), view.problem]  # the cause first: without a link, no far quorum answers
    return "; ".join(one for one in problems if one)
