"""Refuses versions from other hosts that would bring privileges to a tree that isn't privileged (decision 61).

`refusal` is for such a tree what nosuid and nodev are for a mount. A version that adds no privilege to the current one
is never refused.
"""

from __future__ import annotations

from collections.abc import Callable

from .acl import ACLS
from .entry import Entry, Kind

_SET_ID = 0o6000
_CAPABILITY = b"security.capability"
_POWERFUL = (b"security.", b"trusted.")
_GROUP = (
    "a user's file with the set-group-id bit is refused unless privileged = true, "
    "since the user may not be in that group here"
)
_REMEDY = "are refused unless privileged = true"


def refusal(entry: Entry, before: Entry | None, kept: Callable[[bytes], bool] = lambda _: True) -> str | None:
    """The reason why an entry may not replace ``before`` (None: nothing is there); None if it may.

    ``kept``: tells whether the file system can store an attribute. One that it can't store is harmless.

    Not refused are set-id bits of a directory: the set-group-id bit only chooses the group of new files, and the other
    has no effect. Group 0 without a set-group-id bit is allowed, too: it gives no right that the mode doesn't show.
    """
    if entry.deleted or (before is not None and not before.deleted and _adds_nothing(entry, before, kept)):
        return None
    found = _what(entry, kept)
    return f"{' and '.join(found)} {_REMEDY}" if found else None


def borrowed_group(entry: Entry, before: Entry | None) -> str | None:
    """The reason why a file may not replace ``before`` even in a tree that only root writes to; None if it may.

    On his own host, a user can give a file any group that he belongs to, and the set-group-id bit. On a host where he
    isn't in that group, the program would give him its rights. Files of root are allowed: only root can make them.
    """
    if entry.kind is not Kind.FILE or not entry.mode & 0o2000 or entry.uid == 0:
        return None
    if before is not None and not before.deleted and _adds_nothing(entry, before, lambda _: True):
        return None
    return _GROUP


def _what(entry: Entry, kept: Callable[[bytes], bool]) -> list[str]:
    found = []
    if entry.kind in (Kind.CHAR, Kind.BLOCK):
        found.append("device nodes")
    if entry.kind is Kind.FILE and entry.mode & _SET_ID:
        bits = [name for bit, name in ((0o4000, "set-user-id"), (0o2000, "set-group-id")) if entry.mode & bit]
        found.append(f"{' and '.join(bits)} files")
    powers = [key for key, _ in entry.xattrs if key.startswith(_POWERFUL) and kept(key)]
    if _CAPABILITY in powers:
        found.append("file capabilities")
    elif powers:
        found.append(f"files with the attribute {powers[0].decode('utf-8', 'backslashreplace')}")
    if entry.uid == 0:
        found.append("root's files")
    return found


def _adds_nothing(entry: Entry, before: Entry, kept: Callable[[bytes], bool]) -> bool:
    """Whether the entry has no right, content or privileged attribute that ``before`` doesn't have."""
    if entry.same_state(before):
        return True
    if not entry.same_content(before) or (entry.uid, entry.gid) != (before.uid, before.gid):
        return False
    if entry.kind in (Kind.CHAR, Kind.BLOCK) or entry.mode & ~before.mode:
        return False
    had, has = dict(before.xattrs), dict(entry.xattrs)
    if any(had.get(key) != has.get(key) for key in ACLS):
        return False
    return all(had.get(key) == value for key, value in has.items() if key.startswith(_POWERFUL) and kept(key))
