"""Finds writes through a memory mapping on tmpfs, where one to a page that was read before changes no time stamp.

The event when the file is closed finds it at once. That may be late or lost, so a scan of the whole tree compares the
content of all files, and so does whatever takes a file's name. A file that is found gets a racy signature.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Set
from contextlib import suppress
from functools import partial

from l2sync.modtree import ROOT, Kind, TreePath, name, parent
from l2sync.native.batch_loops import by_directory, inspect_small, read_files
from l2sync.store.fs.holdings import read_again
from l2sync.store.fs.open_directories import Directories
from l2sync.store.fs.stat import as_racy, is_regular, signature, signed_size, without_ctime
from l2sync.store.fs.tree_root import Beneath, System
from l2sync.store.index.index import Index, Row
from l2sync.store.staging.swap import CheckContent

from .reported_paths import ReportedPaths

_AT_ONCE = 256
"""The content of so many small files is in memory at a time: 32 MiB at most."""


def _hides_writes(beneath: Beneath) -> bool:
    return any(system.hides_writes for system in beneath.systems)


def flag_suspects(beneath: Beneath, index: Index, seen: ReportedPaths, suspects: Set[TreePath]) -> None:
    """Flag the signatures of files as racy, under all their names, that may be written although they look unchanged."""
    if not suspects or not _hides_writes(beneath):
        return
    known = {path: sig for path, _, sig in index.signatures(suspects)}
    found = dict[TreePath, bytes]()
    with Directories(beneath) as directories:
        for path in sorted(known.keys() | seen.keys() & suspects):
            if (status := directories.seen(path)) is not None and is_regular(status):
                names = index.sharing(status.st_ino) if status.st_nlink > 1 and path not in found else {}
                known |= {other: row.signature for other, row in names.items()}
                found |= dict.fromkeys([path, *(other for other in names if other not in found)], signature(status))
            elif path in known and signed_size(known[path]) and directories.is_gone(parent(path)):
                found[path] = known[path]  # it may have moved with its directory, which then counts as unchanged
    index.set_signatures([(path, as_racy(sig)) for path, sig in found.items() if sig == known.get(path)])
    for path in seen.keys() & found.keys():
        if (reported := seen.packed[path])[0] == found[path]:
            seen.packed[path] = as_racy(reported[0]), reported[1]


def flag_written_files(beneath: Beneath, index: Index, seen: ReportedPaths) -> None:
    """Flag the signatures of all files as racy that look unchanged, unless their content is as the index has it."""
    if not _hides_writes(beneath):
        return
    flag_suspects(beneath, index, seen, seen.keys())
    last = ROOT
    with Directories(beneath) as directories:
        while files := index.files_after(last, _AT_ONCE):
            last = files[-1][0]
            files = [file for file in files if signed_size(file[1])]
            others = {path for path, _, _ in files}.difference(_intact_small_files(directories, files))
            rows = index.rows(sorted(others)).items() if others else ()
            written = [(path, row) for path, row in rows if _is_written(directories, path, row)]
            index.set_signatures([(path, as_racy(row.signature)) for path, row in written])


def _intact_small_files(directories: Directories, files: list[tuple[TreePath, bytes, bytes]]) -> Iterator[bytes]:
    found = directories.signatures([path for path, _, _ in files])
    records = zip(files, inspect_small([packed for _, _, packed in files])[2], strict=True)
    chunks: dict[bytes, bytes] = {path: chunk for (path, sig, _), chunk in records if chunk and found.get(path) == sig}
    for above, names in by_directory(chunks):
        prefix = above and above + b"/"
        with suppress(OSError):
            read = read_files(directories.get(TreePath(above)), [(one, chunks[prefix + one]) for one in names])
            yield from (prefix + one for one, content in zip(names, read, strict=True) if content is not None)


def _is_written(directories: Directories, path: TreePath, row: Row) -> bool:
    if directories.unchanged(path, row.signature) is None:
        return False  # the scan reads it anyway
    try:
        system = directories.system(path)
        return system.hides_writes and not _has_content(name(path), directories.holder(path), row, system)
    except Exception:  # the scan meets the same error, confines it to the path, and reports it (decision 52)
        return True


def _has_content(child: bytes, directory: int, row: Row, system: System) -> bool:
    read = read_again(child, directory, row.entry(), system.xattrs, wait=False)
    return read is not None and read.chunks == row.entry().chunks


def content_check(beneath: Beneath, index: Index) -> CheckContent | None:
    """The check that a file has the content that its signature stands for; None if the tree's files need none."""
    return partial(_is_as_indexed, beneath, index) if _hides_writes(beneath) else None


def _is_as_indexed(beneath: Beneath, index: Index, child: bytes, directory: int, status: os.stat_result) -> bool:
    if not status.st_size:
        return True
    signed = without_ctime(signature(status))
    for path, row in index.sharing(status.st_ino).items():
        if row.kind is not Kind.FILE or name(path) != child or without_ctime(row.signature) != signed:
            continue
        system = beneath.system(path)
        if system.hides_writes and system.device == status.st_dev and not _has_content(child, directory, row, system):
            index.set_signatures([(path, as_racy(row.signature))])
            return False
    return True
