"""Whether a change of a directory shows its content to more users, and what has to precede that. Pure."""

from __future__ import annotations

import stat

from msgspec.structs import replace

from .access import OPEN, Access, grants_more, opened_level
from .acl import ACCESS_ACL
from .entry import Entry, Kind, Observation, lingering

FILES = frozenset((Kind.FILE, Kind.FIFO, Kind.CHAR, Kind.BLOCK))
"""Regular and special files. Users open them by their own permissions, so all of them count as files here."""
NOT_OWNER = 0o077
"""The mode bits of group and others."""
_GROUP_AND_OTHERS = 0o055
"""The mode bits that let them list and search a directory."""


def is_closed(seen: Observation) -> bool:
    """Whether this is a directory that may keep out a user."""
    if seen.kind is not Kind.DIR:
        return False
    return seen.mode & _GROUP_AND_OTHERS != _GROUP_AND_OTHERS or any(key == ACCESS_ACL for key, _ in seen.xattrs)


def as_directory(entry: Entry) -> Entry:
    """A tombstone counts, too: a deleted directory gets its permissions while something in it is alive."""
    return lingering(entry) if entry.deleted else entry


def opens(old: Observation | None, new: Observation | None) -> bool:
    """Whether both are directories, and the new one lets a user search or list it whom the old one kept out.

    If it is taken from users and given to root's group, that counts as a closing alone, so that nothing delays it.
    """
    if old is None or new is None or not is_closed(old) or new.kind is not Kind.DIR:
        return False
    if new.gid == 0 != old.gid and not Access.of(new).acl and shows(new, old, None):
        new = replace(new, mode=new.mode & ~stat.S_IRWXG)
    return shows(old, new, None)


def shows(old: Observation, new: Observation, below: Observation | None) -> bool:
    """Whether a directory's new attributes let a further user get to an entry below it. None: to any."""
    return opened_level([Access.of(old)], [Access.of(new)], OPEN if below is None else Access.of(below)) is not None


def exposes(old: Observation, new: Observation, below: Observation) -> bool:
    """As `shows`, but for the entry's owner, whom no mode keeps out."""
    is_shown = opened_level([Access.of(old)], [Access.of(new)], Access.of(below), (below.uid,)) is not None
    return is_shown and below.kind is not Kind.LINK


def takes_away(old: Entry, new: Entry) -> bool:
    """Whether a path's next version removes or replaces its content, or narrows its rights.

    A directory has no content of its own: each entry in it counts by itself.
    """
    if old.kind is Kind.DIR and new.kind is not Kind.DIR:
        return False
    return not old.same_content(new) or grants_more(Access.of(new), Access.of(old))


def admits_others(old: Observation, new: Observation, directory: Observation) -> bool:
    """Whether new attributes may give a right to anybody but root, and the owner and group of a directory."""
    gained = new.mode & ~old.mode
    if gained & stat.S_IRWXO or new.uid not in (0, old.uid, directory.uid):
        return True
    old_acl, new_acl = (dict(one.xattrs).get(ACCESS_ACL) for one in (old, new))
    if new.gid == directory.gid and new_acl is old_acl is None:
        return False
    return bool((gained if (new.gid, new_acl) == (old.gid, old_acl) else new.mode) & stat.S_IRWXG)


def relies_on(directory: Entry, mine: Entry | None, theirs: Entry) -> bool:
    """Whether an entry adds a path, makes or replaces a file, or admits a user whom a directory may keep out."""
    if theirs.deleted:
        return False
    if mine is None or mine.deleted or (FILES & {mine.kind, theirs.kind} and not mine.same_content(theirs)):
        return True
    return mine.kind is theirs.kind is not Kind.LINK and admits_others(mine, theirs, directory)
