"""The JSON objects of the clusterconsensus protocol, and a parser that is as lenient as its Go implementation."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable
from typing import Annotated, TypeVar

import msgspec

from l2sync.consensus.messages import AddMember, Changes, Entry, Member, RemoveMember, Snapshot, Staged, Value, Wish

MAX_NUMBER = (1 << 62) - 1
"""The largest instance or sequence that l2sync accepts."""
_MAX_JSON_ITEMS = 1 << 17
"""Limit on the brackets and commas in a message: each item costs far more memory than its text."""
_MAX_NON_ASCII_BYTES = 1 << 20
"""Size limit of a message that is not ASCII: one such character can make Python store four bytes for each."""
_MAX_ADDRESS_LENGTH = 8192
"""Length limit of a member's address, which may be logged."""
_SPELLINGS = {"seq": "sequence", "chg": "changes", "snap": "snapshot", "acceptedinstance": "accepted"}
"""Maps the specification's field names to the implementation's."""
_BASE64 = re.compile(r"[A-Za-z0-9+/]*={0,2}")

_WireNumber = Annotated[int, msgspec.Meta(ge=0)]
"""A number as clusterconsensus sends it. It may exceed `MAX_NUMBER`."""
_Number = Annotated[int, msgspec.Meta(ge=0, le=MAX_NUMBER)]
_Identity = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
_T = TypeVar("_T")


class AddressFields(msgspec.Struct, frozen=True):
    """A member's address and incarnation."""

    addr: Annotated[str, msgspec.Meta(max_length=_MAX_ADDRESS_LENGTH)] = ""
    incarnation: _Identity = 0

    def member(self) -> Member:
        return Member(strip_surrogates(self.addr), self.incarnation)


class EntryFields(msgspec.Struct, frozen=True):
    """An entry of the log, or (with ``instance``) a value that was accepted for one."""

    sequence: _Number
    instance: _Number = 0
    changes: tuple[str, ...] = ()
    add: AddressFields | None = None
    remove: AddressFields | None = None
    rejoins: bool = False

    def entry(self) -> Entry:
        return Entry(self.sequence, self._value())

    def staged(self) -> Staged:
        return Staged(self.instance, self.sequence, self._value())

    def _value(self) -> Value:
        if self.add:
            return AddMember(self.add.member())
        if self.remove:
            return RemoveMember(self.remove.member().address, self.rejoins)
        return Changes(tuple(map(from_base64, self.changes)))


class StateFields(msgspec.Struct, frozen=True):
    """A snapshot, in a witness's reply to a candidate that lacks it."""

    sequence: _Number
    participants: tuple[AddressFields, ...]
    snapshot: str
    awaited: tuple[str, ...] = ()
    removal: _Number = 0

    def state(self) -> Snapshot:
        members = tuple(item.member() for item in self.participants)
        awaited = tuple(map(strip_surrogates, self.awaited))
        return Snapshot(self.sequence, members, awaited, self.removal, from_base64(self.snapshot))


class RequestFields(msgspec.Struct, frozen=True):
    """All fields of all requests. The names are in lower case."""

    instance: _WireNumber = 0
    sequence: _WireNumber = 0
    changes: tuple[str, ...] = ()
    mem: AddressFields = AddressFields()
    master: AddressFields = AddressFields()
    cluster: str = ""
    me: AddressFields = msgspec.field(default=AddressFields(), name="self")
    participants: tuple[AddressFields, ...] = ()
    snapshot: str = ""
    group: _Identity = 0
    sender: AddressFields | None = None
    known: _Number = 0
    probe: bool = False
    empty: bool = False
    rejoins: bool = False
    chosen: tuple[EntryFields, ...] = ()
    round: _Number = 0
    awaited: tuple[str, ...] = ()
    client: _Identity = 0
    number: _Identity = 0
    here: tuple[str, ...] = ()
    what: Wish = "change"
    offset: _Number | None = None
    size: _Number = 0


class ErrorFields(msgspec.Struct, frozen=True):
    """The error object of a reply."""

    code: str = ""
    err: str = ""


class ReplyFields(msgspec.Struct, frozen=True):
    """All fields of all replies. The names are in lower case."""

    accepted: bool | _WireNumber | None = None
    fail: bool = True
    err: ErrorFields = ErrorFields()
    group: _Identity = 0
    sender: AddressFields | None = None
    known: _Number | None = None
    staged: EntryFields | None = None
    chosen: tuple[EntryFields, ...] = ()
    newest: _Number = 0
    maylead: bool = True
    version: _Number = 0
    received: _Number = 0
    offset: _Number = 0
    size: _Number = 0
    state: StateFields | None = None
    result: str = ""
    master: AddressFields = AddressFields()


# --- JSON and base64 -------------------------------------------------------------------------------


def decode(body: bytes, kind: type[_T]) -> _T:
    """Decode a JSON object as clusterconsensus does. Raises ValueError.

    Names are case-insensitive, the last duplicate wins, and null counts as a missing field.
    """
    if sum(map(body.count, (b"[", b"{", b","))) > _MAX_JSON_ITEMS or (
        len(body) > _MAX_NON_ASCII_BYTES and not body.isascii()
    ):
        raise ValueError("it has too many parts")
    try:
        parsed = json.loads(
            body.decode(errors="replace"), object_pairs_hook=_lower_case, parse_constant=_reject_constant
        )
        return msgspec.convert({} if parsed is None else parsed, kind)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ValueError(str(error)) from None


def _lower_case(pairs: Iterable[tuple[str, object]]) -> dict[str, object]:
    fields = {name.lower(): value for name, value in pairs if value is not None}
    for specified, implemented in _SPELLINGS.items():
        if specified in fields:
            fields.setdefault(implemented, fields[specified])
    return fields


def _reject_constant(constant: str) -> None:
    raise ValueError(f"{constant} is no JSON")


def strip_surrogates(text: str) -> str:
    """Replace lone surrogates, which can't be encoded."""
    return text.encode(errors="replace").decode()


def to_base64(data: bytes) -> str:
    """Encode bytes as base64."""
    return base64.b64encode(data).decode()


def to_base64_list(changes: Iterable[bytes]) -> list[str]:
    """Encode each of the changes as base64."""
    return [to_base64(change) for change in changes]


def from_base64(text: str) -> bytes:
    """Decode base64 as clusterconsensus does: padding is needed, and line breaks are ignored. Raises ValueError."""
    text = text.replace("\n", "").replace("\r", "")
    if len(text) % 4 or not _BASE64.fullmatch(text):
        raise ValueError("illegal base64 data")
    return base64.b64decode(text)
