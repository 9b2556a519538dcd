"""A real agent's host is rolled back to a snapshot of its tree and its state."""

from __future__ import annotations

import signal
import subprocess

import pytest

from tests.rig.agents import wait

from .test_earlier_version import unpack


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
