"""Owners by name: how an entry names its users and groups, so that it is the same on all hosts (decision 127).

In place of each uid and gid, also in access control lists, such an entry has a hash of the account's name. Its
attribute `OWNER_NAMES` lists the names. Id 0 stays 0 and has no name, as in rsync.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Literal, NamedTuple, TypeAlias, TypeVar

import msgspec
from blake3 import blake3

from .acl import ACLS, GROUP, USER, acl_entries, with_entries
from .entry import OWNER_NAMES, Observation

AccountKind: TypeAlias = Literal["user", "group"]
T = TypeVar("T", bound=Observation)

_ACL_TAGS: dict[int, AccountKind] = {USER: "user", GROUP: "group"}
_LETTERS: dict[bytes, AccountKind] = {b"u": "user", b"g": "group"}
_FIRST_ID = 1 << 31


class Account(NamedTuple):
    """A user or a group, by name."""

    kind: AccountKind
    name: bytes


@lru_cache(maxsize=1024)
def name_id(name: bytes) -> int:
    """The id that stands for a name in entries. It is neither 0 nor (uid_t) -1."""
    return _FIRST_ID + int.from_bytes(blake3(name).digest(length=8), "big") % (_FIRST_ID - 1)


def names_in(entry: Observation) -> dict[tuple[AccountKind, int], bytes]:
    """The names that an entry lists, by kind and id. Empty if it has only numbers."""
    listed = next((value for key, value in entry.xattrs if key == OWNER_NAMES), b"")
    words = (word for word in listed.split(b"\0") if word[:1] in _LETTERS)
    return {(_LETTERS[word[:1]], name_id(word[1:])): word[1:] for word in words}


def with_names(entry: T, accounts: Iterable[Account]) -> T:
    """The entry with these accounts as its `OWNER_NAMES`; without that attribute if there are none."""
    listed = b"\0".join(sorted({one.kind[0].encode() + one.name for one in accounts}))
    others = [one for one in entry.xattrs if one[0] != OWNER_NAMES]
    return msgspec.structs.replace(entry, xattrs=tuple(sorted([*others, (OWNER_NAMES, listed)] if listed else others)))


def map_ids(entry: T, convert: Callable[[AccountKind, int], int]) -> T:
    """The entry with each id but 0 converted: owner, group, and those in its access control lists.

    The lists keep their order, so that the reverse conversion gives the same bytes. Linux accepts ids in any order.
    """

    def mapped(kind: AccountKind, number: int) -> int:
        return number and convert(kind, number)

    uid, gid = mapped("user", entry.uid), mapped("group", entry.gid)
    xattrs = tuple((key, _map_acl(value, mapped) if key in ACLS else value) for key, value in entry.xattrs)
    return msgspec.structs.replace(entry, uid=uid, gid=gid, xattrs=xattrs)


def _map_acl(acl: bytes, convert: Callable[[AccountKind, int], int]) -> bytes:
    entries = acl_entries(acl)
    return with_entries(
        acl, ((tag, bits, convert(_ACL_TAGS[tag], id_) if tag in _ACL_TAGS else id_) for tag, bits, id_ in entries)
    )


def owner_text(entry: Observation) -> str:
    """``user:group`` by name, as `chown` takes it; empty if the entry lists no names."""
    if not (names := names_in(entry)):
        return ""
    ids: tuple[tuple[AccountKind, int], ...] = (("user", entry.uid), ("group", entry.gid))
    return b":".join(names.get(key, b"%d" % key[1]) for key in ids).decode(errors="backslashreplace")
