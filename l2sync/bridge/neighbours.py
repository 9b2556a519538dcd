"""The overlay's topology: which hosts a gate connects to, and which segment a connected host belongs to."""

from __future__ import annotations

from collections.abc import Iterator

from .coordinator.base import HostRecord, Segment, View
from .links import Host

CANDIDATES = 3
"""The number of standby hosts of a segment that keep links to other segments, so that they can take over at once."""


def find_segment(view: View, name: str) -> Segment | None:
    """The segment of this name."""
    return next((segment for segment in view.segments if segment.name == name), None)


def _candidates(segment: Segment) -> Iterator[HostRecord]:
    for number, record in enumerate(segment.hosts):
        if number < CANDIDATES or record.name == segment.bridge:
            yield record


def desired_peers(view: View, here: HostRecord) -> list[HostRecord]:
    """The hosts with which this one is to have links.

    The bridge of a segment, and those that may follow it, have links with those of all other segments. A host without
    an interface has links with those of its own.
    """
    own = find_segment(view, here.segment)
    if own is None:
        return []
    peers = [record for record in _candidates(own) if here.attached and record.name != here.name]
    if any(record.name == here.name for record in _candidates(own)):
        peers += [record for segment in view.segments if segment is not own for record in _candidates(segment)]
    return peers


def locate(view: View, host: Host) -> tuple[Segment, HostRecord] | None:
    """A host's segment and record by the coordinator's view; None if it is not listed, or claims another segment.

    Any gate of the cluster can claim any name and segment, so its own claim is not enough.
    """
    for segment in view.segments:
        for record in segment.hosts:
            if record.name == host.name:
                return (segment, record) if segment.name == host.segment else None
    return None
