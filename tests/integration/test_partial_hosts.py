"""The setting `exclude` with real agents."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.rig.agents import Agent, Cluster, wait

from .test_earlier_version import unpack


def set_exclude(agent: Agent, *patterns: str) -> None:
    text = re.sub(r"(?m)^exclude = .*\n", "", agent.config.read_text())
    agent.config.write_text(text + f"exclude = {json.dumps(patterns)}\n" * bool(patterns))


def partial_hosts(agent: Agent) -> dict[str, list[str]] | None:
    return status["trees"][0]["partial_hosts"] if (status := agent.status()) and status["trees"] else None


def fill(agent: Agent) -> None:
    (agent.tree / "media").mkdir()
    for name in ("index", "media/kept", "media/edited", "media/deleted", "media/freed"):
        (agent.tree / name).write_text(name)
    os.link(agent.tree / "media/kept", agent.tree / "linked")


def media(agent: Agent) -> list[str]:
    return sorted(path.read_text() for path in (agent.tree / "media").iterdir())


def test_the_key_is_added_and_removed_on_a_host_with_data(cluster: Callable[[int], Cluster]) -> None:
    made = cluster(2)
    whole, part = made.agents
    fill(whole)
    made.start()
    made.settle()

    set_exclude(part, "media/")
    assert part.ask("reload").returncode == 0
    assert wait(lambda: partial_hosts(whole) == {"web1": ["media/"]})
    (part.tree / "media/freed").unlink()
    (part.tree / "media/local").write_text("local")
    (whole.tree / "media/deleted").unlink()
    (whole.tree / "media/edited").write_text("edited")
    made.flush()
    assert media(whole) == ["edited", "media/freed", "media/kept"]
    assert media(part) == ["local", "media/deleted", "media/edited", "media/kept"]
    assert (whole.tree / "linked").samefile(whole.tree / "media/kept")
    whole.ask_until(["web1 excludes media/"], "status")
    whole.ask_until(["web1 excludes media/", "no other online host has the whole tree"], "flush")
    assert whole.ask_until(["web1: excludes this path"], "why", "www:media/kept").returncode == 0

    part.end(signal.SIGKILL)
    set_exclude(part)
    part.start()
    made.settle()
    made.flush()
    made.judge()
    assert media(whole) == ["edited", "local", "media/edited", "media/freed", "media/kept"]
    assert (whole.tree / "media/edited").read_text() == "edited"
    assert [path.read_text() for path in (part.tree / ".l2sync/aside").rglob("deleted")] == ["media/deleted"]


@pytest.mark.extended
def test_a_preview_leaves_out_excluded_paths(cluster: Callable[[int], Cluster]) -> None:
    made = cluster(2)
    whole, part = made.agents
    fill(whole)
    (part.tree / "media").mkdir()
    (part.tree / "media/local").touch()
    set_exclude(part, "media/")
    whole.start()
    made.settle()
    command = [sys.executable, "-m", "l2sync.cli", "join", "--preview", "--config", part.config, "www", "--json"]
    shown = part.host.run(command, capture_output=True, text=True, check=False)
    assert "index" in shown.stdout and "media" not in shown.stdout, shown


def test_with_0_2_0_and_after_a_downgrade(cluster: Callable[[int], Cluster], tmp_path: Path) -> None:
    made = cluster(3)
    whole, part, old = made.agents
    old.code = unpack("dc18690b", tmp_path)
    fill(whole)
    made.start()
    made.settle()

    part.end()
    shutil.rmtree(part.tree / "media")
    set_exclude(part, "media/")
    part.start()
    part.ask_until(["upgrade l2sync on web2"], "status")
    (old.tree / "media/old").write_text("old")
    (old.tree / "from-old").touch()
    (part.tree / "from-part").touch()
    assert wait(lambda: (part.tree / "from-old").exists() and (old.tree / "from-part").exists())
    for agent in (part, old):
        flushed = agent.ask("flush")
        assert flushed.returncode == 1 and "upgrade l2sync on web2" in " ".join(flushed.stderr.split())
    assert not (part.tree / "media").exists()

    part.end(signal.SIGKILL)
    set_exclude(part)
    part.code = old.code
    part.start()
    made.settle()
    made.judge()
    assert len(media(part)) == 5
