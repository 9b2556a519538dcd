"""What wakes an idle agent, and how soon (decision 44). Only this module decides that.

An idle agent sleeps until a frame comes, a disk thread has a result, the kernel reports a change in a tree, or a
deadline of its node is reached. Each wake-up costs 0.3 to 0.6 ms of processor time, whatever it is for. So whatever can
wait has a row in `Wake`: how urgent it is, and how long it may be put off. All other code looks there.
docs/reference/wake-ups.md shows the rows.
"""

from __future__ import annotations

from enum import Enum, auto

from l2sync.base.time_units import MS


class Urgency(Enum):
    """How soon an agent wakes for something."""

    AT_ONCE = auto()
    """Somebody waits for it."""
    WITH_NEXT = auto()
    """What follows at once wakes the agent, and both are handled then."""
    SOON = auto()
    """Nobody waits. Whatever comes within its delay is handled with it, in one wake-up."""
    WITH_OTHERS = auto()
    """It waits until the agent is awake for something else. The agent's own ping, once a second, is the latest."""


class Wake(Enum):
    """The rows: what could wake an agent, its urgency, and for how long (ns) it may be put off."""

    # Frames of other nodes.
    FRAME = Urgency.AT_ONCE, 0, "a frame of another node"
    ANNOUNCEMENT = Urgency.WITH_NEXT, 0, "the lock and the entries of a small change, whose data follows at once"
    PING = Urgency.WITH_OTHERS, 0, "a ping"
    AWAITED_PING = Urgency.SOON, 20 * MS, "a ping, while a flush, a lock or a node that was just met waits for it"
    CROSSING = Urgency.SOON, 50 * MS, "a ping that this host, as a bridge, passes on to other segments"
    # What this node sends. It wakes the receiver, too.
    AWAITED_ACK = Urgency.AT_ONCE, 0, "the ack of a register, or of a lock that a user waits for"
    ACK = Urgency.SOON, 25 * MS, "any other ack: one covers several messages, as in QUIC"
    DIGEST = Urgency.SOON, 250 * MS, "the new digest of a tree that is being sent; at the end it goes out at once"
    REQUEST = Urgency.SOON, 8 * MS, "the request for missing chunks of a small change, which come unasked"
    # The disk.
    RESULT = Urgency.AT_ONCE, 0, "a result of the disk that the node needs to go on"
    STAGING = Urgency.WITH_NEXT, 0, "the staging of a small change, which is committed at once"
    READ_AHEAD = Urgency.WITH_NEXT, 0, "content that was read for a new batch, whose entries are written next"
    LATE_CHUNK = Urgency.SOON, 3 * MS, "a small change that is not complete: the disk is asked what it has of it"
    COMMITTED = Urgency.SOON, 20 * MS, "the report that a small change is in place, and the kernel's reports of it"
    # The kernel's reports of changes in a tree.
    OWN_WRITES = Urgency.SOON, 50 * MS, "what the agent writes itself for a large change"
    OWN_SCAN = Urgency.SOON, 100 * MS, "the scan of what the agent has written itself, which rarely finds anything"
    BESIDE_CHANGE = Urgency.SOON, 100 * MS, "pings and periodic checks, while a small change is on its way"
    HOUSEKEEPING = Urgency.WITH_OTHERS, 1500 * MS, "periodic checks of the host, the trees and the memory"

    def __init__(self, urgency: Urgency, delay: int, what: str) -> None:
        self.urgency = urgency
        self.delay = delay
        self.what = what

    @property
    def delay_s(self) -> float:
        """The delay in seconds."""
        return self.delay / 1e9
