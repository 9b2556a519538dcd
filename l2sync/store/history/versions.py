"""Kept versions: files that other nodes have replaced or deleted, in ``.l2sync/versions/``.

A kept version of ``d/f`` is ``.l2sync/versions/d/f/ID``: the file itself, moved there with all its attributes. So the
directory is complete even if the index is lost. The ID says when the file was replaced, and by whom. A deleted
directory is kept as an empty one (decision 22). Each version has a record of the directories above it: see
`ancestor_records`.

What other nodes delete is kept for ten minutes in any case, so that a mass deletion can be undone. This never waits for
the disk, and never stops the deletion (decision 66).
"""

from __future__ import annotations

import contextlib
import os
import re
import sqlite3
import stat
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from datetime import UTC, datetime, timedelta
from functools import lru_cache, partial
from typing import NamedTuple

from msgspec.structs import replace

from l2sync.modtree import (
    PRIVATE,
    InvalidPath,
    Kind,
    Observation,
    Target,
    TreePath,
    child_path,
    name,
    original_path,
    parent,
    tree_path,
)
from l2sync.native.take_twin import ANY_BLOCKS, Areas
from l2sync.store.fs.chunker import READ, Unsettled, hash_file
from l2sync.store.fs.copy import Copy
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import keep_private
from l2sync.store.fs.fsync import sync_directories
from l2sync.store.fs.in_use import check_unused
from l2sync.store.fs.marks import holds_stray
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.openat import DIRECTORY, RENAME_NOREPLACE, CrossDevice, rename_beneath
from l2sync.store.fs.stat import kind_of, signature, signed_mtime, signed_owner, signed_size, without_ctime
from l2sync.store.fs.statx import refresh_status
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.index import Index, Row
from l2sync.store.private_area import RECORD_AREA
from l2sync.store.private_area import STAGING_AREA as STAGING
from l2sync.store.staging.retired_files import Mounted, retire
from l2sync.store.staging.retired_names import Stamp, outdated_stamp, stamp_of
from l2sync.store.staging.sweep import IsIntact, MountSnapshot, is_mounted, sweep

from .ancestor_records import RecordBuilder, RecordWriter, record_name, record_sizes, remove_records
from .evictions import Evictions
from .kept import AREA, Kept
from .kept_content import KeptContent
from .opened_directories import former_access
from .retention import Retention

_RECORD_AREA = TreePath(RECORD_AREA)
_ID = re.compile(rb"(\d{8}-\d{6})\.(\d{9})-[A-Za-z0-9._-]{1,64}")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_EACH = 1024
"""Bytes that each version counts besides its content, so that the number of empty ones is bounded, too."""
_MIN_GUARANTEED = 1 << 20
_GUARANTEED_SHARE = 10
"""Last versions don't give way to the tree's files while they take no more than this part of the file system."""
_FEW = 8
_COPY = b"kept"
"""Name of an unfinished copy in the staging area."""
_KEPT = (Kind.FILE, Kind.LINK)
_SETTLED = "versions_settled"
"""The index's key of a time (ns since 1970). Files that were kept before it need no more search for mounts."""
_TRACKED = "versions_tracked"
"""The key of the time at which a commit first found no `_SETTLED`. Older files may have been touched long ago."""


class Versions:
    """The kept versions of one tree.

    ``keep_ns``: for how long replaced files are kept; 0: not at all. ``deleted_ns``: for how long deleted files are
    kept at least. ``most``: the bytes that all versions may take. `Retention` chooses which go.
    """

    def __init__(self, index: Index, keep_ns: int, most: int, deleted_ns: int = 0) -> None:
        self._index = index
        self.records = RecordWriter()
        self.keep_ns = keep_ns
        self.deleted_ns = deleted_ns
        self.most = most
        self.wanted = False
        """Whether a mass deletion is held somewhere. Then deleted files are kept until that ends."""
        self.evictions = Evictions(index)
        self._known: Retention | None = None
        self._is_counted = False
        self._was_settled = bool(index.meta(_SETTLED))
        self._time_key = _SETTLED if self._was_settled else _TRACKED
        saved = index.meta(self._time_key) or ""
        self._settled_ns = int(saved) if saved.isdecimal() else 0
        self._unsettled: dict[TreePath, Stamp] = {}
        """The kept files that a bind mount may still write to, by place."""
        self._first_stamps: dict[TreePath, Stamp] = {}
        """Of those that were touched, mounted or open: the stamps with which they left the tree."""

    @property
    def has_unsettled(self) -> bool:
        """Whether a bind mount may still write to a kept file."""
        return bool(self._unsettled)

    @property
    def brief(self) -> bool:
        """Whether only deleted files are kept, and only for some minutes."""
        return self.keep_ns <= 0

    @contextlib.contextmanager
    def keeping(self, beneath: Beneath, targets: Iterable[Target] | None = None) -> Iterator[Keeping | None]:
        """Yield what keeps the files that one commit replaces; None if nothing is to be kept.

        ``targets``: those of the commit; None if they are unknown, as after a crash.
        """
        if self.keep_ns <= 0 and self.deleted_ns <= 0:
            yield None
            return
        with self.keeping_anyway(beneath, targets) as keeping:
            yield keeping

    @contextlib.contextmanager
    def keeping_anyway(self, beneath: Beneath, targets: Iterable[Target] | None = None) -> Iterator[Keeping]:
        """As `keeping`, but also if no versions are kept: a restore must not lose the user's own file."""
        # The clock may have been set back. Recovery runs before the index's format is known.
        if not 0 < self._settled_ns <= time.time_ns() and targets is not None:
            self._save_time(self._time_key)
        with Directories(beneath) as directories:
            builder = RecordBuilder(beneath, self._index, former_access(self._index, targets))
            yield Keeping(self, beneath, directories, builder)

    def note(self, kept: Kept) -> None:
        """Add a version that was kept."""
        if kept.kind is Kind.FILE:
            self._unsettled[kept.place] = kept.size, kept.mtime_ns
        if self._known is not None:
            self._known.add(kept)

    def recount(self) -> None:
        """Read the versions from disk again before the next `thin`, since an administrator may have removed some."""
        self._known = None

    def _retention(self, beneath: Beneath) -> Retention:
        if self._known is None:
            self._known = Retention(_count(beneath))
            if not self._is_counted:
                since = self._settled_ns or time.time_ns()
                found = {
                    kept.place: _former_stamp(beneath, kept) if kept.kept_ns >= since else (kept.size, kept.mtime_ns)
                    for kept in self._known
                    if kept.kind is Kind.FILE and (kept.kept_ns >= since or not self._was_settled)
                }
                self._unsettled, self._is_counted = found | self._unsettled, True
        return self._known

    def settle(self, beneath: Beneath, mounts: MountSnapshot, is_intact: IsIntact) -> dict[int, TreePath]:
        """Retire the kept files that were written to. Returns their paths, by inode. Never raises OSError."""
        if not self._is_counted:
            self._retention(beneath)
        written, had_any = dict[int, TreePath](), bool(self._unsettled)
        for place, stamp in list(self._unsettled.items()):
            with contextlib.suppress(OSError):
                with contextlib.suppress(FileNotFoundError), opened(beneath.open(parent(place), DIRECTORY)) as fd:
                    is_final = mounts.is_final(place, fd, stamp)
                    if not is_final or place in self._first_stamps:
                        first, status = self._first_stamps.setdefault(place, stamp), os.lstat(name(place), dir_fd=fd)
                        if (has_stamp := stamp_of(status) == stamp) and not is_final:
                            continue
                        intact = is_intact(path := TreePath(parent(place)[len(AREA) + 1 :]), name(place), fd, first)
                        if not (has_stamp if intact is None else intact):
                            written[status.st_ino] = path
                            self._unsettled[place] = outdated_stamp(stamp) if has_stamp else stamp
                            self._remove(beneath, place, Kind.FILE)
                            self.recount()
                            continue
                        self._unsettled[place] = stamp_of(status)
                        if not mounts.is_final(place, fd, stamp_of(status)):
                            continue
                del self._unsettled[place]
        self._first_stamps = {place: first for place, first in self._first_stamps.items() if place in self._unsettled}
        if had_any and not self._unsettled:
            self._save_time(_SETTLED)
        return written

    def _save_time(self, key: str) -> None:
        self._settled_ns, self._time_key = time.time_ns(), key
        with contextlib.suppress(sqlite3.OperationalError):  # a full disk; the next start then checks more files
            self._index.set_meta(key, str(self._settled_ns))

    def _remove(self, beneath: Beneath, place: TreePath, kind: Kind) -> None:
        with contextlib.suppress(OSError), Directories(beneath) as directories:
            directory = directories.get(parent(place))
            if place in self._unsettled:
                retire(beneath, name(place), directory, self._unsettled[place])
                del self._unsettled[place]
            else:
                (os.rmdir if kind is Kind.DIR else os.unlink)(name(place), dir_fd=directory)
            remove_records(beneath, [record_name(place)])
            _prune(parent(place), directories)

    def content(self, beneath: Beneath) -> KeptContent:
        """What reads the content of the versions."""
        return KeptContent(beneath, self._retention(beneath))

    def thin(self, beneath: Beneath, now_ns: int) -> None:
        """Remove expired versions, then more until the others are within the bound. Never raises OSError."""
        if self.keep_ns <= 0 and self.deleted_ns <= 0:
            return
        known = self._retention(beneath)
        while self.expired(now_ns) and (oldest := known.oldest) is not None:
            known.remove(oldest)
            self._remove(beneath, oldest.place, oldest.kind)
        self._evict(beneath, self.most, now_ns)

    def expired(self, now_ns: int) -> bool:
        """Whether any version has expired."""
        if self._known is None or (oldest := self._known.oldest) is None or (self.brief and self.wanted):
            return False
        return now_ns - oldest.kept_ns > max(self.keep_ns, self.deleted_ns)

    def surplus(self, beneath: Beneath, disk_size: int) -> int:
        """The bytes that give way to the tree's own files on a file system of this size. Never raises OSError."""
        if self.keep_ns <= 0 and self.deleted_ns <= 0:
            return 0
        known = self._retention(beneath)
        guaranteed = max(disk_size // _GUARANTEED_SHARE, _MIN_GUARANTEED)
        return known.cost if self.brief else max(known.earlier_cost, known.cost - guaranteed)

    def give_up(self, beneath: Beneath, disk_size: int, wanted: int) -> None:
        """Free so many bytes of the `surplus`. Never raises OSError."""
        if (freed := min(wanted, self.surplus(beneath, disk_size))) > 0:
            self._evict(beneath, self._retention(beneath).cost - freed, time.time_ns())
            sweep(beneath)

    def _evict(self, beneath: Beneath, limit: int, now_ns: int) -> None:
        known = self._retention(beneath)
        while known.cost > limit and (oldest := known.oldest) is not None:
            earlier = known.expendable(now_ns)
            for kept in earlier or [oldest]:
                known.remove(kept)
                self._remove(beneath, kept.place, kept.kind)
                if not self.brief:
                    self.evictions.note(kept, is_last=not earlier)

    def salvage(self, beneath: Beneath, index: Index, replaced: Mapping[bytes, TreePath]) -> None:
        """After a crash: keep the replaced files that are still in the staging area. Never raises OSError.

        ``replaced``: their former paths, by their signatures without the ctime.
        """
        with contextlib.suppress(OSError), self.keeping(beneath) as keeping:
            aside = lying_aside(beneath) if keeping is not None and replaced else []
            if keeping is None or not aside:
                return
            authors = {entry.path: entry.host for entry in index.journal.entries()}
            for system, batch, child, sig in aside:
                if (path := replaced.get(without_ctime(sig))) is not None:
                    with opened(system.open(STAGING + b"/" + batch, DIRECTORY)) as area:
                        if not holds_stray(area):
                            keeping.move(child, area, path, authors.get(path, ""))
            keeping.sync()


class KeepPlan(NamedTuple):
    """The arguments with which `take_files` keeps some files: ``areas``, and the ``names`` of versions and records."""

    areas: Areas
    names: list[tuple[bytes, bytes]]
    record: bytes
    files: list[tuple[TreePath, str, bytes]]
    now: int


class Keeping:
    """Keeps the files that one commit replaces. `sync` must run before the index records the commit."""

    def __init__(self, versions: Versions, beneath: Beneath, directories: Directories, builder: RecordBuilder) -> None:
        self._versions = versions
        self._builder = builder
        self._new_records: list[bytes] = []
        self._beneath = beneath
        self._directories = directories
        self._touched: set[TreePath] = set()
        self._planned: set[TreePath] = set()
        """Directories that `plan` has made or opened. They stay empty if no file is kept after all."""

    def of(self, path: TreePath, author: str, row: Row | None = None) -> Callable[[bytes, int], bool]:
        """A function that keeps the file of ``path``, which a version of ``author`` replaces. Raises OSError.

        ``row``: the path's row in the index, if the caller has read it.
        """
        self._builder.of_directory(parent(path))  # an error of the index must not come when the file has left its place
        return partial(self.move, path=path, author=author, row=row)

    @property
    def deletions_only(self) -> bool:
        """Whether only deleted files are kept, not replaced ones."""
        return self._versions.brief

    def directory(self, path: TreePath, author: str) -> None:
        """Keep a deleted directory, as an empty one. Never raises OSError, since no content is lost."""
        with contextlib.suppress(OSError):
            now = time.time_ns()
            record = self._builder.of_directory(path)
            kept = Kept(path, _id(now, author), Kind.DIR, 0, 0, now, _EACH + len(record))
            with self._recorded(kept, record):
                os.mkdir(kept.id, 0o700, dir_fd=self._directory(TreePath(AREA + b"/" + path)))
            self._versions.note(kept)

    @contextlib.contextmanager
    def _recorded(self, kept: Kept, record: bytes) -> Iterator[None]:
        """Write the record of the version that the block keeps. Raises OSError, FileExistsError."""
        child, area = record_name(kept.place), self._directory(_RECORD_AREA)
        if self._versions.records.write(record, child, area):
            self._new_records.append(child)
        self._touched.add(_RECORD_AREA)
        try:
            yield
        except OSError:
            with contextlib.suppress(OSError):
                os.unlink(child, dir_fd=area)
            raise

    def move(self, child: bytes, directory: int, path: TreePath, author: str, row: Row | None = None) -> bool:
        """Move a child of an open directory to the versions of ``path``. Returns False if it can't be kept. Raises
        OSError.

        Not kept are FIFOs and devices, files larger than all versions may be, and files with another hard link: their
        content is still in the tree, and may change there.
        """
        if not self._versions.brief:
            return self._move(child, directory, path, author, row)
        try:
            return self._move(child, directory, path, author, row)
        except OSError:
            return False  # keeping a file for some minutes must not stop a deletion

    def _move(self, child: bytes, directory: int, path: TreePath, author: str, row: Row | None) -> bool:
        status = os.stat(child, dir_fd=directory, follow_symlinks=False)
        if status.st_nlink > 1:  # NFS and FUSE may still count a name that was just replaced
            refresh_status(child, directory)
            status = os.stat(child, dir_fd=directory, follow_symlinks=False)
        kind, cost = kind_of(status), _cost(status)
        if kind is None or kind not in _KEPT or status.st_nlink > 1 or self.too_large(status):
            return False
        place = self._directory(TreePath(AREA + b"/" + path))
        now, record = time.time_ns(), self._builder.of_file(path, status, row)
        while True:
            kept = Kept(path, _id(now, author), kind, status.st_size, status.st_mtime_ns, now, cost + len(record))
            try:
                with self._recorded(kept, record):
                    self._carry(child, directory, kept, place)
                break
            except FileExistsError:
                now += 1
        self._touched.add(TreePath(AREA + b"/" + path))
        self._versions.note(kept)
        return True

    def _carry(self, child: bytes, directory: int, kept: Kept, place: int) -> None:
        """Move a file to the versions, or copy it from another rename domain. Raises OSError, FileExistsError."""
        brief = self._versions.brief
        try:
            rename_beneath(child, directory, kept.id, place, RENAME_NOREPLACE)
            return
        except CrossDevice:
            if brief and self._beneath.system(kept.path).nested:
                raise  # a copy from another file system shares no blocks, and would delay the deletion
        if is_mounted(child, directory) or stamp_of(os.lstat(child, dir_fd=directory)) != (kept.size, kept.mtime_ns):
            raise Mounted
        with opened(self._beneath.home.open(STAGING, DIRECTORY)) as area:
            status = (copy := Copy(_COPY, area, durable=not brief, lossy=True)).make(child, directory)
            rename_beneath(_COPY, area, kept.id, place, RENAME_NOREPLACE)
        try:  # a file that no rename could take out of the tree may have been opened during the copy
            check_unused(child, directory, status)
            copy.remove_original(child, directory)
        except OSError:
            os.unlink(kept.id, dir_fd=place)
            raise

    def record_of(self, directory: TreePath, signed: bytes) -> bytes:
        """The record of a file in this directory with this signature and no access control list. Raises OSError."""
        owner = signed_owner(signed)
        assert owner is not None, "the signature is not empty"
        return self._builder.of_plain_file(directory, owner)

    def has_record(self, record: bytes) -> bool:
        """Whether a file has this record, so that those of further versions can be links."""
        return record in self._versions.records.shared

    def plan(self, directory: TreePath, record: bytes, files: list[tuple[TreePath, str, bytes]]) -> KeepPlan:
        """Prepare that `take_files` keeps files of one directory, each given by path, author and signature.

        All have this record, for which `has_record` holds. Raises OSError.
        """
        place, now = TreePath(AREA + b"/" + directory if directory else AREA), time.time_ns()
        source, max_blocks = self._versions.records.shared[record], (self._versions.most - _EACH) // 512
        areas = self._directory(place), self._directory(_RECORD_AREA), source, min(max_blocks, ANY_BLOCKS)
        ids = {author: _id(now, author) for author in {author for _, author, _ in files}}
        names = [
            (ids[author], record_name(TreePath(b"/".join((AREA, path, ids[author]))))) for path, author, _ in files
        ]
        self._touched.update((place, _RECORD_AREA))
        self._planned.add(place)
        return KeepPlan(areas, names, record, files, now)

    def note_kept(self, plan: KeepPlan, blocks: list[int | None]) -> None:
        """Add the versions that were kept by a plan. ``blocks``: those of each file; None if it was not kept."""
        for (path, _, signed), (version, child), count in zip(plan.files, plan.names, blocks, strict=True):
            if count is not None:
                size, mtime_ns, cost = signed_size(signed), signed_mtime(signed) or 0, count * 512 + _EACH
                self._versions.note(Kept(path, version, Kind.FILE, size, mtime_ns, plan.now, cost + len(plan.record)))
                self._versions.records.shared[plan.record] = child
                self._touched.add(TreePath(AREA + b"/" + path))

    def too_large(self, status: os.stat_result) -> bool:
        """Whether the file is larger than all versions together may be."""
        return _cost(status) > self._versions.most

    def sync(self) -> None:
        """Make the kept files durable, except those that are kept for some minutes only. Raises OSError."""
        if not self.sync_each():
            self._beneath.home.sync()

    def sync_each(self) -> bool:
        """As `sync`, if they are few. Returns False if the whole file system has to be synced instead."""
        if self._versions.brief:
            self._touched.clear()
            self._new_records.clear()
        count = max(len(self._touched - {_RECORD_AREA}), len(self._new_records))
        many = count > _FEW and not self._beneath.home.is_fuse
        for child in () if many else self._new_records:
            with (
                contextlib.suppress(FileNotFoundError),
                opened(self._beneath.open(RECORD_AREA + b"/" + child, READ)) as fd,
            ):
                os.fsync(fd)
        is_synced = not many and sync_directories(self._touched, self._directories)
        self._touched.clear()
        self._new_records.clear()
        while self._planned:
            with contextlib.suppress(OSError):
                _prune(self._planned.pop(), self._directories)
        return is_synced

    def _directory(self, path: TreePath) -> int:
        missing = list[TreePath]()
        while True:
            try:
                directory = self._directories.get(path)
                break
            except FileNotFoundError:
                if path == PRIVATE:
                    raise
            missing.append(path)
            path = parent(path)
        for made in reversed(missing):
            with contextlib.suppress(FileExistsError):
                os.mkdir(name(made), 0o700, dir_fd=directory)
            self._touched.add(parent(made))
            directory = self._directories.get(made)
        return keep_private(directory)


def kept_versions(
    beneath: Beneath, under: TreePath | None = None, directories: bool = False, errors: list[OSError] | None = None
) -> Iterator[Kept]:
    """Every kept version (of a path and of all below it), in no order. ``directories``: include kept directories.

    Never raises OSError: it is added to ``errors``.
    """
    waiting = [TreePath(AREA + b"/" + under if under else AREA)]
    while waiting:
        place = waiting.pop()
        try:
            children = list(_children(beneath, place))
            if not children and directories and (named := _named(parent(place), name(place))) is not None:
                yield Kept(named[0], name(place), Kind.DIR, 0, 0, named[1], _EACH)
            for child, status in children:
                if stat.S_ISDIR(status.st_mode):
                    waiting.append(TreePath(place + b"/" + child))
                elif (kept := _kept(place, child, status)) is not None:
                    yield kept
        except OSError as error:
            if errors is not None:
                errors.append(error)


def kept_copies_of(beneath: Beneath, path: TreePath) -> list[TreePath]:
    """The conflict copies of a path that have kept versions. Never raises OSError."""
    with contextlib.suppress(OSError), opened(beneath.open(parent(TreePath(AREA + b"/" + path)), DIRECTORY)) as fd:
        beside = (child_path(parent(path), os.fsencode(child)) for child in os.listdir(fd))
        return [one for one in beside if one != path and original_path(one) == path]
    return []


def content_of(beneath: Beneath, kept: Kept) -> bytes:
    """The `Observation.data` of a kept file or link, which is read for that; empty if it can't be read."""
    with contextlib.suppress(OSError, Unsettled), opened(beneath.open(parent(kept.place), DIRECTORY)) as place:
        if kept.kind is Kind.LINK:
            return Observation(path=kept.path, kind=kept.kind, target=os.readlink(kept.id, dir_fd=place)).data
        read = hash_file(kept.id, place, beneath.home.xattrs, wait=False)
        return Observation(path=kept.path, kind=kept.kind, size=read.status.st_size, chunks=read.chunks).data
    return b""


def deletions_of(beneath: Beneath, path: TreePath) -> list[Kept]:
    """The kept directories of one path: one for each time that another node deleted it. Raises OSError."""
    place, found = TreePath(AREA + b"/" + path), []
    with contextlib.suppress(FileNotFoundError), opened(beneath.open(place, DIRECTORY)) as fd:
        for child in map(os.fsencode, os.listdir(fd)):
            with contextlib.suppress(NotADirectoryError):
                if (named := _named(place, child)) and _is_empty_directory(child, fd):
                    found.append(Kept(path, child, Kind.DIR, 0, 0, named[1], _EACH))
    return found


def _is_empty_directory(child: bytes, directory: int) -> bool:
    with opened(os.open(child, DIRECTORY, dir_fd=directory)) as fd:
        return not os.listdir(fd)


def is_by(kept: Kept, author: str) -> bool:
    """Whether a version of this node has replaced the kept one."""
    return kept.id == _id(kept.kept_ns, author)


def _count(beneath: Beneath) -> list[Kept]:
    """All versions, each with its record in its cost. Records that have no version any more are removed."""
    errors, sizes = list[OSError](), record_sizes(beneath)
    found = [
        replace(kept, cost=kept.cost + sizes.pop(record_name(kept.place), 0))
        for kept in kept_versions(beneath, directories=True, errors=errors)
    ]
    if sizes and all(isinstance(error, FileNotFoundError) for error in errors):
        remove_records(beneath, sizes)
    return found


def _kept(place: TreePath, child: bytes, status: os.stat_result) -> Kept | None:
    kind, named = kind_of(status), _named(place, child)
    if kind is None or named is None:
        return None
    return Kept(named[0], child, kind, status.st_size, status.st_mtime_ns, named[1], _cost(status))


def _named(place: TreePath, child: bytes) -> tuple[TreePath, int] | None:
    """The path of a kept version, and when it was kept (ns since 1970), by its name.

    None if it isn't named like one.
    """
    match = _ID.fullmatch(child)
    if match is None or place == AREA:
        return None
    try:
        path = tree_path(place[len(AREA) + 1 :])
        when = datetime.strptime(match[1].decode(), "%Y%m%d-%H%M%S").replace(tzinfo=UTC)
    except InvalidPath, ValueError:
        return None
    return path, (when - _EPOCH) // timedelta(seconds=1) * 1_000_000_000 + int(match[2])


def _id(now_ns: int, author: str) -> bytes:
    seconds, fraction = divmod(now_ns, 1_000_000_000)
    return _id_template(seconds, author) % fraction


@lru_cache(maxsize=16)
def _id_template(seconds: int, author: str) -> bytes:
    who = re.sub(r"[^A-Za-z0-9._-]", "_", author)[:64] or "unknown"
    return f"{_EPOCH + timedelta(seconds=seconds):%Y%m%d-%H%M%S}.%09d-{who}".encode()


def _cost(status: os.stat_result) -> int:
    return status.st_blocks * 512 + _EACH


def _former_stamp(beneath: Beneath, kept: Kept) -> Stamp:
    """The stamp of a file that was kept before the agent started; one that it lacks if it was written to since."""
    if kept.mtime_ns > kept.kept_ns:
        with contextlib.suppress(OSError), opened(beneath.open(kept.place, os.O_PATH)) as fd:
            if kept.mtime_ns <= os.fstat(fd).st_ctime_ns:  # else it came with a time in the future
                return kept.size, kept.kept_ns
    return kept.size, kept.mtime_ns


def _prune(place: TreePath, directories: Directories) -> None:
    """Remove a directory among the versions, and those above it. Raises OSError at the first that isn't empty."""
    while place != AREA:
        os.rmdir(name(place), dir_fd=directories.get(parent(place)))
        directories.forget(place)
        place = parent(place)


def lying_aside(beneath: Beneath) -> list[tuple[System, bytes, bytes, bytes]]:
    """What is in the staging areas: file system, batch, name, signature."""
    found = []
    for system in beneath.systems:
        with contextlib.suppress(OSError):
            for batch, status in list(_children(system, STAGING)):
                if stat.S_ISDIR(status.st_mode):
                    children = _children(system, STAGING + b"/" + batch)
                    some = [(child, signature(one)) for child, one in children if not stat.S_ISDIR(one.st_mode)]
                    found += [(system, batch, child, sig) for child, sig in some]
    return found


def _children(beneath: Beneath | System, path: bytes) -> Iterator[tuple[bytes, os.stat_result]]:
    with opened(beneath.open(path, DIRECTORY)) as fd, os.scandir(fd) as listing:
        found = [(os.fsencode(item.name), item.stat(follow_symlinks=False)) for item in listing]
    yield from found
