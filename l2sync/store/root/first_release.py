"""Recognises a tree that release 0.1.0 has synced, without writing anything."""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path

from l2sync.store.fs.tree_root import Beneath
from l2sync.store.index.database import FIRST_RELEASE
from l2sync.store.index.database_format import read_only

from .marker import read_mark


def synced_by_first_release(root: Path, index: Path) -> bool:
    """Whether 0.1.0 made this index, and ``root`` is still its tree. False if that can't be read."""
    try:
        with read_only(index) as db:
            meta = dict(db.execute("SELECT key, value FROM meta"))
            migrated = db.execute("SELECT 1 FROM sqlite_master WHERE name='blind'").fetchone() is not None
        with contextlib.closing(Beneath(root)) as beneath:
            mark = read_mark(beneath.home) or b""
    except OSError, sqlite3.Error:
        return False
    same_tree = mark.partition(b" ")[0].decode(errors="replace") == meta.get("marker")
    return same_tree and (FIRST_RELEASE in meta or not migrated)
