"""The Python twin of `take_files` in files.c: the system calls that take many old files out of a directory."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Sequence
from typing import TypeAlias

from .files_twin import (
    RENAME_EXCHANGE,
    RENAME_NOREPLACE,
    check_chunk,
    check_name,
    open_beneath,
    read_chunk,
    rename,
    signature,
    take_lease,
)
from .watch_twin import add_watch, remove_watches

OldFile: TypeAlias = tuple[bytes, bytes, bytes, bool, bytes, bytes, bytes]
"""Name, signature, name in the staging area, whether the two are exchanged, the names of version and record, and the
chunk record that its content must have; that is empty if the signature is proof enough."""
Areas: TypeAlias = tuple[int, int, bytes, int]
"""Where files are kept: the open directories for their versions and their records, the name of the record to link to,
and the most blocks that a file may have."""
Result: TypeAlias = tuple[int, int, bytes]

ANY_BLOCKS = (1 << 63) - 1
NO_RECORDS = (-1, b"", ANY_BLOCKS)
"""The rest of `Areas` for files that are only retired: each gets its version's name in the first directory."""
UNTOUCHED, TAKEN, MOVED, SUSPECT = range(4)
_SIGNATURE_SIZE, _CTIME_AT, _CTIME_END = 52, 28, 40
_HOLD = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def take_files(directory: int, area: int, areas: Areas, files: Sequence[OldFile], inotify: int) -> list[Result]:
    """Move regular files with one name to the staging ``area``, check them again there, and keep or retire them.

    A file is moved only if it has its signature, and gets a lease and a watch of the instance ``inotify``, whose events
    the caller drops. It is kept as ``NAME/VERSION``, after its record is linked. The result for each file is one of
    these:

    - `TAKEN`, the number of its blocks, and no bytes.
    - `UNTOUCHED`, -1, and no bytes.
    - `MOVED`: a step after the second check has failed, and the caller must see to what is in the staging area.
      After an exchange, an O_PATH descriptor of the staged file follows, which the caller closes, and that file's
      signature before the exchange; else -1 and no bytes. All later files stay untouched.
    - `SUSPECT`: likewise, but the second check has failed. A user may have changed the file.
    """
    if is_kept := areas[1] >= 0:
        check_name(areas[2])
    for name, signed, spare, _, version, record, chunk in files:
        if chunk:
            check_chunk(chunk)
        for one in (name, spare, version, record) if is_kept else (name, spare, version):
            check_name(one)
        if len(signed) != _SIGNATURE_SIZE:
            raise ValueError("no signature")
    results = list[Result]()
    for file in files:
        results.append(_take_file(directory, area, areas, file, inotify))
        if results[-1][0] >= MOVED:
            break
    return results + [(UNTOUCHED, -1, b"")] * (len(files) - len(results))


def _take_file(directory: int, area: int, areas: Areas, file: OldFile, inotify: int) -> Result:
    name, signed, spare, exchange, _, _, chunk = file
    state, ours, staged = UNTOUCHED, -1, b""
    with contextlib.suppress(OSError):
        fd, before, watch = _open_checked(directory, name, signed, areas[3], inotify)
        try:
            take_lease(fd)
            _require(not any(chunk[-4:]) or read_chunk(fd, chunk) is not None)
            if exchange:
                ours = open_beneath(area, spare, _HOLD)
                staged = signature(status := os.fstat(ours))
                _require(status.st_nlink == 1 and rename(area, spare, directory, name, RENAME_EXCHANGE))
            else:
                _require(rename(directory, name, area, spare, RENAME_NOREPLACE))
            state = SUSPECT
            take_lease(fd)  # first: after it, nobody can write the file
            after = os.lstat(spare, dir_fd=area)
        finally:
            [is_quiet] = remove_watches(inotify, [watch])
            os.close(fd)
        _require(after.st_dev == before.st_dev and after.st_nlink == 1 and _but_ctime(signature(after), signed))
        _require(is_quiet)
        state = MOVED
        _keep(area, areas, file)
        state = TAKEN
    if state >= MOVED:
        return state, ours, staged
    if ours >= 0:
        os.close(ours)
    return state, after.st_blocks if state == TAKEN else -1, b""


def _require(condition: bool) -> None:
    if not condition:
        raise OSError


def _but_ctime(one: bytes, other: bytes) -> bool:
    return one[:_CTIME_AT] == other[:_CTIME_AT] and one[_CTIME_END:] == other[_CTIME_END:]


def _open_checked(
    directory: int, name: bytes, signed: bytes, max_blocks: int, inotify: int
) -> tuple[int, os.stat_result, int]:
    """Open a file for reading, and watch it. By O_PATH first: the name may have become a device."""
    held = open_beneath(directory, name, _HOLD)
    try:
        _require((watch := add_watch(inotify, path := b"/proc/self/fd/%d" % held)) >= 0)
        try:
            status = os.fstat(held)
            _require(stat.S_ISREG(status.st_mode) and status.st_nlink == 1 and status.st_blocks <= max_blocks)
            _require(signature(status) == signed)
            return os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC), status, watch
        except OSError:
            remove_watches(inotify, [watch])
            raise
    finally:
        os.close(held)


def _keep(area: int, areas: Areas, file: OldFile) -> None:
    (versions, records, source, _), (name, _, spare, _, version, record, _) = areas, file
    if records < 0:
        _require(rename(area, spare, versions, version, RENAME_NOREPLACE))
        return
    with contextlib.suppress(FileExistsError):
        os.mkdir(name, 0o700, dir_fd=versions)
    place = open_beneath(versions, name, _DIRECTORY)
    try:
        status = os.fstat(place)
        _require(status.st_uid == os.geteuid() and not status.st_mode & 0o077)
        os.link(source, record, src_dir_fd=records, dst_dir_fd=records, follow_symlinks=False)
        if not rename(area, spare, place, version, RENAME_NOREPLACE):
            os.unlink(record, dir_fd=records)
            raise OSError
    finally:
        os.close(place)
