"""A lock on the state directory, so that only one agent uses it."""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator
from pathlib import Path

from l2sync.agent.config.errors import ConfigError, Fault
from l2sync.system.late import require_mount

_LOCK = "lock"


def require_state(state_dir: Path) -> None:
    """Raises NotYet if the directory is on a mount that is missing. One made beneath it would be a new identity."""
    require_mount(state_dir / _LOCK)


@contextlib.contextmanager
def only_agent(state_dir: Path, config: str, key: str = "node.state_dir", what: str = "agent") -> Iterator[None]:
    """Lock the state directory for this process, and create it if it is missing.

    ``key`` and ``what``: the directory's key in the configuration, and what uses it. Raises ConfigError if another one
    does.
    """
    try:
        state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor = os.open(state_dir / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        remedy = f"set a directory that the {what} can write to"
        raise ConfigError([Fault(config, key, f"{state_dir}: {error.strerror}", remedy)]) from error
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            owner = os.pread(descriptor, 32, 0).decode(errors="replace").strip() or "unknown"
            reason = f"{state_dir} is in use by another {what} (process {owner})"
            raise ConfigError([Fault(config, key, reason, "end that one, or set another directory")]) from None
        with contextlib.suppress(OSError):  # the number only serves the message above, and the disk may be full
            os.ftruncate(descriptor, 0)
            os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
        yield
    finally:
        os.close(descriptor)
