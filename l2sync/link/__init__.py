"""The interface of links, the link over an Ethernet socket, and several links as one.

A link may lose, duplicate and reorder frames.
"""

from .base import BROADCAST, FrameTooLong, Link, LinkDown, LinkError, LinkStatistics, Received, ReceivedRun, frame_count
from .ethernet.packet import PacketLink
from .ethernet.tap import SegmentTap
from .gate_link import GateLink
from .multi import MultiLink, Port, ProvenPing

__all__ = [
    "BROADCAST",
    "FrameTooLong",
    "GateLink",
    "Link",
    "LinkDown",
    "LinkError",
    "LinkStatistics",
    "MultiLink",
    "PacketLink",
    "Port",
    "ProvenPing",
    "Received",
    "ReceivedRun",
    "SegmentTap",
    "frame_count",
]
