"""Real agents show a transfer's whole size and its files, in the status and during a flush."""

import os
import pty
import subprocess
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

import pytest

from l2sync.cli.demo.lab import Lab
from tests.rig.agents import Agent, Cluster, wait

from .test_earlier_version import unpack

pytestmark = [pytest.mark.root, pytest.mark.slow]
FILES, SIZE = 6000, 8192
"""A scan takes these in several portions, and at 5 Mbit/s no test sees the end of their transfer."""


def deploy(cluster: Cluster) -> None:
    cluster.start()
    cluster.settle(90)
    draw, site = Random(1), cluster.place / "site"
    site.mkdir()
    for number in range(FILES):
        (site / f"f{number:04}").write_bytes(draw.randbytes(SIZE))
    site.rename(cluster.agents[0].tree / "site")


def tree_of(agent: Agent) -> Any:
    status = agent.status()
    assert status is not None
    return status["trees"][0]


def on_terminal(command: list[str]) -> tuple[int, bytes, str]:
    """Run a command with a terminal as its standard error; returns its exit status, its output, and the screen."""
    master, slave = pty.openpty()
    screen, environment = b"", {**os.environ, "TERM": "xterm", "COLUMNS": "100", "LINES": "30"}
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=slave, env=environment) as process:
        os.close(slave)
        with open(master, "rb", buffering=0) as terminal, suppress(OSError):  # EIO: the command has ended
            while data := terminal.read(4096):
                screen += data
        output, _ = process.communicate()
    return process.returncode, output, screen.decode()


def test_status_and_flush_show_the_whole_size(tmp_path: Path) -> None:
    with Cluster(2, tmp_path, lab=Lab(2, rate=5)) as cluster:
        sender, receiver = cluster.agents
        deploy(cluster)
        assert wait(lambda: (tree_of(receiver)["progress"] or {}).get("left_s") is not None)
        for tree in map(tree_of, cluster.agents):
            assert tree["progress"]["total"] == pytest.approx(FILES * SIZE, rel=0.1)
            assert tree["up_to_date"] == ["web0"]
        receiver.ask_until(["receiving web0 8.0 KiB site/f", "web1 lacks", "from web0"], "status")
        code, output, screen = on_terminal(sender.command("flush", "--timeout", "2s"))
        assert (code, output) == (3, b"") and "time left" in screen and "site/f" in screen
        piped = sender.ask("flush", "--timeout", "1.5s")
        assert (piped.returncode, piped.stdout) == (3, "") and "time left" not in piped.stderr


@pytest.mark.extended
@pytest.mark.parametrize("old", [0, 1], ids=["sender", "receiver"])
def test_with_an_agent_of_0_2_0(tmp_path: Path, old: int) -> None:
    with Cluster(3, tmp_path, lab=Lab(3, rate=5)) as cluster:
        cluster.agents[old].code = unpack("dc18690b", tmp_path / "earlier")
        deploy(cluster)
        cluster.agents[2].ask_until(["web1 and web2 lack", " left www: next" if old else "of at least"], "status")
        assert set(tree_of(cluster.agents[2])["up_to_date"]) <= {"web0"}
        status = cluster.agents[old].status()
        assert status is not None and not any(peer["misbehaving"] for peer in status["peers"])
