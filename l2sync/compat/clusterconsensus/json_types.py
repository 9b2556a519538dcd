"""The JSON of a quorum's messages, as the program that speaks the written protocol reads it.

It reads names in any case, takes the last of two, and takes null for a missing field.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable
from typing import Annotated, TypeVar

import msgspec

from l2sync.consensus.messages import AddMember, Changes, Entry, Member, RemoveMember, Snapshot, Staged, Value, Wish

MOST = (1 << 62) - 1
"""The largest instance, and the largest sequence, that a member of ours accepts."""
_MOST_PARTS = 1 << 17
"""The most lists, objects and commas in a message. Each takes far more memory than its letter. Long is only base64."""
_MOST_BEYOND_ASCII = 1 << 20
"""The most bytes of a message with other letters than ASCII: one of them makes each letter take four bytes."""
_LONGEST_ADDRESS = 8192
"""The most letters in a member's address. It may be logged."""
_SPELLINGS = {"seq": "sequence", "chg": "changes", "snap": "snapshot", "acceptedinstance": "accepted"}
"""Names in the written protocol, and those in the program."""
_BASE64 = re.compile(r"[A-Za-z0-9+/]*={0,2}")

_Written = Annotated[int, msgspec.Meta(ge=0)]
"""A number of the written protocol. It may be larger than `MOST`."""
_Number = Annotated[int, msgspec.Meta(ge=0, le=MOST)]
_Identity = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
_T = TypeVar("_T")


class AddressFields(msgspec.Struct, frozen=True):
    """A member."""

    addr: Annotated[str, msgspec.Meta(max_length=_LONGEST_ADDRESS)] = ""
    incarnation: _Identity = 0

    def member(self) -> Member:
        return Member(clean(self.addr), self.incarnation)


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
        return Changes(tuple(map(from_text, self.changes)))


class StateFields(msgspec.Struct, frozen=True):
    """The whole state, in a witness's answer to a candidate that lacks it."""

    sequence: _Number
    participants: tuple[AddressFields, ...]
    snapshot: str
    awaited: tuple[str, ...] = ()
    removal: _Number = 0

    def state(self) -> Snapshot:
        members = tuple(one.member() for one in self.participants)
        awaited = tuple(map(clean, self.awaited))
        return Snapshot(self.sequence, members, awaited, self.removal, from_text(self.snapshot))


class RequestFields(msgspec.Struct, frozen=True):
    """All fields of all requests. The names are in lower case."""

    instance: _Written = 0
    sequence: _Written = 0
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
    """Why a request was refused."""

    code: str = ""
    err: str = ""


class AnswerFields(msgspec.Struct, frozen=True):
    """All fields of all answers. The names are in lower case."""

    accepted: bool | _Written | None = None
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
    """Decode an object as the program does. Raises ValueError.

    It reads names in any case, takes the last of two, and takes null for a missing field.
    """
    if sum(map(body.count, (b"[", b"{", b","))) > _MOST_PARTS or (
        len(body) > _MOST_BEYOND_ASCII and not body.isascii()
    ):
        raise ValueError("it has too many parts")
    try:
        told = json.loads(body.decode(errors="replace"), object_pairs_hook=_lower_case, parse_constant=_refuse)
        return msgspec.convert({} if told is None else told, kind)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ValueError(str(error)) from None


def _lower_case(pairs: Iterable[tuple[str, object]]) -> dict[str, object]:
    found = {name.lower(): value for name, value in pairs if value is not None}
    for written, coded in _SPELLINGS.items():
        if written in found:
            found.setdefault(coded, found[written])
    return found


def _refuse(constant: str) -> None:
    raise ValueError(f"{constant} is no JSON")


def clean(text: str) -> str:
    """The text without halves of surrogate pairs, which can't be encoded."""
    return text.encode(errors="replace").decode()


def text(data: bytes) -> str:
    """Encode bytes as base64."""
    return base64.b64encode(data).decode()


def texts(changes: Iterable[bytes]) -> list[str]:
    """Encode each of the changes as base64."""
    return [text(change) for change in changes]


def from_text(text: str) -> bytes:
    """Decode base64 as the program does: padding is needed, and line breaks are ignored. Raises ValueError."""
    text = text.replace("\n", "").replace("\r", "")
    if len(text) % 4 or not _BASE64.fullmatch(text):
        raise ValueError("illegal base64 data")
    return base64.b64decode(text)
