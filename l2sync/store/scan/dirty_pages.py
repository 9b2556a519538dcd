"""Keeps a store through a memory mapping from passing between a file's reading and its fsync.

A store changes the time stamps only by a page fault, and a dirty page causes none. Writeback write-protects the pages
again. So a signature stands for content only if that was read after a writeback, with no fault since before it.
tmpfs has no writeback: see `mapped_writes`.
"""

from __future__ import annotations

import errno
import os
import threading
import time
from contextlib import suppress

from l2sync.base.time_units import SECOND
from l2sync.store.fs.chunker import READ, Read, Unsettled
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.openat import NOT_THERE
from l2sync.store.fs.stat import same_signature
from l2sync.store.fs.timestamp_granularity import wait_for_the_tick
from l2sync.store.fs.tree_root import System

from .background_reads import Reading

_MAX_DIRTY_NS = 3600 * SECOND
"""By default, the kernel writes a page back after 30 s, and in laptop mode after ten minutes."""


def dirty_since(system: System) -> int | None:
    """The mtime (ns since 1970) from which on a file may have dirty pages; None if no writeback would help."""
    return None if system.hides_writes else time.time_ns() - _MAX_DIRTY_NS


def read_after_writeback(
    reading: Reading,
    child: bytes,
    status: os.stat_result,
    is_open: bool,
    wait: bool,
    directory: int,
    stop: threading.Event | None,
) -> Read:
    """Read a file so that any store that the result lacks changes its signature. Raises Unsettled, OSError.

    ``is_open``: it had a writer after ``status`` was taken. ``wait``: its time stamps have a coarse clock.
    """
    if is_open:
        if wait:
            wait_for_the_tick(status)
        _write_back(child, directory, status)
    read = reading(directory, stop)
    if same_signature(read.status, status) or read.moved or not _write_back(child, directory, read.status):
        return read
    with suppress(Unsettled):  # else the first signature is outdated, so the next scan reads the file
        if same_signature((again := reading(directory, stop)).status, read.status):
            return again
    return read


def _write_back(child: bytes, directory: int, status: os.stat_result) -> bool:
    """Write a file's dirty pages. Returns False if it no longer has this status. Raises OSError."""
    try:
        fd = os.open(child, READ, dir_fd=directory)
    except OSError as error:
        if error.errno not in (*NOT_THERE, errno.ENXIO):
            raise
        return False
    with opened(fd):
        if not same_signature(os.fstat(fd), status):
            return False
        os.fdatasync(fd)  # sync_file_range(2) would miss the pages beneath an overlay
        return same_signature(os.fstat(fd), status)
