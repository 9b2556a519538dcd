"""Puts a staged file in its place, and takes files away, without losing what a user writes at the same moment.

Between a check and a rename, a user can save the file anew, and the rename would destroy that. So the two files are
exchanged first. The old file is checked when nobody can reach it by name any more, and is put back if it isn't the
expected one. A file that is open for writing is tested for both times: before, so that it keeps its name, and after,
in case it was opened in between.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable
from typing import TypeAlias

from l2sync.modtree import Entry, Kind, TreePath, conflict_path
from l2sync.store.fs.copy_area import rescue_as_copy
from l2sync.store.fs.file_handle import FileHandle, same_thing
from l2sync.store.fs.in_use import check_moved_unused, check_unused
from l2sync.store.fs.openat import RENAME_EXCHANGE, RENAME_NOREPLACE, rename_beneath
from l2sync.store.fs.stat import signature, without_ctime

from .deferred_free import DeferredFree

_UNSUPPORTED = (errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP)
"""Errors of file systems that can't exchange two names (NFS, for instance).

A user's change in that moment is lost there.
"""


Keep: TypeAlias = Callable[[bytes, int], bool]
"""Moves a child of an open directory to the kept versions.

Returns False if it is to be removed instead. Raises OSError.
"""


_MOST_TIMES = 16
"""Number of exchanges after which a file that a user keeps saving is left as it is."""


class Raced(Exception):
    """The file at the path was not the one that was checked. It is back at its path."""


def put(
    staged: bytes,
    area: int,
    child: bytes,
    directory: int,
    expected: os.stat_result | None,
    keep: Keep | None = None,
    freeing: DeferredFree | None = None,
) -> None:
    """Move ``staged`` from the directory ``area`` to ``child`` in ``directory``, in place of the file ``expected``.

    ``expected``: the status that was checked; None if nothing stood there. The old file goes to ``keep``, or is removed
    by ``freeing``. A directory is only replaced if it is empty: else this raises OSError ENOTEMPTY, and all is as
    before. Raises Raced, InUse, OSError.
    """
    if expected is None:
        _put_new(staged, area, child, directory)
        return
    check_unused(child, directory, expected)
    with FileHandle(staged, area) as ours:
        try:
            rename_beneath(staged, area, child, directory, RENAME_EXCHANGE)
        except FileNotFoundError as error:
            raise Raced from error
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
            _put_over(staged, area, child, directory, expected, keep)
            return
        try:
            judge(staged, area, expected)
            check_moved_unused(staged, area, expected)
            _destroy(staged, area, expected, keep, freeing)
        except (OSError, Raced):
            _give_back(staged, area, child, directory, ours, keep)
            raise


def put_if_free(staged: bytes, area: int, child: bytes, directory: int) -> bool:
    """Move a staged file to a free name. Returns False if that fails for any reason."""
    try:
        rename_beneath(staged, area, child, directory, RENAME_NOREPLACE)
    except OSError:
        return False
    return True


def take(
    child: bytes,
    directory: int,
    spare: bytes,
    area: int,
    expected: os.stat_result,
    keep: Keep | None = None,
    freeing: DeferredFree | None = None,
) -> None:
    """Remove a file or link that was checked as ``expected``: move it to the name ``spare``, check it again, then keep
    or free it. Raises Raced, InUse, OSError.
    """
    check_unused(child, directory, expected)
    if not _move(child, directory, spare, area):
        judge(child, directory, expected)
        _destroy(child, directory, expected, keep)
        return
    try:
        judge(spare, area, expected)
        check_moved_unused(spare, area, expected)
        _destroy(spare, area, expected, keep, freeing)
    except (OSError, Raced):
        put_back(spare, area, child, directory)
        raise


def set_aside(child: bytes, directory: int, spare: bytes, area: int, expected: os.stat_result) -> None:
    """Move a file or link that was checked as ``expected`` to the name ``spare``. `put_back` or `dispose` ends that.

    Raises Raced, InUse and OSError; then all is as before.
    """
    check_unused(child, directory, expected)
    if not _move(child, directory, spare, area):
        judge(child, directory, expected)
        os.rename(child, spare, src_dir_fd=directory, dst_dir_fd=area)
        return
    try:
        judge(spare, area, expected)
        check_moved_unused(spare, area, expected)
    except (OSError, Raced):
        put_back(spare, area, child, directory)
        raise


def put_back(spare: bytes, area: int, child: bytes, directory: int) -> None:
    """Move a file back that `set_aside` moved.

    If a user has made another one at its name, it becomes a conflict copy. Raises OSError.
    """
    try:
        _put_new(spare, area, child, directory)
    except Raced:
        _put_beside(spare, area, child, directory)


def dispose(spare: bytes, area: int, status: os.stat_result, keep: Keep | None) -> None:
    """Keep or remove a file that `set_aside` moved. Raises OSError."""
    _destroy(spare, area, status, keep)


def _give_back(staged: bytes, area: int, child: bytes, directory: int, ours: FileHandle, keep: Keep | None) -> None:
    """Undo an exchange. It is repeated while a user saves the file at the same moment, because the newest one must
    stand.

    At the end, ``area`` holds either our file or one that a user has replaced. Any other file lost its name by the
    exchange, and becomes a conflict copy. Raises OSError.
    """
    there = mine = ours.status.st_dev, ours.status.st_ino
    try:
        for _ in range(_MOST_TIMES):
            given = _inode(staged, area)
            rename_beneath(staged, area, child, directory, RENAME_EXCHANGE)
            found = _inode(staged, area)
            if found == there:
                break
            there = given
    except FileNotFoundError:  # a user has moved or deleted our file
        put_back(staged, area, child, directory)
        return
    if found == mine:
        return
    if os.fstat(ours.fd).st_nlink >= ours.status.st_nlink:  # our file was moved away, so nothing replaced the other one
        _put_beside(staged, area, child, directory)
    elif keep is not None:
        keep(staged, area)


def _put_beside(aside: bytes, area: int, child: bytes, directory: int) -> None:
    """Put a file back as a conflict copy, because another one has its name."""
    status = os.stat(aside, dir_fd=area, follow_symlinks=False)
    version = (status.st_ino, status.st_ctime_ns)
    copy = conflict_path(Entry(path=TreePath(child), kind=Kind.FILE, mtime_ns=status.st_mtime_ns, dot=version))
    rescue_as_copy(aside, area, copy, directory)


def _inode(child: bytes, directory: int) -> tuple[int, int]:
    status = os.stat(child, dir_fd=directory, follow_symlinks=False)
    return status.st_dev, status.st_ino


def _put_new(staged: bytes, area: int, child: bytes, directory: int) -> None:
    try:
        rename_beneath(staged, area, child, directory, RENAME_NOREPLACE)
    except FileExistsError as error:
        raise Raced from error
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise
        os.rename(staged, child, src_dir_fd=area, dst_dir_fd=directory)


def _put_over(
    staged: bytes, area: int, child: bytes, directory: int, expected: os.stat_result, keep: Keep | None
) -> None:
    """Replace a file on a file system that can't exchange names. What a user saves after the check is lost."""
    judge(child, directory, expected)
    old, new = stat.S_ISDIR(expected.st_mode), stat.S_ISDIR(os.stat(staged, dir_fd=area, follow_symlinks=False).st_mode)
    if old and not new:
        os.rmdir(child, dir_fd=directory)
    elif new and not old:
        _destroy(child, directory, expected, keep)
    elif keep is not None:
        keep(child, directory)
    os.rename(staged, child, src_dir_fd=area, dst_dir_fd=directory)


def _move(child: bytes, directory: int, spare: bytes, area: int) -> bool:
    """Move a file to a new name. Returns False if the file system can't do that without the risk of replacing a file.

    Raises Raced if the file is gone, and OSError.
    """
    try:
        rename_beneath(child, directory, spare, area, RENAME_NOREPLACE)
    except FileNotFoundError as error:
        raise Raced from error
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise
        return False
    return True


def judge(child: bytes, directory: int, expected: os.stat_result) -> None:
    """Raise Raced if a name no longer has what was expected, and OSError if it has nothing."""
    found = os.stat(child, dir_fd=directory, follow_symlinks=False)
    if stat.S_ISDIR(expected.st_mode) and stat.S_ISDIR(found.st_mode):
        if not same_thing(found, expected):
            raise Raced
        return  # its content needs no check, since only an empty directory is removed
    if without_ctime(signature(found)) != without_ctime(signature(expected)):
        raise Raced


def _destroy(
    child: bytes, directory: int, status: os.stat_result, keep: Keep | None, freeing: DeferredFree | None = None
) -> None:
    if stat.S_ISDIR(status.st_mode):
        os.rmdir(child, dir_fd=directory)
    elif keep is None or not keep(child, directory):
        if freeing is not None:
            freeing.remove(child, directory, status)
        else:
            os.unlink(child, dir_fd=directory)
