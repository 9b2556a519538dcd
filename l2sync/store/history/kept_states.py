"""The state in which a kept version may come back: its entry, and the directories above it. It changes nothing.

A version is never open to a user whom the directories above it kept out. If they would let one in now, it is refused.
If that can't be known, it comes back for its owner only (decision 131).
"""

from __future__ import annotations

import os
import stat
from collections.abc import Mapping, Sequence
from typing import NamedTuple, TypeAlias

import msgspec

from l2sync.base.display_path import display_path
from l2sync.base.time_units import SECOND
from l2sync.modtree import Entry, Kind, parent
from l2sync.modtree.access import OPEN, Access, lets_in_more
from l2sync.modtree.acl import ACCESS_ACL
from l2sync.modtree.entry import deleted_content, had_other_acl
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import FileHandle, with_attributes
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.stat import kind_of
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.xattrs import CAPABILITY, access_list
from l2sync.store.index.index import Index
from l2sync.store.root.privileges import Privileges
from l2sync.store.staging.checked_directories import directory_name

from .ancestor_records import read_record
from .exposure import agent_only, grants_more, opened_level
from .kept import Kept
from .restore_directories import CannotRestore, Level, RestoreDirectories

Absent: TypeAlias = Mapping[str, float]
"""The hosts whose changes of the tree don't arrive now, each with the time when it was last heard (s since 1970)."""
HEARD_MARGIN_S = 900
"""By how much that time may be too early: it is saved only now and then."""
_LOST_ACL = "only its owner has access, because this host lacks its last ACL; set its mode and ACL again"
_NO_RECORD = "the permissions of the directories above it were not recorded"


class KeptState(NamedTuple):
    """A version as it may come back. ``entry``: without chunks; None for a directory, which is its last level.

    ``standing``: what is at its path now. ``narrowed``: why it is for its owner only, with the remedy; else empty.
    """

    kept: Kept
    levels: list[Level]
    entry: Entry | None = None
    standing: os.stat_result | None = None
    narrowed: str = ""


class KeptStates:
    """Reads the states of the ``versions`` of one restore. ``directories`` must be ``fixed``.

    ``as_deleted``: they get no rights that their tombstones lack, since this host may have missed a chmod or chown.
    """

    def __init__(
        self,
        beneath: Beneath,
        index: Index,
        directories: Directories,
        trust: Privileges,
        versions: Sequence[Kept],
        absent: Absent,
        as_deleted: bool,
    ) -> None:
        self.beneath, self._index, self._directories, self._trust = beneath, index, directories, trust
        self._absent, self._as_deleted, self.versions = absent, as_deleted, versions
        self.above = RestoreDirectories(beneath, index, directories, trust, versions, as_deleted)

    def of(self, kept: Kept) -> KeptState:
        """The state of one version. Raises CannotRestore, OSError."""
        levels, record = self.above.plan(kept), read_record(self.beneath, kept.place)
        if kept.kind is Kind.DIR:
            if levels[-1].missing is not None:
                self._check_recorded(kept, record, levels, OPEN)
            return KeptState(kept, levels)
        if kept.kind not in (Kind.FILE, Kind.LINK):
            raise CannotRestore("only regular files, links and directories can be restored")
        standing = None if levels[-1].missing is not None else self._directories.stat(kept.path)
        if standing is not None and kind_of(standing) is Kind.DIR:
            raise CannotRestore("there is a directory now: move it away first")
        entry, tombstone = self._entry(kept), self._index.entry(kept.path) if self._as_deleted else None
        for own in record[len(levels) :] if kept.kind is Kind.FILE else ():
            entry = _as_kept(entry, own)
            if tombstone is None:
                _check_readers(kept, entry, own)
        entry, narrowed = _within(entry, tombstone), ""
        if tombstone is not None and self._had_other_acl(tombstone, entry):
            xattrs = tuple(xattr for xattr in entry.xattrs if xattr[0] != ACCESS_ACL)
            entry, narrowed = msgspec.structs.replace(_for_owner(entry), xattrs=xattrs), _LOST_ACL
        if (why := self._trust.refuses(entry, self.beneath)) is not None:
            raise CannotRestore(f"{why}; the kept version is {display_path(kept.place)}")
        doubt = self._check(kept, record, levels, Access.of(entry))
        if doubt and kept.kind is Kind.FILE:
            remedy = f"chmod {entry.mode:o} gives it its former mode"
            narrowed = narrowed or f"only its owner has access, because {doubt}; {remedy}"
            entry = _for_owner(entry)
        return KeptState(kept, levels, entry, standing, narrowed)

    def _had_other_acl(self, tombstone: Entry, kept: Entry) -> bool:
        """Whether this host has missed a setfacl. Raises NoAccount."""
        return had_other_acl(tombstone, self._index.owners.portable(kept) if access_list(kept) else kept)

    def _check(self, kept: Kept, record: list[Access], levels: list[Level], file: Access) -> str | None:
        """Why a file may come back for its owner only; None if it may come back as it was. Raises CannotRestore."""
        if len(record) < len(levels):
            return self._check_unrecorded(kept, levels, file)
        self._check_recorded(kept, record, levels, file)
        before = record[: len(levels)]
        if hosts := [host for host, heard in self._absent.items() if heard + HEARD_MARGIN_S >= kept.kept_ns / SECOND]:
            # They may have seen the deletion. Of two directories made concurrently, theirs may win, and get the file.
            merged = [OPEN if self.above.was_deleted(one, kept) else one.access for one in levels]
            if (level := opened_level(before, merged, file)) is not None:
                doubt = f"{min(hosts)} is away or paused, and may have made {directory_name(levels[level].path)} again"
                if kept.kind is Kind.LINK or opened_level(before, merged, file._replace(mode=0o700)) is not None:
                    raise CannotRestore(f"{doubt}: try again when all hosts are in sync, or {_by_hand(kept)}")
                return doubt
        if len(record) > len(levels) and record[-1].acl and not file.acl and grants_more(record[-1], file):
            return "this host could not keep its access control list"
        return None

    def _check_recorded(self, kept: Kept, record: list[Access], levels: list[Level], file: Access) -> None:
        """Raise CannotRestore if the directories would let in a user whom the recorded ones kept out."""
        before, now = record[: len(levels)], [one.access for one in levels]
        if len(before) < len(now):
            return
        level = opened_level(before, now, file)
        if level is None and not self.beneath.system(kept.path).xattrs.keeps(ACCESS_ACL):
            level = opened_level([one.without_acl() for one in before], [one.without_acl() for one in now], file)
        if level is not None:
            # A directory of somebody else's making must go: he may hold open what is in it.
            another = levels[level].missing is None and self.above.was_deleted(levels[level], kept)
            remedy = "move that directory away" if another else "give that directory its former permissions"
            raise CannotRestore(
                f"more users could reach it than before: {directory_name(levels[level].path)} was {before[level]} "
                f"and is {now[level]}; {remedy} and try again, or {_by_hand(kept)}"
            )

    def _check_unrecorded(self, kept: Kept, levels: list[Level], file: Access) -> str | None:
        """As `_check`, without a record: only the file's owner is assumed to have passed the directories.

        Not even he is, for one that was made again. The file doesn't become root's instead, since programs such as cron
        trust root's files.
        """
        now, others = [one.access for one in levels], [self.above.is_another(one, kept) for one in levels]
        before = [agent_only() if other else Access(0o700, file.uid, file.gid) for other in others]
        if opened_level(before, now, file) is None:
            return None
        # A link has no permissions to take away.
        narrowed = file if kept.kind is Kind.LINK and any(others) else file._replace(mode=0o700)
        if opened_level(before, now, narrowed) is None:
            return _NO_RECORD
        raise CannotRestore(
            f"{_NO_RECORD}, and {directory_name(levels[others.index(True)].path)} was made again since; "
            f"move that directory away and try again, or {_by_hand(kept)}"
        )

    def _entry(self, kept: Kept) -> Entry:
        with opened(self.beneath.open(parent(kept.place), DIRECTORY)) as place, FileHandle(kept.id, place) as held:
            status, xattrs = held.status, held.attributes(self.beneath.home.xattrs)
            target = held.target() if kept.kind is Kind.LINK else b""
        size = status.st_size if kept.kind is Kind.FILE else 0
        return with_attributes(Entry(path=kept.path, kind=kept.kind, size=size, target=target), status, xattrs)


def _as_kept(entry: Entry, own: Access) -> Entry:
    """The entry without the permissions that a command over the whole root has given its kept version since.

    ``own``: those that it had. A new owner stays, because he may have changed the content.
    """
    if own == Access.of(entry):
        return entry
    lists = ((key, own.acl if key == ACCESS_ACL else value) for key, value in entry.xattrs if key != CAPABILITY)
    xattrs = tuple((key, value) for key, value in lists if value or key != ACCESS_ACL)
    return msgspec.structs.replace(entry, mode=entry.mode & own.mode & ~(stat.S_ISUID | stat.S_ISGID), xattrs=xattrs)


def _check_readers(kept: Kept, entry: Entry, own: Access) -> None:
    """Raise CannotRestore if a new owner or group of a kept version could read what was closed to them."""
    now = Access.of(entry)
    is_given_away = (now.uid, now.gid) != (own.uid, own.gid)
    if is_given_away and lets_in_more(frozenset({(now, os.R_OK)}), (own, os.R_OK), (os.geteuid(),)):
        raise CannotRestore(
            f"it was {own}, but its kept version was given to {now.uid}:{now.gid}, as by chown -R; "
            f"restore it on another host, or {_by_hand(kept)}"
        )


def _within(entry: Entry, tombstone: Entry | None) -> Entry:
    """The entry with the owner and group that a tombstone has, and with no mode bit that it lacks.

    Raises CannotRestore.
    """
    if tombstone is None:
        return entry
    mode = entry.mode & tombstone.mode if entry.kind is Kind.FILE else entry.mode
    if (entry.uid, entry.gid) == (tombstone.uid, tombstone.gid):
        return msgspec.structs.replace(entry, mode=mode)
    if deleted_content(tombstone) is None:
        raise CannotRestore("it was deleted with another owner, and may have had other content: try another host")
    mode &= ~(stat.S_ISUID | stat.S_ISGID)  # as chown does
    xattrs = tuple(one for one in entry.xattrs if one[0] != CAPABILITY)
    return msgspec.structs.replace(entry, mode=mode, uid=tombstone.uid, gid=tombstone.gid, xattrs=xattrs)


def _for_owner(entry: Entry) -> Entry:
    """The entry without rights for others. Its list stays, with an empty mask, so that one chmod undoes this."""
    return msgspec.structs.replace(entry, mode=entry.mode & stat.S_IRWXU) if entry.kind is Kind.FILE else entry


def _by_hand(kept: Kept) -> str:
    return f"copy {display_path(kept.place)} yourself"
