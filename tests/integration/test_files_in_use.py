"""Real agents, and programs that have files of the tree open for writing."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

pytestmark = pytest.mark.root


def rows(database: Path) -> int:
    with closing(sqlite3.connect(database)) as connection:
        return int(connection.execute("SELECT count(*) FROM t").fetchone()[0])


def says(agent: Agent, text: str) -> bool:
    return text in str(agent.status())


def test_a_reader_on_another_host_costs_a_live_database_no_commit(cluster: Callable[[int], Cluster]) -> None:
    hosts = cluster(2)
    a, b = hosts.agents
    a.config.write_text(a.config.read_text() + "close_wait_s = 1\n")
    hosts.start()
    hosts.settle()
    with closing(sqlite3.connect(a.tree / "shop.db", isolation_level=None)) as shop:
        shop.executescript("PRAGMA journal_mode=WAL; CREATE TABLE t(n); INSERT INTO t VALUES(0)")
        assert wait(lambda: says(a, "live database: shop.db (SQLite)"))
        assert wait(lambda: all((b.tree / f"shop.db{end}").exists() for end in ("", "-wal", "-shm")))
        hosts.settle()
        assert rows(b.tree / "shop.db") == 1
        assert wait(lambda: says(b, "open for writing on web0, so changes wait: shop.db, shop.db-shm, shop.db-wal"))
        assert wait(lambda: says(a, "open for writing here, so changes wait: shop.db, shop.db-shm, shop.db-wal"))
        b.ask_until(["open for writing"], "why", str(b.tree / "shop.db-wal"))
        flushed = b.ask("flush", "--timeout", "1")
        assert flushed.returncode != 0
        assert "shop.db-wal" in flushed.stderr
        for number in range(100):
            shop.execute("INSERT INTO t VALUES(?)", (number,))
        assert wait((b.tree / "shop.db-wal").exists)
    hosts.settle()
    hosts.judge()
    assert not (a.tree / "shop.db-wal").exists()
    assert rows(a.tree / "shop.db") == rows(b.tree / "shop.db") == 101


def test_undo_in_a_receive_only_tree_waits_for_the_writer(cluster: Callable[[int], Cluster]) -> None:
    hosts = cluster(2)
    a, b = hosts.agents
    b.config.write_text(b.config.read_text() + 'direction = "receive"\n')
    (a.tree / "file").write_text("theirs")
    hosts.start()
    assert wait((b.tree / "file").exists)
    hosts.settle()
    with (b.tree / "file").open("ab", buffering=0) as writer:
        writer.write(b" and ours")
        assert wait(lambda: says(b, "1 local change"))
        undone = b.ask("restore", "www")
        assert "not undone: file: it is open for writing" in undone.stderr
        assert wait(lambda: says(b, "open for writing here, so changes wait: file"))
        assert (b.tree / "file").read_text() == "theirs and ours"
    hosts.settle()
    assert (b.tree / "file").read_text() == "theirs"
