"""Holds what the gate tells of segments against the nodes that the agent hears itself."""

from __future__ import annotations

from msgspec.structs import replace

from l2sync.base.bounded_dict import BoundedDict
from l2sync.base.display_path import printable
from l2sync.schema.overlay import SegmentInfo, SegmentsInfo
from l2sync.schema.status import Status

_MOST_HOSTS = 4096
_LONGEST_HOST, _LONGEST_SEGMENT = 255, 64
"""Names are cut, because the gate may have been taken over."""


class KnownSegments:
    """Remembers where far hosts are. The coordinator forgets a host soon after it has gone, but users miss it."""

    def __init__(self) -> None:
        self._segments = BoundedDict[str, str](_MOST_HOSTS)

    def note(self, told: SegmentsInfo, own: str) -> None:
        """The gate has told this. ``own``: the name of this host's segment."""
        for segment in told.segments:
            name = "" if segment.name == own else printable(segment.name[:_LONGEST_SEGMENT])
            for host in segment.hosts:
                self._segments[host.name[:_LONGEST_HOST]] = name

    def segment_of(self, host: str) -> str:
        """The segment of a far host; empty for any other."""
        return self._segments.get(host, "")

    def checked(self, told: SegmentsInfo, own: str, node: str, status: Status) -> SegmentsInfo:
        """The segments with whether each is heard, and with those of the nodes that are expected, but not listed.

        ``own`` and ``node``: the names of this host's segment, and of this host.
        """
        heard = {self.segment_of(peer.name) for peer in status.peers if peer.state == "online"}
        missed = {self.segment_of(host.name) for host in status.attendance.away}
        unlisted = (heard | missed) - {"", *(one.name for one in told.segments)}
        segments = (*told.segments, *map(SegmentInfo, sorted(unlisted)))
        segments = tuple(replace(one, heard=one.name in {own, *heard}) for one in segments)
        near = {host.name for one in told.segments if one.name == own for host in one.hosts}
        met = {node, *(peer.name for peer in status.peers), *(host.name for host in status.attendance.away)}
        return replace(told, segments=segments, unheard=tuple(sorted(near - met)))
