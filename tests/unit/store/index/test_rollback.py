"""An error after which SQLite has rolled back by itself is reported as it is, and not as damage."""

from __future__ import annotations

import sqlite3
from pathlib import Path

import pytest

from l2sync.modtree import TreePath
from l2sync.store.index.damage import is_damage
from l2sync.store.index.index import Index


def test_a_full_temporary_table_is_no_damage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    connect, connections = sqlite3.connect, []

    def recording(*arguments: object, **options: object) -> sqlite3.Connection:
        connections.append(connect(*arguments, **options))
        return connections[-1]

    monkeypatch.setattr(sqlite3, "connect", recording)
    index = Index(tmp_path / "index.db")
    connections[-1].execute("PRAGMA temp.max_page_count = 1")
    with pytest.raises(sqlite3.Error) as raised:
        index.signatures([TreePath(b"x" * 100_000)])
    assert raised.value.sqlite_errorcode == sqlite3.SQLITE_FULL and not is_damage(raised.value)
    assert index.signatures([TreePath(b"short")]) == []
    index.close()
