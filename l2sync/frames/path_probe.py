"""The messages that test which frames get through the segment, and those that go around its faults."""

from dataclasses import dataclass
from enum import IntEnum

from construct import ExprValidator, GreedyBytes, Int8ub, Int16ub, Int32ub

from .schema import Choice, Int48ub, Listed, Message, Record, Row, declared


class ProbePath(IntEnum):
    """The destinations of a probe."""

    UNICAST = 0
    BROADCAST = 1
    MULTICAST = 2


class Asking(IntEnum):
    """The answers that the sender of a probe may want."""

    NOTHING = 0
    TALLY = 1
    ALIVE = 2
    SIZE = 3


@declared(
    Record(
        "number" / Int32ub * "the number of the test in the sender's session; all its probes have it",
        "lane" / Choice(ProbePath) * "the destination",
        "asking"
        / Choice(Asking)
        * "the wanted answer: none; a tally; a tally, since no frame to all nodes has arrived; the size",
        "padding" / GreedyBytes * "zeros, so that the frame has the size to be tested",
    )
)
@dataclass(frozen=True, slots=True)
class Probe(Message):
    """A frame that tests whether it arrives."""

    number: int
    lane: ProbePath
    asking: Asking
    padding: bytes = b""


@declared(
    Record(
        "sizes"
        / Listed(
            Row(
                "session" / Int32ub * "the last 32 bits of the session that probed",
                "number" / Int32ub * "the number of the test",
                "largest" / Int16ub * "bytes of its largest probe that has arrived, from header to tag",
            )
        )
        * "the probes that have arrived"
    )
)
@dataclass(frozen=True, slots=True)
class Probed(Message):
    """The probes of several nodes that have arrived. One frame answers all of them."""

    sizes: tuple[tuple[int, int, int], ...]


@declared(
    Record(
        "number" / Int32ub * "the number of the test",
        "heard"
        / Int48ub
        * "the number of frames to all nodes that have arrived from the receiver's session, without probes",
        "largest" / Int16ub * "bytes of the largest probe of this test that has arrived, from header to tag",
        "unicast" / Int16ub * "the number of its probes to this node alone that have arrived",
        "broadcast" / Int16ub * "the same for its broadcast probes",
        "multicast" / Int16ub * "the same for its multicast probes",
    )
)
@dataclass(frozen=True, slots=True)
class Tally(Message):
    """Tells one node which of its frames have arrived."""

    number: int
    heard: int
    largest: int
    unicast: int = 0
    broadcast: int = 0
    multicast: int = 0


@declared(
    Record(
        "next" / Int16ub * "the node to which the receiver relays the sender's frames to all; 0xFFFF: relay nothing; "
        "flag 0x8000: relay only its data frames to 0xFFFE"
    )
)
@dataclass(frozen=True, slots=True)
class Chain(Message):
    """The sender's frames to all travel from node to node. This names the next node."""

    next: int


BULK_ONLY = 0x8000
"""A flag in `Chain.next`: only frames to `ALONG_CHAIN` are passed on. Agents before 0.3.0 don't know it."""
MOST_PARTS = 64


@declared(
    Record(
        "kind" / Int8ub * "the kind of the whole frame",
        "serial" / Int48ub * "the serial of the whole frame, lower than those of its parts",
        "index" / Int8ub * "the number of this part, from 0",
        "count" / ExprValidator(Int8ub, lambda n, _: 2 <= n <= MOST_PARTS) * "the number of parts, 2 to 64",
        "content" / GreedyBytes * "a part of the whole frame's plaintext",
    )
)
@dataclass(frozen=True, slots=True)
class Part(Message):
    """A part of a frame that is too large to get through."""

    kind: int
    serial: int
    index: int
    count: int
    content: bytes
