"""Probes leases in a tree from outside of the agent, whether one runs or not, and leaves no trace."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from l2sync.modtree import PRIVATE
from l2sync.store.fs.descriptor import opened
from l2sync.store.fs.lease_probe import LEASE_REMEDY, SETUID_REMEDY, WITHOUT_LEASES, Probe, failed_probe, probe_leases
from l2sync.store.fs.mount_table import serving_user
from l2sync.store.fs.openat import DIRECTORY, open_beneath
from l2sync.store.fs.process_files import unseen_processes

__all__ = ["LEASE_REMEDY", "SETUID_REMEDY", "WITHOUT_LEASES", "probe_place", "unseen_processes"]


def probe_place(place: Path) -> Probe | None:
    """Probe the file system at a directory. None for what the agent never enters: a file, a user's FUSE mount."""
    try:
        with opened(os.open(place, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)) as top:
            if serving_user(top):
                return None
            try:
                private = open_beneath(top, PRIVATE, DIRECTORY)  # a running agent ignores what happens in it
            except OSError:
                return _probe_unmarked(top)
            with opened(private):
                return probe_leases(private)
    except NotADirectoryError:
        return None
    except OSError as error:
        return failed_probe(error)


def _probe_unmarked(top: int) -> Probe:
    """Probe in a directory that no agent uses yet. Its time would be synced, so it is kept."""
    before = os.fstat(top)
    try:
        return probe_leases(top)
    finally:
        with suppress(OSError):
            if os.fstat(top).st_mtime_ns != before.st_mtime_ns:
                os.utime(".", ns=(before.st_atime_ns, before.st_mtime_ns), dir_fd=top)
