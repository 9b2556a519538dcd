"""What the kernel lets another user do. Needs root."""

from __future__ import annotations

import os
from pathlib import Path


def is_readable(root: Path, path: str | bytes, uid: int) -> bool:
    """Whether a user, with the group of the same number, can read a path. Directories above ``root`` don't count."""
    directory = os.open(root, os.O_PATH)
    os.setegid(uid)
    os.seteuid(uid)
    try:
        return os.access(path, os.R_OK, dir_fd=directory, effective_ids=True)
    finally:
        os.seteuid(0)
        os.setegid(0)
        os.close(directory)
