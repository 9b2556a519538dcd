"""POSIX ACLs, as the kernel stores them and as setfacl(1) changes them."""

from __future__ import annotations

import os
import stat
import struct
from pathlib import Path

Acl = tuple[tuple[str, int], ...]
"""Entries in the kernel's order, each with its permission bits. They are named as by getfacl: "u:", "u:1001", "m:"."""
ACCESS, DEFAULT = "system.posix_acl_access", "system.posix_acl_default"
OWNER, GROUP, MASK, OTHER = "u:", "g:", "m:", "o:"
_TAGS = {OWNER: 1, GROUP: 4, MASK: 16, OTHER: 32}
"""A named user or group has twice the tag of the file's own."""
_HEADER, _ENTRY = struct.pack("<I", 2), struct.Struct("<HHI")
_NO_ID = 0xFFFFFFFF
_LETTERS = {"r": 4, "w": 2, "x": 1}


def read(place: str | Path, attribute: str) -> Acl:
    """Empty if the file has no such list."""
    if attribute not in os.listxattr(place):
        return ()
    names = {tag: name for name, tag in _TAGS.items()}
    entries = _ENTRY.iter_unpack(os.getxattr(place, attribute)[len(_HEADER) :])
    return tuple((names.get(tag) or f"{names[tag // 2]}{number}", bits) for tag, bits, number in entries)


def of_mode(mode: int) -> Acl:
    """The minimal ACL that is equivalent to a mode."""
    return (OWNER, mode >> 6 & 7), (GROUP, mode >> 3 & 7), (OTHER, mode & 7)


def text(acl: Acl, prefix: str = "") -> str:
    return ",".join(f"{prefix}{name}:{bits}" for name, bits in acl)


def setfacl(place: Path, options: str) -> None:
    """Apply one option: ``-m ENTRIES``, ``-x ENTRIES``, ``-b`` or ``-k``. Only directories get ``d:`` entries."""
    mode = place.lstat().st_mode
    if stat.S_ISLNK(mode):
        return
    option, _, given = options.partition(" ")
    access, default = dict(read(place, ACCESS) or of_mode(mode)), dict(read(place, DEFAULT))
    base = {name: access[name] for name in (OWNER, GROUP, OTHER)}
    if option == "-b":
        _write(place, ACCESS, base | {GROUP: access[GROUP] & access.get(MASK, 7)})
    elif own := [entry for entry in given.split(",") if entry and not entry.startswith("d:")]:
        _write(place, ACCESS, _edited(access, own, mode))
    inherited = [entry.removeprefix("d:") for entry in given.split(",") if entry.startswith("d:")]
    if default and option in ("-b", "-k"):
        os.removexattr(place, DEFAULT)
    elif inherited and stat.S_ISDIR(mode) and (default or option == "-m"):
        _write(place, DEFAULT, _edited(default or base, inherited, mode))


def _edited(acl: dict[str, int], entries: list[str], mode: int) -> dict[str, int]:
    """Set the entries that have permissions, remove the others, and calculate the mask."""
    acl, letters = dict(acl), _LETTERS | {"X": int(stat.S_ISDIR(mode) or bool(mode & 0o111))}
    for entry in entries:
        kind, number, *permissions = entry.split(":")
        acl.pop(f"{kind}:{number}", None)
        if permissions:
            acl[f"{kind}:{number}"] = sum(letters.get(letter, 0) for letter in permissions[0])
    if acl.keys() != {OWNER, GROUP, OTHER}:
        masked = [bits for name, bits in acl.items() if name not in (OWNER, MASK, OTHER)]
        acl[MASK] = sum(bit for bit in _LETTERS.values() if any(bits & bit for bits in masked))
    return acl


def _write(place: Path, attribute: str, acl: dict[str, int]) -> None:
    entries = sorted(
        (_TAGS[name], _NO_ID, bits) if name in _TAGS else (2 * _TAGS[name[:2]], int(name[2:]), bits)
        for name, bits in acl.items()
    )
    os.setxattr(place, attribute, _HEADER + b"".join(_ENTRY.pack(tag, bits, number) for tag, number, bits in entries))
