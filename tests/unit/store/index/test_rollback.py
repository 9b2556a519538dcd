"""An error after which SQLite has rolled back by itself is reported as it is, and not as damage."""

from __future__ import annotations

import sqlite3
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store.index.damage import is_damage
from l2sync.store.index.index import Index


def test_a_full_index_is_no_damage(tmp_path: Path) -> None:
    index = Index(tmp_path / "index.db")
    index.execute("PRAGMA max_page_count = 1")
    with pytest.raises(sqlite3.Error) as raised, index.transaction():
        index.set_meta("long", "x" * 100_000)
    assert raised.value.sqlite_errorcode == sqlite3.SQLITE_FULL and not is_damage(raised.value)
    assert index.signatures([TreePath(b"short")]) == []
    index.close()
