"""Which hosts a gate has links with, and what it believes of them."""

from __future__ import annotations

from collections.abc import Iterator

from .coordinator.base import Place, Segment, View
from .links import Host

CANDIDATES = 3
"""So many hosts of a segment have links with the others, besides the bridge. So they can take over at once."""


def own_segment(view: View, name: str) -> Segment | None:
    """The segment of this name."""
    return next((segment for segment in view.segments if segment.name == name), None)


def _candidates(segment: Segment) -> Iterator[Place]:
    for number, place in enumerate(segment.hosts):
        if number < CANDIDATES or place.name == segment.bridge:
            yield place


def wanted(view: View, here: Place) -> list[Place]:
    """The hosts with which this one is to have links.

    The bridge of a segment, and those that may follow it, have links with those of all other segments. A host without
    an interface has links with those of its own.
    """
    own = own_segment(view, here.segment)
    if own is None:
        return []
    found = [place for place in _candidates(own) if here.attached and place.name != here.name]
    if any(place.name == here.name for place in _candidates(own)):
        found += [place for segment in view.segments if segment is not own for place in _candidates(segment)]
    return found


def place_of(view: View, host: Host) -> tuple[Segment, Place] | None:
    """Where a host belongs, as the coordinator says; None if it says nothing of it, or something else than the host.

    Each gate of the cluster can take any name and any segment. What it says of itself alone counts for nothing.
    """
    for segment in view.segments:
        for place in segment.hosts:
            if place.name == host.name:
                return (segment, place) if segment.name == host.segment else None
    return None
