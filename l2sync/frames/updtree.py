"""The message that compares trees and carries entries. It has a head and a payload.

The payload is compressed if that makes it smaller. A reader never unpacks more than `MAX_PAYLOAD` bytes.
"""

import struct
from dataclasses import dataclass
from enum import IntEnum
from typing import ClassVar, Self

import zstandard
from construct import GreedyBytes, Int8ub, Int16ub, Int32ub, Int64ub

from .errors import LocalError, RemoteError
from .schema import Choice, Digest, Flag, Listed, LongOctets, Message, Octets, Prefix, Record, Row, declared

MAX_PAYLOAD = 8 * 1024 * 1024
"""The most bytes in an unpacked payload."""
_WORTH_COMPRESSING = 64


class Form(IntEnum):
    """The kinds of payload."""

    DIGESTS = 1
    ASK = 2
    ENTRIES = 3
    COMPARE = 4
    COMPARED = 5
    WAITING = 8


class InternalForm(IntEnum):
    """Further kinds of payload, numbered with those of `Form`. Unlike its members, they are no exported names."""

    POSITIONS = 9
    CALL = 10
    BACKLOG = 12
    TREE_SIZE = 13


class Codec(IntEnum):
    """The compression of the payload."""

    RAW = 0
    ZSTD = 1


@declared(
    Record(
        "path" / Octets * "the directory; empty: the root",
        "prefix" / Prefix * "the first hexadecimal digits of the name hashes in this piece",
        "total" / Int32ub * "the number of children in this piece",
        "buckets"
        / Listed(
            Row(
                "nibble" / Int8ub * "the next digit, 0 to 15",
                "digest" / Digest * "the digest of all children with prefix and digit",
                check=lambda nibble, digest: nibble < 16,
            )
        )
        * "digests by the next digit, if there are many children",
        "names"
        / Listed(
            Row(
                "name" / Octets * "the child's name",
                "entry" / Digest * "the digest of its entry",
                "subtree" / Digest * "the digest of everything below it",
            )
        )
        * "the children, if there are few",
    )
)
@dataclass(frozen=True, slots=True)
class Piece(Message):
    """Some children of a directory: those whose hashed names have the same prefix. As names, or as digests."""

    path: bytes
    prefix: bytes
    total: int
    buckets: tuple[tuple[int, bytes], ...]
    names: tuple[tuple[bytes, bytes, bytes], ...]


@declared(Record("pieces" / Listed(Piece.FORMAT) * "the pieces"))
@dataclass(frozen=True, slots=True)
class Digests(Message):
    """Pieces of the sender's tree, which others compare with theirs."""

    FORM: ClassVar = Form.DIGESTS
    pieces: tuple[Piece, ...]


@declared(
    Record(
        "items"
        / Listed(
            Row("path" / Octets * "the entry's path", "recursive" / Flag * "whether everything below it is wanted too")
        )
        * "the entries that the sender wants"
    )
)
@dataclass(frozen=True, slots=True)
class Ask(Message):
    """Requests entries."""

    FORM: ClassVar = Form.ASK
    items: tuple[tuple[bytes, bool], ...]


@declared(
    Record(
        "number" / Int32ub * "the number of this request",
        "first" / Flag * "whether a comparison begins with it",
        "last" / Flag * "whether the sender knows of no further places that differ",
        "pieces" / Listed(Piece.FORMAT) * "pieces of the sender's tree, 64 at the most",
    )
)
@dataclass(frozen=True, slots=True)
class Compare(Message):
    """Asks one node to send all that these pieces lack. Only for nodes with the feature `CATCH_UP`."""

    FORM: ClassVar = Form.COMPARE
    number: int
    first: bool
    last: bool
    pieces: tuple[Piece, ...]


class Outcome(IntEnum):
    """How far a comparison is."""

    MORE = 0
    COMPLETE = 1
    REFUSED = 2


@declared(
    Record(
        "number" / Int32ub * "the number of the request",
        "outcome" / Choice(Outcome) * "whether the comparison goes on, has ended, or has to begin again",
        "last_batch" / Int32ub * "the sender's latest batch; once complete, pointers in later ones are in order",
        "deeper"
        / Listed(Row("path" / Octets * "a directory", "prefix" / Prefix * "the first digits of name hashes in it"))
        * "places that differ, whose pieces are to be sent",
    )
)
@dataclass(frozen=True, slots=True)
class Compared(Message):
    """The reply to `Compare`."""

    FORM: ClassVar = Form.COMPARED
    number: int
    outcome: Outcome
    last_batch: int
    deeper: tuple[tuple[bytes, bytes], ...]


@declared(
    Record(
        "total" / Int32ub * "the number of paths that wait; 0: none any more",
        "paths" / Listed(Octets) * "the first of them",
    )
)
@dataclass(frozen=True, slots=True)
class Waiting(Message):
    """Names the paths that the sender doesn't update yet, because a process has them open for writing."""

    FORM: ClassVar = Form.WAITING
    total: int
    paths: tuple[bytes, ...]


class Claim(IntEnum):
    """Who holds the positions of a message."""

    ALL = 0
    MORE = 1
    GRANT = 2
    FIRST = 3


@declared(
    Record(
        "claim" / Choice(Claim) * "all: the sender holds these; more: these too; grant: the receiver has reached them; "
        "first: as all, and the receiver is to reply with all of its own",
        "epoch" / Int32ub * "of a grant: the receiver's epoch, in which it has reached them; otherwise 0",
        "positions"
        / Listed(
            Row(
                "history" / Int64ub * "a random number of the node that has issued the position",
                "sequence" / Int64ub * "the position in that history",
            )
        )
        * "the positions, 256 at the most",
    )
)
@dataclass(frozen=True, slots=True)
class Positions(Message):
    """Announces or grants positions in a tree's history. Only for nodes with the feature `POSITIONS`."""

    FORM: ClassVar = InternalForm.POSITIONS
    claim: Claim
    epoch: int
    positions: tuple[tuple[int, int], ...]


class CallPart(IntEnum):
    """The messages of a remote procedure call."""

    REQUEST = 0
    REPLY = 1
    ERROR = 2


@declared(
    Record(
        "number" / Int64ub * "the number of the call in the caller's session",
        "part" / Choice(CallPart) * "whether this is the request, its reply, or why there is none",
        "content" / LongOctets * "MessagePack: see l2sync/agent/runtime/peer_calls.py; of an error, text in UTF-8",
    )
)
@dataclass(frozen=True, slots=True)
class Call(Message):
    """A message of a remote procedure call. Its tree is 0. Only for nodes with the feature `CALLS`."""

    FORM: ClassVar = InternalForm.CALL
    number: int
    part: CallPart
    content: bytes


@declared(
    Record(
        "node" / Int16ub * "the id of the node that lacks changes",
        "entries" / Int64ub * "the entries that it has yet to commit",
        "size" / Int64ub * "the bytes of content that it has yet to get",
        "queued" / Int64ub * "those of them that are in no batch yet",
        "whole" / Flag * "whether this is the whole difference of the trees, which other senders may report too",
        "lower_bound" / Flag * "whether it may lack more",
    )
)
@dataclass(frozen=True, slots=True)
class Debt(Message):
    """What the sender has yet to send to one node."""

    node: int
    entries: int
    size: int
    queued: int
    whole: bool
    lower_bound: bool


@declared(
    Record(
        "last_batch" / Int32ub * "the sender's latest batch",
        "scanning" / Flag * "whether it includes changes that the sender's digest does not have yet",
        "debts" / Listed(Debt.FORMAT) * "what each node lacks; none: the transfer has ended",
        "files" / Listed(Row("path" / Octets * "its path", "size" / Int64ub * "its size")) * "the next queued files",
    )
)
@dataclass(frozen=True, slots=True)
class Backlog(Message):
    """Reports what the sender has yet to send, for the status. Only for nodes with the feature `BACKLOGS`."""

    FORM: ClassVar = InternalForm.BACKLOG
    last_batch: int
    scanning: bool
    debts: tuple[Debt, ...]
    files: tuple[tuple[bytes, int], ...]


@declared(Record("entries" / Int64ub * "the living entries", "size" / Int64ub * "the bytes of all files"))
@dataclass(frozen=True, slots=True)
class TreeSize(Message):
    """The size of the sender's tree, in reply to a `Backlog` that names it."""

    FORM: ClassVar = InternalForm.TREE_SIZE
    entries: int
    size: int


_ENTRIES = struct.Struct(">BIH")
_LENGTH = struct.Struct(">I")


@declared(
    Record(
        "last" / Flag * "whether these are the last entries of the batch",
        "first" / Int32ub * "the index of the first one in the batch",
        "entries" / Listed(LongOctets) * "the packed entries; none after the last ones: the content is still to come",
    )
)
@dataclass(frozen=True, slots=True)
class Entries(Message):
    """Some entries of a batch. Hand-packed besides its declaration, because a first sync has hundreds of thousands."""

    FORM: ClassVar = Form.ENTRIES
    last: bool
    first: int
    entries: tuple[bytes, ...]

    def _pack(self) -> bytes:
        parts = [_ENTRIES.pack(bool(self.last), self.first, len(self.entries))]
        for entry in self.entries:
            parts += (_LENGTH.pack(len(entry)), entry)
        return b"".join(parts)

    @classmethod
    def _parse(cls, body: bytes) -> Self:
        last, first, count = _ENTRIES.unpack_from(body)
        if last > 1:
            raise ValueError("a flag that is none")
        entries = []
        at, read = _ENTRIES.size, _LENGTH.unpack_from
        for _ in range(count):
            begin = at + 4
            at = begin + read(body, at)[0]
            entries.append(body[begin:at])
        # A slice beyond the end is silently short; then `at` has passed the end too.
        if at != len(body):
            raise ValueError("lengths that do not add up")
        return cls(bool(last), first, tuple(entries))


Payload = Digests | Ask | Entries | Compare | Compared | Waiting | Positions | Backlog | TreeSize | Call
_PAYLOADS: dict[Form | InternalForm, type[Payload]] = {
    Form.DIGESTS: Digests,
    Form.ASK: Ask,
    Form.ENTRIES: Entries,
    Form.COMPARE: Compare,
    Form.COMPARED: Compared,
    Form.WAITING: Waiting,
    InternalForm.POSITIONS: Positions,
    InternalForm.BACKLOG: Backlog,
    InternalForm.TREE_SIZE: TreeSize,
    InternalForm.CALL: Call,
}
_FORMS = {int(form): form for form in _PAYLOADS}
_UPDTREE = struct.Struct(">QIBB")


def _form(number: int) -> Form | InternalForm:
    """The kind of payload with this number. Raises ValueError if there is none."""
    if number not in _FORMS:
        raise ValueError(f"{number} is no kind of payload")
    return _FORMS[number]


@declared(
    Record(
        "tree" / Int64ub * "the tree: a hash of its name",
        "batch" / Int32ub * "the number of the batch with these entries; 0: none",
        "form" / Choice(Form, InternalForm) * "the kind of payload",
        "codec" / Choice(Codec) * "the compression",
        "payload" / GreedyBytes * "one of the payloads below",
    )
)
@dataclass(frozen=True, slots=True)
class Updtree(Message):
    """Carries digests of a tree, a request for entries, entries, or a step of catching up."""

    tree: int
    batch: int
    form: Form | InternalForm
    codec: Codec
    payload: bytes

    def _pack(self) -> bytes:
        head = _UPDTREE.pack(self.tree, self.batch, _form(self.form), Codec(self.codec))
        return head + self.payload

    @classmethod
    def _parse(cls, body: bytes) -> Self:
        tree, batch, form, codec = _UPDTREE.unpack_from(body)
        return cls(tree, batch, _form(form), Codec(codec), body[_UPDTREE.size :])


def pack_updtree(tree: int, batch: int, payload: Payload) -> bytes:
    """Pack the body of an updtree, compressed if that makes it smaller.

    Raises LocalError if a value doesn't fit its field, or the payload is larger than `MAX_PAYLOAD`.
    """
    raw = payload.pack()
    if len(raw) > MAX_PAYLOAD:
        raise LocalError(f"a payload of {len(raw)} bytes; no reader would unpack it")
    if len(raw) >= _WORTH_COMPRESSING:
        # A reply may be megabytes of content, and the node's loop waits meanwhile.
        small = zstandard.compress(raw, level=1 if isinstance(payload, Call) else 6)
        if len(small) < len(raw):
            return Updtree(tree, batch, payload.FORM, Codec.ZSTD, small).pack()
    return Updtree(tree, batch, payload.FORM, Codec.RAW, raw).pack()


def unpack_updtree(message: Updtree) -> Payload:
    """Unpack the payload. Raises RemoteError: "malformed", or "bomb" if it is larger than `MAX_PAYLOAD`."""
    raw = message.payload
    if message.codec is Codec.ZSTD:
        raw = _decompress(raw)
    if len(raw) > MAX_PAYLOAD:
        raise RemoteError("bomb", f"a payload of {len(raw)} bytes")
    return _PAYLOADS[message.form].parse(raw)


def _decompress(packed: bytes) -> bytes:
    try:
        # The decompressor allocates the size that the data declares, so that is checked first.
        size = zstandard.get_frame_parameters(packed).content_size
        if size == zstandard.CONTENTSIZE_UNKNOWN or size == zstandard.CONTENTSIZE_ERROR:
            raise RemoteError("malformed", "compressed data that does not tell its size")
        if size > MAX_PAYLOAD:
            raise RemoteError("bomb", f"a payload of {size} bytes")
        decompressor = zstandard.ZstdDecompressor(max_window_size=MAX_PAYLOAD)
        return decompressor.decompress(packed, max_output_size=MAX_PAYLOAD, allow_extra_data=False)
    except zstandard.ZstdError as error:
        raise RemoteError("malformed", f"compressed data: {error}") from error
