"""Delays the removal of files that have left the tree, since a bind mount may write to them (decision 142).

They wait for a `sweep` in `.l2sync/retired` or, in another rename domain, in an annex.
"""

from __future__ import annotations

import contextlib
import errno
import os
import secrets
import stat
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cache

from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.file_handle import FileHandle, same_thing
from l2sync.store.fs.holdings import content_digest
from l2sync.store.fs.libc import suppress_errno
from l2sync.store.fs.openat import DIRECTORY, Swapped
from l2sync.store.fs.statx import refresh_status
from l2sync.store.fs.transit import OtherProject, admit_all_projects
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.private_area import RETIRED, RETIRED_AREA
from l2sync.store.root.ballast import with_ballast

from .annexes import Annex, annexes_of
from .old_file_watches import watches_of
from .references import LinkRemover
from .retired_names import EXEMPT, Stamp, retired_name, stamp_of
from .sweep import MountSnapshot, Remove, sweep_area, unlink

_MAX_OPEN_ANNEXES = 64


@dataclass(slots=True)
class _Retiring:
    beneath: Beneath
    link_remover: Callable[[System], LinkRemover]
    has_used_annex: bool = False
    """Since the last sweep."""
    default_digest: bytes = b""


_current = ContextVar[_Retiring | None]("retiring", default=None)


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


@contextlib.contextmanager
def exempting(is_exempt: bool = True) -> Iterator[None]:
    """The files that the block retires need not be kept if their former content is unknown. Don't nest it."""
    if not is_exempt or (current := _current.get()) is None:
        yield
        return
    current.default_digest = EXEMPT
    try:
        yield
    finally:
        current.default_digest = b""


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
        (at_once or unlink)(child, directory)
        return
    unique = (digest or current.default_digest) + secrets.token_hex(4).encode()
    new = retired_name(status.st_dev, status.st_ino, stamp, unique)
    system = _move(current, child, directory, new)
    if status.st_nlink > 1 and stamp_of(status) == stamp:
        # A mount goes on showing the removed name, and so protects the inode's last one.
        with contextlib.suppress(OSError), opened(system.open(RETIRED_AREA, DIRECTORY)) as area:
            refresh_status(new, area)
            if os.lstat(new, dir_fd=area).st_nlink > 1:
                current.link_remover(system).remove(new, area, status)
    elif at_once is not None and not isinstance(system, Annex):
        with contextlib.suppress(OSError):
            sweep_area(system, watches_of(current.beneath), MountSnapshot(), None, new, at_once)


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


def sweep_annexes() -> bool:
    """Sweep the annexes now, since users see them, if `retire` has used one. Returns whether it has."""
    if (current := _current.get()) is None or not current.has_used_annex:
        return False
    current.has_used_annex, mounts, annexes = False, MountSnapshot(), annexes_of(current.beneath)
    for annex in (used := annexes.opened()):
        with contextlib.suppress(OSError):
            sweep_area(annex, watches_of(current.beneath), mounts, None)
    annexes.remove_empty(used)
    return True
