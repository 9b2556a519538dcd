"""The messages for joining and leaving the cluster."""

from dataclasses import dataclass
from enum import IntEnum

from construct import Int16ub, Int32ub, Int64ub

from .schema import (
    Choice,
    Flag,
    Int48ub,
    Listed,
    Message,
    Name,
    Nonce,
    Record,
    Row,
    Text,
    declared,
    spans,
)


@declared(
    Record(
        "name" / Name * "the sender's name",
        "nonce" / Nonce * "a random value, renewed every 30 s; a node that echoes it is alive now",
    )
)
@dataclass(frozen=True, slots=True)
class Hello(Message):
    """A node without an id looks for other nodes."""

    name: str
    nonce: bytes


@declared(
    Record(
        "session" / Int64ub * "the newcomer's session",
        "name" / Name * "the newcomer's name",
        "id" / Int16ub * "the id that this name had before; 0xFFFF: none",
        "echo" / Nonce * "the newcomer's nonce; zeros: it is unknown, and this is a challenge",
    )
)
@dataclass(frozen=True, slots=True)
class Newcomer(Message):
    """One of the newcomers that a welcome answers."""

    session: int
    name: str
    id: int
    echo: bytes


@declared(
    Record(
        "name" / Name * "the sender's name",
        "nonce" / Nonce * "the sender's nonce",
        "taken" / spans(Int16ub, "the lowest id of a range", "the highest id of the range") * "the ids in use",
        "newcomers" / Listed(Newcomer.FORMAT) * "the nodes that this answers",
    )
)
@dataclass(frozen=True, slots=True)
class Welcome(Message):
    """A member answers several newcomers, or challenges unknown sessions."""

    name: str
    nonce: bytes
    taken: tuple[tuple[int, int], ...]
    newcomers: tuple[Newcomer, ...]


@declared(
    Record(
        "session" / Int64ub * "the peer's session",
        "nonce" / Nonce * "the peer's nonce",
    )
)
@dataclass(frozen=True, slots=True)
class Echo(Message):
    """The proof for one peer that the sender has received its nonce."""

    session: int
    nonce: bytes


@declared(
    Record(
        "name" / Name * "the sender's name",
        "nonce" / Nonce * "the sender's nonce",
        "base" / Int48ub * "the place of the next message in the sender's broadcast stream",
        "echoes" / Listed(Echo.FORMAT) * "the nonces of all nodes whose welcome has arrived",
    )
)
@dataclass(frozen=True, slots=True)
class Register(Message):
    """The sender takes the id in the header's ``src``. It repeats this until all nodes that welcomed it have acked."""

    name: str
    nonce: bytes
    base: int
    echoes: tuple[Echo, ...]


@declared(
    Record(
        "base" / Int48ub * "the registered node gets the sender's broadcast stream from this place on",
        "echo" / Nonce * "the registered node's nonce",
    )
)
@dataclass(frozen=True, slots=True)
class Registration(Message):
    """The part of an ack that answers a register."""

    base: int
    echo: bytes


@declared(
    Record(
        "stream" / Int48ub * "the place of the next message in the sender's broadcast stream",
        "enrolled"
        / Listed(
            Row(
                "base" / Int48ub * "the registered node gets this stream from this place on",
                "echo" / Nonce * "the registered node's nonce",
            )
        )
        * "the registers that this answers; each node finds its own nonce",
    )
)
@dataclass(frozen=True, slots=True)
class Roll(Message):
    """Answers many registers at once. An ack with a registration answers one."""

    stream: int
    enrolled: tuple[tuple[int, bytes], ...]


class RejReason(IntEnum):
    """Reasons for a rej."""

    ID_TAKEN = 1
    LOCKED = 3


@declared(
    Record(
        "reason" / Choice(RejReason) * "the reason",
        "number" / Int32ub * "the number of the lock request concerned, else the last 32 bits of the refused session",
        "id" / Int16ub * "the id that is in use, else 0xFFFF",
        "text" / Text * "the reason for people",
    )
)
@dataclass(frozen=True, slots=True)
class Rej(Message):
    """An objection: another node has this id, or has locked these paths."""

    reason: RejReason
    number: int
    id: int
    text: str


class DieReason(IntEnum):
    """Reasons for a die."""

    NAME_TAKEN = 1
    BANNED = 2
    BEHIND = 3


@declared(
    Record(
        "reason" / Choice(DieReason) * "the reason; behind: the session reuses serials",
        "session" / Int64ub * "the session concerned",
        "echo" / Nonce * "the session's latest nonce, so that a recording has no effect",
        "text" / Text * "the reason for people",
    )
)
@dataclass(frozen=True, slots=True)
class Die(Message):
    """A session must end, and its node begins a new one. A member ignores this, except for the reason `behind`."""

    reason: DieReason
    session: int
    echo: bytes
    text: str


@declared(Record("text" / Text * "the reason, for people; may be empty"))
@dataclass(frozen=True, slots=True)
class Bye(Message):
    """The sender leaves the cluster."""

    text: str


@declared(
    Record(
        "records"
        / Listed(
            Row(
                "name" / Name * "the node concerned",
                "banned" / Flag * "whether it is banned; if not, its ban is lifted",
                "stamp" / Int64ub * "the logical time of the order",
                "by" / Name * "the node on which it was ordered, or `l2sync/ban` if a setting has ordered it",
            )
        )
        * "bans; of two records for one name, the one with the greater stamp counts, then the greater `by`",
        "departed"
        / Listed(
            Row(
                "name" / Name * "a node that will not return, and is no longer expected",
                "stamp" / Int64ub * "the logical time of the order; a later return of the node cancels it",
            )
        )
        * "the nodes that were removed",
    )
)
@dataclass(frozen=True, slots=True)
class Ban(Message):
    """Bans, lifted bans and removed nodes. Sent to all nodes, and to each node that comes online."""

    records: tuple[tuple[str, bool, int, str], ...]
    departed: tuple[tuple[str, int], ...] = ()


@declared(Record("base" / Int48ub * "the receiver gets the sender's broadcast stream from this place on"))
@dataclass(frozen=True, slots=True)
class Base(Message):
    """The sender's broadcast stream has continued between its register and the answer. The receiver skips that part.

    The receiver ends the sender's lock requests that it knows, users' after 10 s. Valid ones follow from this place on.
    """

    base: int
