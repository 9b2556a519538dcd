"""The lock by which commands change a configuration one after the other."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from l2sync.cli.base.output import say


@contextmanager
def edit_lock(file: Path) -> Iterator[None]:
    """Hold a private lock file beside ``file``: any user could lock that, or its directory. Raises OSError."""
    path = file.with_name(f".{file.name}.lock")
    while True:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600), "wb") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                say(f"l2sync: waiting for another command that changes {file}", err=True)
                fcntl.flock(lock, fcntl.LOCK_EX)
            if not os.fstat(lock.fileno()).st_nlink:
                continue  # its last holder has removed it
            try:
                yield
            finally:
                path.unlink(missing_ok=True)
            return
