"""A real agent's host is rolled back to a snapshot of its tree and its state."""

from __future__ import annotations

import signal
import sqlite3
import subprocess
from contextlib import closing

import pytest

from l2sync.modtree import expand, unpack_entry
from tests.rig.agents import wait

from .test_earlier_version import unpack

pytestmark = [pytest.mark.root, pytest.mark.slow]


def mirror(source, target):
    """As a snapshot does, this keeps the inodes of what is in both."""
    options = ["--archive", "--xattrs", "--inplace", "--ignore-times", "--delete", "--exclude=/log", "--exclude=/sock*"]
    subprocess.run(["rsync", *options, f"{source}/", target], check=True)


@pytest.mark.parametrize("peer_release", [None, "dc18690b"])
def test_saves_after_a_rollback_replace_no_save_that_reached_all(cluster, tmp_path, peer_release):
    made = cluster(2)
    host, peer = made.agents
    if peer_release:
        peer.code = unpack(peer_release, tmp_path / "released")
    page = host.tree / "index.html"
    page.write_text("original")
    made.start()
    made.flush()
    with host.stopped():
        mirror(host.place, tmp_path / "snapshot")
    page.write_text("reached all")
    made.flush()
    assert (peer.tree / "index.html").read_text() == "reached all"

    host.end(signal.SIGKILL)
    host.host.pull_cable()
    mirror(tmp_path / "snapshot", host.place)
    host.start()
    assert wait(host.answers)
    for number in range(3):
        page.write_text(f"after {number}")
        host.ask("flush", "--timeout", "10")
    host.host.plug_cable()
    assert wait(lambda: (peer.tree / "index.html").read_text() == "after 2")
    made.flush()
    made.judge()
    assert sorted(path.read_text() for path in peer.tree.glob("index*")) == ["after 2", "reached all"]
    assert "index_rolled_back" in (log := (host.place / "log").read_text()) or "older than expected" in log


def indexed(agent, path):
    """The entry of a path in the index of a running agent."""
    (place,) = agent.place.rglob("trees/*.db")
    with closing(sqlite3.connect(f"file:{place}?mode=ro", uri=True)) as db:
        row = db.execute("SELECT packed FROM entry WHERE path=?", (path,)).fetchone()
    return row and unpack_entry(expand(row[0]))[0]


def test_after_a_kill_only_the_writes_that_no_peer_has_confirmed_get_a_new_dot(cluster):
    made = cluster(2)
    host, peer = made.agents
    made.start()
    for name in ("first", "second", "confirmed"):
        (host.tree / name).write_text(name)
        made.flush()
    with peer.stopped():
        (host.tree / "provisional").write_text("provisional")
        assert wait(lambda: indexed(host, b"provisional"))
        host.end(signal.SIGKILL)
        confirmed, provisional = indexed(host, b"confirmed"), indexed(host, b"provisional")
    host.start()
    assert wait((peer.tree / "provisional").exists)
    made.flush()
    made.judge()
    assert indexed(host, b"confirmed") == confirmed
    # On a slow machine the first run may have lost its confirmer, and reissued the write itself.
    assert indexed(peer, b"provisional").version.counter(confirmed.dot[0]) < provisional.dot[1]
    assert indexed(peer, b"provisional").same_state(provisional)


def test_what_0_2_0_has_written_after_a_kill_is_not_reissued(cluster, tmp_path):
    made = cluster(2)
    host, peer = made.agents
    made.start()
    for name in ("first", "second", "third"):
        (host.tree / name).write_text(name)
        made.flush()
    host.end(signal.SIGKILL)
    host.code = unpack("dc18690b", tmp_path / "released")
    host.start()
    (host.tree / "deleted").write_text("deleted")
    (host.tree / "edited").write_text("old")
    made.flush()
    host.end()
    (peer.tree / "deleted").unlink()
    (peer.tree / "edited").write_text("new")
    made.flush()
    host.code = None
    host.start()
    made.flush()
    made.judge()
    assert sorted(path.name for path in peer.tree.glob("[!.]*")) == ["edited", "first", "second", "third"]
