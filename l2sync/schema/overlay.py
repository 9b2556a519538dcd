"""What the agent and its gate tell each other of the segments of a joined cluster, and what users see of it."""

from __future__ import annotations

from typing import Annotated, TypeAlias

import msgspec

Seconds = Annotated[float, msgspec.Meta(ge=0, le=60)]


class OverlaySecret(msgspec.Struct, frozen=True):
    """The secrets of the wide links under one cluster key. All hosts with the key derive the same ones.

    They are secret keys of CURVE, 32 bytes each. They open no frame, and the cluster key can't be derived from them.
    """

    server: bytes
    client: bytes


class BridgeQuery(msgspec.Struct, frozen=True, tag="bridge", tag_field="request"):
    """What a gate has to know to join this host to other segments. Answered with :class:`BridgeInfo`.

    ``known``: the answer's ``version`` of an earlier request. Then this waits up to ``wait_s`` until it has changed.
    """

    known: str = ""
    wait_s: Seconds = 0


class BridgeInfo(msgspec.Struct, frozen=True):
    """``segment`` is empty if the cluster has one segment only. Then there is nothing to do, and no secret."""

    version: str
    cluster: str
    node: str
    segment: str = ""
    socket: str = ""
    """The path of the socket for frames: see `l2sync.overlay.segment_port`."""
    secrets: tuple[OverlaySecret, ...] = ()
    """The first one is in force. The others are known while the cluster's key is replaced."""
    has_interface: bool = True
    """Whether the host has an interface on its segment. Otherwise it reaches its segment by the bridge."""


class SegmentHost(msgspec.Struct, frozen=True):
    """A host of a segment. ``role``: ``bridge``, ``standby``, or ``attached`` (no interface; it hears the bridge)."""

    name: str
    role: str
    addresses: tuple[str, ...] = ()
    """The IP addresses and ports at which its gate listens for other hosts."""


class SegmentLink(msgspec.Struct, frozen=True):
    """The wide link from this host to a host of another segment. Rates are in bytes per second, over some seconds."""

    host: str
    round_trip_s: float | None = None
    sent: int = 0
    """Bytes since the link was made."""
    received: int = 0
    dropped: int = 0
    """Packets that were dropped, because the link's queue had no room for them."""
    rate: float = 0
    """The rate at which packets may be sent now."""


class SegmentInfo(msgspec.Struct, frozen=True):
    """A segment. ``bridge`` is empty if none of its hosts is the bridge now. ``link``: None for this host's own."""

    name: str
    number: int = -1
    bridge: str = ""
    hosts: tuple[SegmentHost, ...] = ()
    link: SegmentLink | None = None
    heard: bool = False
    """Whether a node of it is online here. For one's own segment, it is true."""


class SegmentsInfo(msgspec.Struct, frozen=True):
    """All segments as this host's gate sees them, its own first."""

    segments: tuple[SegmentInfo, ...] = ()
    role: str = "standby"
    """What this host does: see :class:`SegmentHost`."""
    coordinator: str = "quorum"
    problem: str = ""
    """Why segments are not joined, and what to do."""
    unlisted: tuple[str, ...] = ()
    """Hosts with which the gate has a link, but which the coordinator does not list."""
    unheard: tuple[str, ...] = ()
    """Hosts that the coordinator lists on this segment, but which the agent has not met. The agent adds them."""


class TellSegmentsQuery(msgspec.Struct, frozen=True, tag="tell_segments", tag_field="request"):
    """The gate tells its agent what it knows, at each change, and every 5 s at the latest."""

    told: SegmentsInfo


class SegmentsQuery(msgspec.Struct, frozen=True, tag="segments", tag_field="request"):
    """Answered with :class:`SegmentsInfo`. Code ``failed``: the cluster has one segment only, or no gate runs."""


OverlayQuery: TypeAlias = BridgeQuery | TellSegmentsQuery | SegmentsQuery
