"""What users see of the segments."""

from __future__ import annotations

from l2sync.schema.overlay import SegmentHost, SegmentInfo, SegmentsInfo

from .coordinator.base import Place, Segment, View
from .links import Links
from .neighbours import own_segment
from .settings import OverlaySettings


def overview(here: Place, view: View, is_bridge: bool, links: Links, settings: OverlaySettings) -> SegmentsInfo:
    """All segments, this host's own first. Which of them are heard, the agent knows."""

    def shown(segment: Segment) -> SegmentInfo:
        own = segment.name == here.segment
        hosts = tuple(SegmentHost(one.name, _role(one, segment), one.addresses) for one in segment.hosts)
        link = None if own else links.state(segment.bridge)
        return SegmentInfo(segment.name, segment.number, segment.bridge, hosts, link)

    # The coordinator lists no segment whose hosts it has not heard of late.
    unlisted = [] if own_segment(view, here.segment) else [Segment(here.segment, -1, "", 0, (here,))]
    segments = sorted([*view.segments, *unlisted], key=lambda one: (one.name != here.segment, one.number))
    role = "bridge" if is_bridge else "attached" if here.attached else "standby"
    problem = _problem(here, view, links, settings)
    return SegmentsInfo(tuple(map(shown, segments)), role, settings.coordinator, problem, _unlisted(view, links))


def _unlisted(view: View, links: Links) -> tuple[str, ...]:
    if view.problem or not view.segments:
        return ()
    listed = {host.name for segment in view.segments for host in segment.hosts}
    return tuple(sorted({host.name for host in links.hosts()} - listed))


def _role(place: Place, segment: Segment) -> str:
    return "bridge" if place.name == segment.bridge else "attached" if place.attached else "standby"


def _problem(here: Place, view: View, links: Links, settings: OverlaySettings) -> str:
    if not settings.listen and not settings.overlords:
        return "this host knows no other: set listen or overlords under [overlay]"
    if len(view.segments) > 1 and not view.problem:
        return ""
    found = [*links.problems(), view.problem]  # the cause first: without a link, no far quorum answers
    return "; ".join(one for one in found if one)
