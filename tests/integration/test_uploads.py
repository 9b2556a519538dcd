"""Slow uploads and logs, between real agents."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.rig.agents import Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]


def test_a_peer_never_has_a_part_of_an_upload_while_a_log_grows_there(tmp_path: Path) -> None:
    with Cluster(2, tmp_path, more="close_wait_s = 3600\n") as cluster:
        origin, peer = cluster.agents
        (origin.tree / "log").write_bytes(b"old\n")
        cluster.start()
        cluster.settle()
        (origin.tree / "uploads").mkdir()
        copy = peer.tree / "uploads/film"
        with open(origin.tree / "uploads/film", "wb", buffering=0) as upload, open(origin.tree / "log", "ab", 0) as log:
            # When a file is written piece by piece, and a log with it, then only the log arrives
            for _ in range(3):
                upload.write(bytes(range(256)) * 400)
                log.write(b"line\n")
                assert wait(lambda: (peer.tree / "log").read_bytes() == (origin.tree / "log").read_bytes())
                assert not copy.exists()
            # And status, why and flush name the file
            waits = "www: 1 file waits until its writer closes it: uploads/film"
            assert wait(lambda: waits in str(origin.status()))
            status = origin.status()
            assert status is not None and not status["in_sync"] and any(waits in one for one in status["reasons"])
            assert status["trees"][0]["pending"] >= 1
            assert peer.ask_until(["It is still open for writing"], "why", str(copy)).returncode == 1
            flushed = origin.ask("flush", "--timeout", "0.5")
            assert flushed.returncode != 0 and waits in flushed.stderr
        # When it is closed, it arrives whole
        assert wait(copy.exists)
        assert copy.stat().st_size == 3 * 256 * 400
        cluster.settle()
        cluster.judge()
