"""Restores kept versions. A restored file is a copy and counts as the user's own change; the version stays kept.

It is never open to a user whom the directories above it kept out. If they would let one in now, it is refused. If that
can't be known, it comes back for its owner only (decision 131).
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

import msgspec

from l2sync.base.display_path import display_path
from l2sync.base.time_units import MS, SECOND
from l2sync.modtree import Entry, Kind, TreePath, name, parent
from l2sync.modtree.access import OPEN, Access, lets_in_more
from l2sync.modtree.acl import ACCESS_ACL
from l2sync.modtree.entry import deleted_content, had_other_acl
from l2sync.modtree.replicas import lineage
from l2sync.store.fs.chunker import READ
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import FileHandle, make, with_attributes
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY
from l2sync.store.fs.stat import kind_of
from l2sync.store.fs.tree_root import Beneath
from l2sync.store.fs.xattrs import CAPABILITY, access_list
from l2sync.store.index.index import Index
from l2sync.store.owners.owner_map import OwnerMap
from l2sync.store.root.privileges import Privileges
from l2sync.store.root.root_guard import pausing
from l2sync.store.staging.checked_directories import directory_name
from l2sync.store.staging.staging import StagedBatch
from l2sync.store.staging.swap import Raced, Swapper

from .ancestor_records import read_record
from .deletion_run import DeletionRun
from .exposure import agent_only, grants_more, opened_level
from .kept import Kept
from .restore_directories import CannotRestore, Level, RestoreDirectories
from .versions import Keeping, content_of, deletions_of, kept_copies_of, kept_versions

Absent: TypeAlias = Mapping[str, float]
"""The hosts whose changes of the tree don't arrive now, each with the time when it was last heard (s since 1970)."""
HEARD_MARGIN_S = 900
"""By how much that time may be too early: it is saved only now and then."""
_LABEL = "restore"
_LOST_ACL = "only its owner has access, because this host lacks its last ACL; set its mode and ACL again"
_NO_RECORD = "the permissions of the directories above it were not recorded"


@dataclass(slots=True)
class RestoreResult:
    """The result of a restore.

    ``changed``: the paths to be scanned. ``failed``: those that were not restored, with the reason. ``narrowed``: those
    that came back for their owner only, with the reason and the remedy.
    """

    changed: list[TreePath] = field(default_factory=list)
    failed: dict[TreePath, str] = field(default_factory=dict)
    narrowed: dict[TreePath, str] = field(default_factory=dict)

    def summary(self) -> str:
        """One line on the paths that did not come back as they were; empty if there are none."""
        reasons = self.failed or self.narrowed
        if not reasons:
            return ""
        counts = ((len(self.failed), "refused"), (len(self.narrowed), "restored for the owner only"))
        path = min(reasons)
        return f"{', '.join(f'{count:,} {what}' for count, what in counts if count)}; {_text(path)}: {reasons[path]}"


def wanted(beneath: Beneath, path: TreePath, version: bytes | None) -> list[Kept]:
    """Choose what to restore: the named version, or the newest one of the path, or of each missing path below it.

    Raises CannotRestore.
    """
    found = list(kept_versions(beneath, path))
    own = [kept for kept in found if kept.path == path]
    if version is not None:
        chosen = [kept for kept in own if kept.id == version]
        copies = () if chosen else kept_copies_of(beneath, path)
        for copy in (kept for one in copies for kept in kept_versions(beneath, one) if kept.id == version):
            raise CannotRestore(f"that is a version of the conflict copy {_text(copy.path)}: restore that path")
        if not chosen:
            raise CannotRestore(f"no version {_text(version)} of {_text(path)} is kept; l2sync versions lists them")
        return chosen
    if own:
        return [max(own, key=lambda kept: kept.kept_ns)]
    newest: dict[TreePath, Kept] = {}
    for kept in sorted(found, key=lambda kept: kept.kept_ns):
        newest[kept.path] = kept
    with Directories(beneath) as directories:
        gone = [kept for kept in newest.values() if directories.is_gone(kept.path)]
        if directories.is_gone(path) and (deletions := deletions_of(beneath, path)):
            gone = _taken_with(max(one.kept_ns for one in deletions), gone)
    if not gone:
        what = "no version of a missing file is kept below it" if newest else "no version of it is kept"
        raise CannotRestore(f"{_text(path)}: {what}")
    return sorted(gone, key=lambda kept: kept.path)


def _taken_with(deleted_ns: int, gone: list[Kept]) -> list[Kept]:
    """The versions that a directory's deletion at this time took, without those that were deleted before."""
    run, taken = DeletionRun(deleted_ns // MS), list[Kept]()
    for kept in sorted(gone, key=lambda one: -one.kept_ns):
        if not run.reaches(kept.kept_ns // MS):
            break
        run.add(kept.kept_ns // MS)
        taken.append(kept)
    return taken


def restore(
    swapper: Swapper,
    index: Index,
    keeping: Keeping,
    versions: Sequence[Kept],
    trust: Privileges,
    absent: Absent,
    as_deleted: bool = False,
) -> RestoreResult:
    """Put copies of these versions in place. What stands there becomes a kept version.

    ``as_deleted``: they get no rights that their tombstones lack, since this host may have missed a chmod or chown.
    Raises OSError if the whole tree has a problem.
    """
    beneath = swapper.beneath
    batch, result = StagedBatch(beneath, _LABEL), RestoreResult()
    try:
        with Directories(beneath, fixed=True) as directories:
            above = RestoreDirectories(swapper, batch, index, directories, trust, versions, as_deleted)
            restorer = _Restorer(swapper, keeping, batch, directories, above, trust, absent, index.owners)
            for kept in versions:
                try:
                    restorer.bring_back(kept, index.entry(kept.path) if as_deleted else None, result)
                except CannotRestore as error:
                    result.failed[kept.path] = str(error)
                except OSError as error:
                    if pausing(error, beneath.home.private):
                        raise
                    result.failed[kept.path] = error.strerror or str(error)
            above.end()
            keeping.sync()
    finally:
        batch.close()
    return result


def restore_missing(
    swapper: Swapper, index: Index, keeping: Keeping, paths: Iterable[TreePath], trust: Privileges, absent: Absent
) -> tuple[RestoreResult, list[TreePath]]:
    """Restore the deleted version of each of these paths at which nothing stands.

    Returns the result, and the paths that are still missing. Raises OSError as `restore` does.
    """
    beneath = swapper.beneath
    with Directories(beneath) as directories:
        gone = {path for path in paths if directories.stat(path) is None}
    newest = dict[TreePath, Kept]()
    for kept in sorted(kept_versions(beneath, directories=True), key=lambda kept: -kept.kept_ns):
        if kept.path in gone and kept.path not in newest and _was_deleted(kept, index, beneath):
            newest[kept.path] = kept
    result = restore(swapper, index, keeping, [newest[path] for path in sorted(newest)], trust, absent, True)
    return result, sorted((gone - newest.keys()) | result.failed.keys())


def _was_deleted(kept: Kept, index: Index, beneath: Beneath) -> bool:
    """Whether a path's deletion has taken this version. An earlier one must not forestall the host that keeps that."""
    if (row := index.row(kept.path)) is None:
        return True
    last = row.entry()
    content = deleted_content(last)
    if kept.kind is Kind.DIR:
        return content is None
    is_local = lineage(last.dot[0]) == lineage(index.replica)  # what a user deletes here is kept only elsewhere
    if is_local or not beneath.system(kept.path).times.same(last.mtime_ns, kept.mtime_ns):
        return False
    # An edit may keep the time, so that decides alone only if the tombstone names no content.
    return content is None or content_of(beneath, kept).startswith(content)


class _Restorer:
    def __init__(
        self,
        swapper: Swapper,
        keeping: Keeping,
        batch: StagedBatch,
        directories: Directories,
        above: RestoreDirectories,
        trust: Privileges,
        absent: Absent,
        owners: OwnerMap,
    ) -> None:
        self._swapper = swapper
        self._beneath, self._keeping, self._trust, self._absent = batch.beneath, keeping, trust, absent
        self._batch, self._directories, self._above, self._owners = batch, directories, above, owners

    def bring_back(self, kept: Kept, tombstone: Entry | None, result: RestoreResult) -> None:
        """Restore one version, and add the paths that have changed to the result. Raises CannotRestore, OSError."""
        levels = self._above.plan(kept)
        if kept.kind is Kind.DIR:
            if levels[-1].missing is not None and (record := read_record(self._beneath, kept.place)):
                self._check_recorded(kept, record, levels, OPEN)
            self._make_missing(levels, result)
            return
        standing = None if levels[-1].missing is not None else self._directories.stat(kept.path)
        if standing is not None and kind_of(standing) is Kind.DIR:
            raise CannotRestore("there is a directory now: move it away first")
        if standing is not None and self._keeping.too_large(standing):
            raise CannotRestore("the file there is larger than keep_versions_size: move it away first")
        with opened(self._beneath.open(parent(kept.place), DIRECTORY)) as place:
            entry = self._entry(kept, place)
            for own in read_record(self._beneath, kept.place)[len(levels) :] if kept.kind is Kind.FILE else ():
                entry = _as_kept(entry, own)
                if tombstone is None:
                    _check_readers(kept, entry, own)
            entry = _within(entry, tombstone)
            if lost_acl := tombstone is not None and self._had_other_acl(tombstone, entry):
                xattrs = tuple(one for one in entry.xattrs if one[0] != ACCESS_ACL)
                entry = msgspec.structs.replace(_for_owner(entry), xattrs=xattrs)
            if (why := self._trust.refuses(entry, self._beneath)) is not None:
                raise CannotRestore(f"{why}; the kept version is {_text(kept.place)}")
            doubt = self._check(kept, levels, Access.of(entry))
            self._make_missing(levels, result)
            directory = self._above.checked.enter_for(kept.path)
            staged = self._copy(_for_owner(entry) if doubt else entry, kept.id, place)
        try:
            area, keep = self._batch.at(kept.path), self._keeping.of(kept.path, _LABEL)
            self._swapper.put(staged, area, name(kept.path), directory, standing, keep)
        except Raced:
            raise CannotRestore("it is being changed at this moment: try again") from None
        os.fsync(directory)
        result.changed.append(kept.path)
        if lost_acl:
            result.narrowed[kept.path] = _LOST_ACL
        elif doubt and kept.kind is Kind.FILE:
            result.narrowed[kept.path] = (
                f"only its owner has access, because {doubt}; chmod {entry.mode:o} gives it its former mode"
            )

    def _had_other_acl(self, tombstone: Entry, kept: Entry) -> bool:
        """Whether this host has missed a setfacl. Raises NoAccount."""
        return had_other_acl(tombstone, self._owners.portable(kept) if access_list(kept) else kept)

    def _make_missing(self, levels: list[Level], result: RestoreResult) -> None:
        for level in levels:
            if level.missing is not None:
                self._above.make(level)
                result.changed.append(level.path)

    def _check(self, kept: Kept, levels: list[Level], file: Access) -> str | None:
        """Why a file may come back for its owner only; None if it may come back as it was. Raises CannotRestore."""
        record = read_record(self._beneath, kept.place)
        if len(record) < len(levels):
            return self._check_unrecorded(kept, levels, file)
        self._check_recorded(kept, record, levels, file)
        before = record[: len(levels)]
        if hosts := [host for host, heard in self._absent.items() if heard + HEARD_MARGIN_S >= kept.kept_ns / SECOND]:
            # They may have seen the deletion. Of two directories made concurrently, theirs may win, and get the file.
            merged = [OPEN if self._above.was_deleted(one, kept) else one.access for one in levels]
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
        if level is None and not self._beneath.system(kept.path).xattrs.keeps(ACCESS_ACL):
            level = opened_level([one.without_acl() for one in before], [one.without_acl() for one in now], file)
        if level is not None:
            # A directory of somebody else's making must go: he may hold open what is in it.
            another = levels[level].missing is None and self._above.was_deleted(levels[level], kept)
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
        now, others = [one.access for one in levels], [self._above.is_another(one, kept) for one in levels]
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

    def _copy(self, entry: Entry, child: bytes, place: int) -> bytes:
        """Stage a copy of a kept version. Returns its name."""
        if entry.kind is Kind.FILE:
            with opened(os.open(child, READ, dir_fd=place)) as source:
                staged = self._batch.copy_open(entry, source, entry.size).name
            self._batch.sync()
            return staged
        if entry.kind is not Kind.LINK:
            raise CannotRestore("its file type cannot be restored")
        staged = self._batch.fresh_name()
        make(entry, staged, self._batch.at(entry.path), self._beneath.system(entry.path).xattrs)
        return staged

    def _entry(self, kept: Kept, area: int) -> Entry:
        with FileHandle(kept.id, area) as held:
            status, xattrs = held.status, held.attributes(self._beneath.home.xattrs)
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
    return f"copy {_text(kept.place)} yourself"


def _text(path: bytes) -> str:
    return display_path(path) or "/"
