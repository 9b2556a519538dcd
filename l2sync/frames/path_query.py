"""The messages for `l2sync why`: a question to all nodes about one path, and their answers."""

from dataclasses import dataclass
from enum import IntEnum

from construct import Int8ub, Int16ub, Int32sb, Int32ub, Int64sb, Int64ub

from .schema import Choice, Digest, Flag, Listed, Message, Octets, Perhaps, Record, Row, Text, declared

MOST_NOTES = 32
"""The most remarks in a report."""
MOST_BELOW = 50
"""The most failing paths that a report names."""


@declared(
    Record(
        "number" / Int32ub * "the number of the query in the sender's session",
        "tree" / Int64ub * "the tree: a hash of its name",
        "path" / Octets * "the path; empty: the tree's root",
    )
)
@dataclass(frozen=True, slots=True)
class Query(Message):
    """Asks all members what they have at a path. Each answers with a report."""

    number: int
    tree: int
    path: bytes


@declared(
    Record(
        "kind" / Int8ub * "the kind, numbered as in entries; 0: the path was deleted",
        "mode" / Int16ub * "the 12 permission bits",
        "uid" / Int32ub * "owner",
        "gid" / Int32ub * "group",
        "size" / Int64ub * "the size of a file in bytes",
        "mtime_s" / Int64sb * "the modification time: signed seconds since 1970",
        "mtime_ns" / Int32ub * "and nanoseconds",
        "state" / Digest * "a hash of the kind, attributes and content, to compare two nodes",
        "author" / Text * "the node that wrote this version",
        "replica" / Int64ub * "the replica that wrote it",
        "counter" / Int64ub * "the number of that write",
        "version"
        / Listed(
            Row(
                "replica" / Int64ub * "a replica",
                "counter" / Int64ub * "the number of its last write that this version includes",
            )
        )
        * "the version vector",
    )
)
@dataclass(frozen=True, slots=True)
class Standing(Message):
    """A node's version of a path, without its content."""

    kind: int
    mode: int
    uid: int
    gid: int
    size: int
    mtime_s: int
    mtime_ns: int
    state: bytes
    author: str
    replica: int
    counter: int
    version: tuple[tuple[int, int], ...]


class Note(IntEnum):
    """The subjects of remarks."""

    PENDING = 1
    RECEIVING = 2
    FAILING = 3
    UNREADABLE = 4
    IGNORED = 5
    PAUSED = 6
    SCANNING = 7
    CHANGED = 8
    UNSUPPORTED = 9
    OWNER = 10
    """The version's ``user:group``. Only in trees with owners by name, which older agents don't ask about."""


@declared(
    Record(
        "about" / Choice(Note) * "the subject",
        "text" / Text * "details for people",
        "again_s" / Int32sb * "seconds until the next try; -1: none is planned",
    )
)
@dataclass(frozen=True, slots=True)
class Remark(Message):
    """Something that happens at a path, or that stops it."""

    about: Note
    text: str
    again_s: int = -1


@declared(
    Record(
        "path" / Octets * "the path",
        "about" / Choice(Note) * "the subject",
        "text" / Text * "the reason, for people",
    )
)
@dataclass(frozen=True, slots=True)
class Below(Message):
    """A failing path below the one of the query."""

    path: bytes
    about: Note
    text: str


@declared(
    Record(
        "number" / Int32ub * "the number of the query",
        "known" / Flag * "whether the sender has this tree",
        "standing" / Perhaps(Standing.FORMAT) * "the sender's version, if it knows the path",
        "remarks" / Listed(Remark.FORMAT) * f"remarks on the path, {MOST_NOTES} at the most",
        "below" / Listed(Below.FORMAT) * f"failing paths below it, {MOST_BELOW} at the most",
        "in_trouble" / Int32ub * "the number of all failing paths below it",
    )
)
@dataclass(frozen=True, slots=True)
class Report(Message):
    """The answer to a query: what the sender has at the path."""

    number: int
    known: bool
    standing: Standing | None = None
    remarks: tuple[Remark, ...] = ()
    below: tuple[Below, ...] = ()
    in_trouble: int = 0
