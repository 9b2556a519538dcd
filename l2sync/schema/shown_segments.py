"""The segments as users see them: whether all are joined, and if not, why, and what to do."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from .overlay import SegmentInfo, SegmentsInfo


class ShownSegments(msgspec.Struct, frozen=True):
    """``joined``: whether this host's segment exchanges changes with all others. ``problems``: why not, and what to do.

    The other fields are those of :class:`l2sync.schema.overlay.SegmentsInfo`.
    """

    joined: bool
    problems: tuple[str, ...]
    role: str
    coordinator: str
    segments: tuple[SegmentInfo, ...]


def shown_segments(info: SegmentsInfo) -> ShownSegments:
    problems = tuple(_problems(info))
    has_others = len(info.segments) > 1 or (_has_attached_hosts(info) and not info.problem)
    joined = has_others and not info.unheard and all(one.bridge and one.heard for one in info.segments)
    return ShownSegments(joined, problems, info.role, info.coordinator, info.segments)


def _has_attached_hosts(info: SegmentsInfo) -> bool:
    """Whether gates join hosts without an interface, as in a cloud. Then one segment may be the whole cluster."""
    return any(host.role == "attached" for one in info.segments for host in one.hosts)


def _some(names: tuple[str, ...]) -> str:
    return names[0] if len(names) == 1 else f"{names[0]} and {len(names) - 1} more"


def _problems(info: SegmentsInfo) -> Iterator[str]:
    if info.problem:
        yield info.problem
    elif len(info.segments) < 2 and not (_has_attached_hosts(info) or info.unlisted or info.unheard):
        remedy = "run l2sync service enable gate on its hosts, and name one of them in overlords in [overlay]"
        yield f"no other segment is known; {remedy}"
    if info.unlisted:
        other = (
            "a quorum of its own (l2sync quorum status)" if info.coordinator == "quorum" else "another zookeeper_root"
        )
        yield (
            f"{_some(info.unlisted)}: linked, but unknown to the {info.coordinator}; "
            f"if that lasts, see whether the agent runs there, and whether that side has {other}"
        )
    if info.unheard:
        yield (
            f"{_some(info.unheard)}: named on this segment, but not heard on it; "
            "if that lasts, give each Ethernet segment its own name, or set interface = [] in a cloud"
        )
    for number, one in enumerate(info.segments):
        if not one.hosts:
            yield f"{one.name}: none of its hosts reaches the {info.coordinator}; see l2sync segments there"
        elif not one.bridge and not info.problem:
            yield f"{one.name} has no bridge yet; one of its hosts takes over within session_s"
        elif one.bridge and not one.heard and number:
            places = [place for host in one.hosts if host.name == one.bridge for place in host.addresses]
            where = f"; if it runs, let {places[0]} through firewalls" if places else ""
            yield f"{one.name}: its bridge {one.bridge} can't be heard{where}"
