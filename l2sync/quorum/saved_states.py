"""Backups of the states that a member has discarded, so that a mistaken recovery or restore can be undone."""

from __future__ import annotations

import re
import time
from pathlib import Path

from l2sync.consensus import DurableState
from l2sync.consensus.recovery import backup_of
from l2sync.replicated import ReplicatedState
from l2sync.system.replace_file import replace_file

from .backup_file import encode_backup

MAX_SAVED_STATES = 5
# Numbered, because the clock may go back. Not named quorum.*, which is what one deletes to reset a member.
_NAME = re.compile(r"quorum-(\d+)\.backup")


def save_state(state_dir: Path, state: DurableState) -> Path:
    """Write a backup file durably, and delete the oldest beyond `MAX_SAVED_STATES`. Raises OSError."""
    earlier = sorted((int(found[1]), one) for one in state_dir.iterdir() if (found := _NAME.fullmatch(one.name)))
    path = state_dir / f"quorum-{earlier[-1][0] + 1 if earlier else 1}.backup"
    replace_file(path, encode_backup(backup_of(state, ReplicatedState(), with_accepted=True), time.time()), 0o600)
    for _, old in earlier[: 1 - MAX_SAVED_STATES]:
        old.unlink(missing_ok=True)
    return path
