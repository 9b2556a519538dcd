"""Carries sealed frames between segments, without I/O and without a key.

Each segment has one bridge: the host that holds the quorum's lock on the segment. `Forwarder` is its state machine. The
driver gives it the frames of the segment, the packets of the wide links, the lock, and the time. It returns what has to
be sent, and where.
"""

from .forwarder import Forwarder, Role, ToLink, ToSegment
from .packets import MOST_SEGMENTS, BadPacket, Reach

__all__ = ["MOST_SEGMENTS", "BadPacket", "Forwarder", "Reach", "Role", "ToLink", "ToSegment"]
