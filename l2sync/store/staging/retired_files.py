"""Delays the removal of files that have left the tree until no bind mount can write to them (decision 142).

Nobody can mount such a file any more, and a mount's source follows renames. So one later reading of the mount tables
shows all of their mounts that are in any, and `references` finds the others. The files wait in `.l2sync/retired`, named
after inode, size and time, so a restart forgets nothing. In another rename domain, they wait in an annex.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import secrets
import stat
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cache, cached_property
from typing import NamedTuple, TypeAlias

from l2sync.modtree import TreePath, name, parent
from l2sync.store.fs.bind_mounts import all_sources
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import FileHandle, same_thing
from l2sync.store.fs.holdings import content_digest
from l2sync.store.fs.in_use import InUse, check_moved_unused
from l2sync.store.fs.libc import suppress_errno
from l2sync.store.fs.openat import DIRECTORY, Swapped
from l2sync.store.fs.statx import refresh_status
from l2sync.store.fs.transit import OtherProject, admit_all_projects
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.fs.writers import current_test
from l2sync.store.private_area import RETIRED, RETIRED_AREA
from l2sync.store.root.ballast import with_ballast

from .annexes import Annex, annexes_of, old_file_areas
from .old_file_watches import OldFileWatches, watches_of
from .references import Candidate, LinkRemover, References
from .stuck_files import stuck_files

Stamp: TypeAlias = tuple[int, int]
"""The size and the modification time (ns) with which a file has left the tree."""
Remove: TypeAlias = Callable[[bytes, int], None]
"""Disposes of a child of an open directory for good. Raises OSError."""
IsIntact: TypeAlias = Callable[[bytes, bytes, int, Stamp], bool | None]
"""Whether an open directory's child has the content that it had at a path, with a stamp; None if that is unknown."""

HOLDER = re.compile(rb"mounted-[0-9a-f]{8}-(\d+)-(-?\d+)(?:-([0-9a-f]{32}))?")
"""The name of a rescued file's directory in the quarantine, with its stamp and, if it could be read, its digest."""
_NAME = re.compile(rb"retired-(\d+)-(\d+)-(\d+)-(-?\d+)-[0-9a-f]+")
_MAX_OPEN_ANNEXES = 64
_NO_CONTENT = b"0" * 32
"""The digest of a file that is to count as written."""
_DIGEST = re.compile(rb"-([0-9a-f]{32})[0-9a-f]{8}\Z")


class Rescue(NamedTuple):
    """What a sweep does with a child of an open directory that may have been written to. Both raise OSError."""

    is_intact: Callable[[System, int, bytes, int, Stamp], bool | None]
    """As `IsIntact`, by its former inode."""
    move: Callable[[System, bytes, int, Stamp], None]
    """Moves it to a safe place."""


@dataclass(slots=True)
class _Retiring:
    beneath: Beneath
    link_remover: Callable[[System], LinkRemover]
    has_used_annex: bool = False
    """Since the last sweep."""


_current = ContextVar[_Retiring | None]("retiring", default=None)


class MountSnapshot:
    """All mounts, read at the first question. It holds for files that had left the tree by then."""

    def __init__(self) -> None:
        self.references: Callable[[System], References] = cache(References)
        """The mounts of a file system that no table shows, and all other references."""

    @cached_property
    def _keys(self) -> set[bytes | tuple[int, int]]:
        keys = set[bytes | tuple[int, int]]()
        for source in all_sources():
            keys.add(_tail(source))
            if holder := HOLDER.search(source):
                keys.add(holder[0])
            if retired := _NAME.search(source):
                keys.add((int(retired[1]), int(retired[2])))
        current_test().drop_snapshot()  # a file may have been opened through a mount that has just ended
        return keys

    def has(self, place: bytes, status: os.stat_result) -> bool:
        """Whether a file is mounted. ``place``: its path, or its holder's name. Raises OSError."""
        return _tail(place) in self._keys or (status.st_dev, status.st_ino) in self._keys

    def is_final(self, place: bytes, directory: int, stamp: Stamp) -> bool:
        """Whether an open private directory's child is unchanged, has no writer, and is in no table. Raises OSError."""
        child = os.path.basename(place)
        if self.has(place, status := os.lstat(child, dir_fd=directory)):
            return False
        try:
            check_moved_unused(child, directory, status)
        except InUse:
            return False
        return stamp_of(os.lstat(child, dir_fd=directory)) == stamp  # last: a writer may have come and gone


def _tail(path: bytes) -> bytes:
    """The last two names, one of which is unique. Users can rename the directories above them."""
    return b"/".join(path.rsplit(b"/", 2)[-2:])


def stamp_of(status: os.stat_result) -> Stamp:
    return status.st_size, status.st_mtime_ns


def outdated_stamp(stamp: Stamp) -> Stamp:
    """A stamp that marks a file as written to, although the write has kept its size and time."""
    return stamp[0], stamp[1] - 1


def retired_name(device: int, inode: int, stamp: Stamp, unique: bytes = b"0") -> bytes:
    return b"retired-%d-%d-%d-%d-%b" % (device, inode, *stamp, unique)


def retired_inode(child: bytes) -> int:
    """The inode in a `retired_name`. The file has another if an archive was unpacked over it."""
    return int(child.split(b"-")[2])


def retired_digest(child: bytes) -> bytes | None:
    """The digest in the name that `retire_unindexed` has given to a file; None for any other name."""
    return match[1] if _NAME.fullmatch(child) and (match := _DIGEST.search(child)) else None


def candidate(place: TreePath, status: os.stat_result) -> Candidate:
    """A file for a probe. If a power failure costs it its place, only a retired one may be dropped."""
    if parent(place) == RETIRED_AREA:
        return Candidate(place, status, name(place))
    stamp, unique = outdated_stamp(stamp_of(status)), _NO_CONTENT + secrets.token_hex(4).encode()
    return Candidate(place, status, retired_name(status.st_dev, status.st_ino, stamp, unique))


@contextlib.contextmanager
def retiring_into(beneath: Beneath) -> Iterator[None]:
    """Within the block, `retire` uses this tree's private directories."""
    token = _current.set(_Retiring(beneath, cache(LinkRemover)))
    try:
        yield
    finally:
        try:
            sweep_annexes()
        finally:
            _current.reset(token)


def _unlink(child: bytes, directory: int) -> None:
    os.unlink(child, dir_fd=directory)


def watch_old_file(fd: int, status: os.stat_result) -> None:
    """Call this for an open regular file that is to be kept or retired, before its last check."""
    if (current := _current.get()) is not None:
        watches_of(current.beneath).add(fd, status)


def retire(child: bytes, directory: int, stamp: Stamp, at_once: Remove | None = None, digest: bytes = b"") -> None:
    """Use this instead of unlink(2) for what has been in the tree. Raises OSError; then it is still there.

    ``at_once``: gets the file now if it is final. Slow: that reads all tables. ``digest``: its `content_digest`.
    """
    status, current = os.lstat(child, dir_fd=directory), _current.get()
    if not stat.S_ISREG(status.st_mode) or current is None:
        (at_once or _unlink)(child, directory)
        return
    new = retired_name(status.st_dev, status.st_ino, stamp, digest + secrets.token_hex(4).encode())
    system = _move(current, child, directory, new)
    if status.st_nlink > 1 and stamp_of(status) == stamp:
        # A mount goes on showing the removed name, and so protects the inode's last one.
        with contextlib.suppress(OSError), opened(system.open(RETIRED_AREA, DIRECTORY)) as area:
            refresh_status(new, area)
            if os.lstat(new, dir_fd=area).st_nlink > 1:
                current.link_remover(system).remove(new, area, status)
    elif at_once is not None and not isinstance(system, Annex):
        with contextlib.suppress(OSError):
            _sweep(system, watches_of(current.beneath), MountSnapshot(), None, new, at_once)


def retire_unindexed(child: bytes, directory: int, stamp: Stamp, at_once: Remove | None = None) -> None:
    """As `retire`, for a file whose content the index may lack. Its name tells that instead."""
    status, current, digest = os.lstat(child, dir_fd=directory), _current.get(), b""
    if current is not None and stat.S_ISREG(status.st_mode) and status.st_nlink == 1:
        digest = content_digest(child, directory, current.beneath.home.xattrs)
    retire(child, directory, stamp, at_once, digest)


def retire_or_remove(child: bytes, directory: int, status: os.stat_result, is_indexed: bool = True) -> None:
    """Retire a file that has just been found as ``status``, or remove an empty directory. Raises OSError."""
    if stat.S_ISDIR(status.st_mode):
        remove_directory(child, directory)
        return
    if stat.S_ISREG(status.st_mode):
        with FileHandle(child, directory) as file:
            watch_old_file(file.fd, file.status)
            if not same_thing(os.fstat(file.fd), status):
                raise Swapped(os.fsdecode(child))
    (retire if is_indexed else retire_unindexed)(child, directory, stamp_of(status))


def remove_directory(child: bytes, directory: int) -> None:
    """As rmdir(2). An annex is in the way only while something refers to a file in it."""
    try:
        os.rmdir(child, dir_fd=directory)
    except OSError as error:
        if error.errno not in (errno.ENOTEMPTY, errno.EEXIST) or not sweep_annexes():
            raise
        os.rmdir(child, dir_fd=directory)


def _move(current: _Retiring, child: bytes, directory: int, new: bytes) -> System:
    """Move a file to the first area of retired files that a rename reaches. Raises OSError."""
    for system in _areas(current, directory):
        current.has_used_annex |= isinstance(system, Annex)
        with suppress_errno(errno.EXDEV):
            _rename_into(system, child, directory, new)
            return system
    raise OtherProject


def _areas(current: _Retiring, directory: int) -> Iterator[System]:
    """Those that a rename from an open directory may reach. An annex is made when all others have failed."""
    device, annexes = os.fstat(directory).st_dev, annexes_of(current.beneath)
    yield from (system for system in current.beneath.systems if system.device == device)
    if len(annexes.opened()) >= _MAX_OPEN_ANNEXES:
        sweep_annexes()
        annexes.close()
    yield from annexes.all(device)
    yield from annexes.make_above(directory)


def _rename_into(system: System, child: bytes, directory: int, new: bytes) -> None:
    with contextlib.suppress(OSError):
        os.rename(child, RETIRED + b"/" + new, src_dir_fd=directory, dst_dir_fd=system.private)
        return

    def rename() -> None:
        with opened(open_retired(system)) as area:
            if not isinstance(system, Annex):  # a full project has no space for an annex, and must not stop a deletion
                admit_all_projects(area)
            os.rename(child, new, src_dir_fd=directory, dst_dir_fd=area)

    with_ballast(system, rename)


def open_retired(system: System) -> int:
    """Open the directory of the retired files, each of which must have its `retired_name`. Raises OSError."""
    with contextlib.suppress(FileExistsError):
        os.mkdir(RETIRED, 0o700, dir_fd=system.private)
    return system.open(RETIRED_AREA, DIRECTORY)


def sweep(beneath: Beneath, mounts: MountSnapshot | None = None, rescue: Rescue | None = None) -> None:
    """Remove the retired files that are final, and offer the others to ``rescue``. Never raises OSError.

    Without ``rescue``, those stay that would have to be read.
    """
    mounts = mounts or MountSnapshot()
    for system in old_file_areas(beneath):
        with contextlib.suppress(OSError):
            _sweep(system, watches_of(beneath), mounts, rescue)
    if rescue is None:
        annexes_of(beneath).remove_empty()


def sweep_annexes() -> bool:
    """Sweep the annexes now, since users see them, if `retire` has used one. Returns whether it has."""
    if (current := _current.get()) is None or not current.has_used_annex:
        return False
    current.has_used_annex, mounts, annexes = False, MountSnapshot(), annexes_of(current.beneath)
    for annex in (used := annexes.opened()):
        with contextlib.suppress(OSError):
            _sweep(annex, watches_of(current.beneath), mounts, None)
    annexes.remove_empty(used)
    return True


def _sweep(
    system: System,
    watches: OldFileWatches,
    mounts: MountSnapshot,
    rescue: Rescue | None,
    only: bytes | None = None,
    remove: Remove = _unlink,
) -> None:
    """``only``: the name of the one file that is to be swept."""
    references, stuck, final = mounts.references(system), stuck_files(system), list[Candidate]()
    try:
        postponed = references.postponed  # first: that may put files back
        children = [only] if only else _retired_names(system)
    except OSError as error:
        for child in _retired_names(system):
            stuck.add(RETIRED_AREA + b"/" + child, error)
        raise
    if not only:
        stuck.keep_only(RETIRED_AREA, {RETIRED_AREA + b"/" + child for child in children})
    with opened(system.open(RETIRED_AREA, DIRECTORY)) as fd:
        for match in filter(None, map(_NAME.fullmatch, children)):
            child, stamp = match[0], (int(match[3]), int(match[4]))
            if (place := TreePath(RETIRED_AREA + b"/" + child)) in postponed:
                continue
            try:
                status = os.lstat(child, dir_fd=fd)
                if rescue is None and not watches.is_unbroken(status):
                    continue
                if references.is_pinned(place, status):
                    if stamp_of(status) == stamp:
                        continue
                elif mounts.is_final(place, fd, stamp) and (
                    not references.was_pinned(place)
                    or watches.is_unbroken(status)
                    or (rescue and rescue.is_intact(system, retired_inode(child), child, fd, stamp) is not False)
                ):
                    final.append(candidate(place, status))
                    continue
                if rescue is not None:
                    rescue.move(system, child, fd, stamp)
                    stuck.note_success(place)
            except OSError as error:
                references.note_failure(place, error)
    for (place, status, _), fd in references.unreferenced(final):
        child, stamp = name(place), stamp_of(status)
        try:
            if watches.is_unbroken(status) or references.was_pinned(place):
                is_intact = True
            elif rescue is None:
                continue
            elif not (is_intact := rescue.is_intact(system, retired_inode(child), child, fd, stamp) is not False):
                rescue.move(system, child, fd, outdated_stamp(stamp))
            if is_intact:
                watches.remove(status)
                remove(child, fd)
        except OSError as error:
            stuck.add(place, error)


def _retired_names(system: System) -> list[bytes]:
    with contextlib.suppress(FileNotFoundError), opened(system.open(RETIRED_AREA, DIRECTORY)) as fd:
        return list(filter(_NAME.fullmatch, map(os.fsencode, os.listdir(fd))))
    return []
