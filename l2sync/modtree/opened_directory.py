"""Whether a change of a directory may show its content to more users, and the restriction of a file in it. Pure."""

from __future__ import annotations

import stat

import msgspec
from blake3 import blake3

from .acl import ACCESS_ACL, GROUP_OBJ, USER, effective_entries
from .entry import OWNER_NAMES, Entry, Kind, Observation
from .version import MOST_COUNT

FILES = frozenset((Kind.FILE, Kind.FIFO, Kind.CHAR, Kind.BLOCK))
"""Regular and special files. Users open them by their own permissions, so all of them count as files here."""
NOT_OWNER = 0o077
"""The mode bits of group and others."""
_GROUP_AND_OTHERS = 0o055
"""The mode bits that let them list and search a directory."""
_FINGERPRINTS = 1 << 24


def is_closed(seen: Observation) -> bool:
    """Whether this is a directory that may keep out a user."""
    if seen.kind is not Kind.DIR:
        return False
    return seen.mode & _GROUP_AND_OTHERS != _GROUP_AND_OTHERS or any(key == ACCESS_ACL for key, _ in seen.xattrs)


def opens(old: Observation | None, new: Observation | None) -> bool:
    """Whether both are directories, and the new one may let in a user whom the old one kept out. In doubt, it may."""
    if old is None or new is None or not is_closed(old) or new.kind is not Kind.DIR:
        return False
    old_acl, new_acl = (dict(one.xattrs).get(ACCESS_ACL) for one in (old, new))
    if new.mode & ~old.mode & _GROUP_AND_OTHERS or new.uid not in (0, old.uid):
        return True
    return bool(new.mode & _GROUP_AND_OTHERS) and (new.uid, new.gid, new_acl) != (old.uid, old.gid, old_acl)


def admits_others(old: Observation, new: Observation, directory: Observation) -> bool:
    """Whether new attributes may give a right to anybody but root, and the owner and group of a directory."""
    gained = new.mode & ~old.mode
    if gained & stat.S_IRWXO or new.uid not in (0, old.uid, directory.uid):
        return True
    old_acl, new_acl = (dict(one.xattrs).get(ACCESS_ACL) for one in (old, new))
    if new.gid == directory.gid and new_acl is old_acl is None:
        return False
    return bool((gained if (new.gid, new_acl) == (old.gid, old_acl) else new.mode) & stat.S_IRWXG)


def widens(old: Observation, new: Observation) -> bool:
    """Whether a file's new mode, group or ACL may give a right to a user who is not its owner."""
    old_users, new_users = ((one.gid, dict(one.xattrs).get(ACCESS_ACL)) for one in (old, new))
    return bool(new.mode & ~old.mode & NOT_OWNER) or new_users != old_users


def relies_on(directory: Entry, mine: Entry | None, theirs: Entry) -> bool:
    """Whether an entry adds a path, makes or replaces a file, or admits a user whom a directory may keep out."""
    if theirs.deleted:
        return False
    if mine is None or mine.deleted or (FILES & {mine.kind, theirs.kind} and not mine.same_content(theirs)):
        return True
    return mine.kind is theirs.kind is not Kind.LINK and admits_others(mine, theirs, directory)


def admits_owner(old: Observation, new: Observation, file: Observation) -> bool:
    """Whether a directory's new attributes may let in a file's owner, whom its old ones kept out."""
    if file.uid in (0, old.uid) or _lets_owner_search(old, file):
        return False
    return opens(old, new) and (file.uid == new.uid or bool(new.mode & (stat.S_IXGRP | stat.S_IXOTH)))


def _lets_owner_search(directory: Observation, file: Observation) -> bool:
    """The access check of acl(5) for a file's owner.

    Entries don't tell a user's groups. He counts as a member of a group if the file has that group, or if the group
    may write: he may have made the file himself then, and `root_only` would turn his content into root's.
    """
    own, groups = list[int](), list[int]()
    for tag, bits, number in effective_entries(directory.mode, dict(directory.xattrs).get(ACCESS_ACL, b"")):
        if tag == USER:
            own += [bits] * (number == file.uid)
        elif bits & stat.S_IWOTH or file.gid == (directory.gid if tag == GROUP_OBJ else number):
            groups.append(bits)
    return any(bits & stat.S_IXOTH for bits in own or groups or [directory.mode])


def can_be_restricted(entry: Entry) -> bool:
    """Whether this is a file with a version. One that a restore has given up has none that a mark could extend."""
    return entry.kind in FILES and bool(entry.version.dots)


def owner_only(file: Entry) -> Entry:
    """The same write without rights for group and others. All nodes derive the same entry.

    It supersedes ``file``. It keeps the dot, so whatever a user writes over ``file`` replaces it without a conflict.
    """
    return _restricted(file, (file.version.counter(mark_of(file)) + 1) | 1)


def root_only(file: Entry) -> Entry:
    """As `owner_only`, which it supersedes, but it keeps out the owner too. A second mark in its vector shows that."""
    return _for_root(owner_only(file))


def as_marked(file: Entry, marked: Entry) -> Entry:
    """A file with the restriction that the vector of ``marked`` shows, if any."""
    if marked.version.counter(root_mark_of(marked)) % 2:
        return root_only(file)
    return owner_only(file) if is_marked(marked) else file


def while_unreadable(file: Entry, to_root: bool = False) -> Entry:
    """As `owner_only` or `root_only`, but `lifted` can undo it: the mark's counter ends in the rights' fingerprint."""
    rounds = file.version.counter(mark_of(file)) // _FINGERPRINTS + 1
    restricted = _restricted(file, rounds * _FINGERPRINTS + fingerprint(file))
    return _for_root(restricted) if to_root else restricted


def lifted(restricted: Entry, seen: Observation) -> Entry | None:
    """The write that `while_unreadable` has restricted, with its former rights; None unless `seen` is that.

    It keeps the dot. As a new write, it would undo a concurrent deletion, and conflict with a concurrent edit.
    """
    is_wider = seen.mode & NOT_OWNER or seen.uid != restricted.uid
    if restricted.kind not in FILES or restricted.mode & NOT_OWNER or not is_wider:
        return None
    mark, root_mark = mark_of(restricted), root_mark_of(restricted)
    counter, of_root = restricted.version.counter(mark), restricted.version.counter(root_mark)
    file = msgspec.structs.replace(
        restricted, mode=seen.mode, uid=seen.uid, gid=seen.gid, xattrs=seen.xattrs, link_group=seen.link_group
    )
    if not _FINGERPRINTS < counter < MOST_COUNT or counter % _FINGERPRINTS != fingerprint(file):
        return None
    version = file.version.advance(mark, counter + 1)
    if of_root % 2:
        version = version.advance(root_mark, min(of_root + 1, MOST_COUNT))
    return msgspec.structs.replace(file, version=version) if file.same_state(seen) else None


def fingerprint(file: Entry) -> int:
    """An odd number below `_FINGERPRINTS` for all that a restriction changes."""
    rights = msgspec.msgpack.encode((file.mode, file.uid, file.gid, file.xattrs, file.link_group))
    return int.from_bytes(blake3(rights).digest(length=8), "big") % _FINGERPRINTS | 1


def _for_root(restricted: Entry) -> Entry:
    mark = root_mark_of(restricted)
    return msgspec.structs.replace(
        restricted,
        mode=restricted.mode & stat.S_IRWXU,
        uid=0,
        gid=0,
        xattrs=tuple(one for one in restricted.xattrs if one[0] != OWNER_NAMES),
        version=restricted.version.advance(mark, restricted.version.counter(mark) | 1),
    )


def _restricted(file: Entry, counter: int) -> Entry:
    return msgspec.structs.replace(
        file,
        mode=file.mode & ~NOT_OWNER,
        xattrs=tuple(one for one in file.xattrs if one[0] != ACCESS_ACL),
        link_group=b"",
        version=file.version.advance(mark_of(file), min(counter, MOST_COUNT)),
    )


def is_marked(file: Entry) -> bool:
    """Whether a node has derived `owner_only` from this write, and it is not `lifted`."""
    return file.version.counter(mark_of(file)) % 2 == 1


def is_lifted(file: Entry | None, restricted: Entry) -> bool:
    """Whether ``file`` is the write of a restricted entry, and supersedes the restriction by `lifted`."""
    if file is None or file.dot != restricted.dot or not is_marked(restricted) or is_marked(file):
        return False
    return file.version.counter(mark_of(file)) > restricted.version.counter(mark_of(file))


def mark_of(file: Entry) -> int:
    """The replica id by which a vector shows `owner_only`. Its counter is odd while that is in force."""
    return mark_of_dot(file.dot)


def mark_of_dot(dot: tuple[int, int]) -> int:
    """The `mark_of` the write with this dot."""
    return int.from_bytes(blake3(b"owner only %d %d" % dot).digest(length=8), "big")


def root_mark_of(file: Entry) -> int:
    """The replica id by which a vector shows `root_only`. Its counter is odd while that is in force."""
    return int.from_bytes(blake3(b"root only %d %d" % file.dot).digest(length=8), "big")
