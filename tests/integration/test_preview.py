"""`l2sync join --preview` on a host whose agent has never run: told is what then happens, and nothing is changed."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from l2sync.agent.node_runtime import CHANGES_S
from l2sync.base.wakeups import Wake
from tests.rig.agents import Agent, Cluster, wait

pytestmark = [pytest.mark.root, pytest.mark.slow]
Make = Callable[[int], Cluster]


def preview(agent: Agent, *words: str) -> subprocess.CompletedProcess[str]:
    """Run it on the agent's host, without the agent."""
    command = [sys.executable, "-m", "l2sync.cli", "join", "--preview", "--config", str(agent.config), *words]
    process = agent.host.popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    out, err = process.communicate(timeout=60)
    return subprocess.CompletedProcess(command, process.returncode, out, err)


def everything(top: Path) -> dict[str, tuple[int, ...]]:
    """Each file and directory below, with whatever of it a change would change."""
    found: dict[str, tuple[int, ...]] = {}
    for place, folders, files in os.walk(top):
        for path in (place, *(os.path.join(place, one) for one in (*folders, *files))):
            status = os.lstat(path)
            found[path] = (status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns, status.st_mode)
    return found


def test_it_tells_what_then_happens_and_changes_nothing_on_any_host(cluster: Make, place: Path) -> None:
    made = cluster(3)
    first, second, new = made.agents
    for agent, text in ((first, "in use"), (new, "an old backup")):
        (agent.tree / "both").mkdir()
        (agent.tree / "both/same").write_text("same")
        os.utime(agent.tree / "both/same", ns=(1, 1))
        (agent.tree / "both/other").write_text(text)
        (agent.tree / f"only{agent.number}").write_text(text)
    for agent in (first, second):
        agent.start()
    made.settle()
    made.flush()
    hosts = [agent.place for agent in made.agents]
    # What agents that run write by themselves is none of the trees and indexes: who was here, the log, the changes.
    kept = ("tree", "state/trees", "state/nodes.json")

    def snapshot() -> list[dict[str, tuple[int, ...]]]:
        return [everything(host / part) for host in hosts for part in kept if (host / part).exists()]

    def at_rest() -> bool:
        earlier = snapshot()
        time.sleep(CHANGES_S + Wake.HOUSEKEEPING.delay_s)  # the longest that an agent defers work
        return snapshot() == earlier

    assert wait(at_rest)
    before = snapshot()
    told = preview(new, "www")
    assert told.returncode == 0, told.stderr
    data = {}

    def both_answer() -> bool:
        """A preview waits for further hosts for only half a second after the first."""
        data.update(json.loads(preview(new, "www", "--json").stdout))
        return data["answered"] == ["web0", "web1"]

    assert wait(both_answer), data
    assert snapshot() == before
    assert not (new.place / "state").exists() and not (new.tree / ".l2sync").exists()
    status = first.status()
    assert status is not None and status["in_sync"] and [peer["name"] for peer in status["peers"]] == ["web1"]

    assert "    both/other\n        theirs wins: " in told.stdout and "Nothing was changed" in told.stdout
    assert (data["only_here"], data["only_there"]) == (["only2"], ["only0"])
    assert data["equal"] == 2
    (other,) = [one for one in data["differing"] if one["path"]]
    assert (other["path"], other["winner"], other["copy"]) == ("both/other", "there", True)

    new.start()
    made.settle()
    made.flush()
    made.judge()
    assert (first.tree / "both/other").read_text() == "in use" and (first.tree / "only2").exists()
    assert [one.read_text() for one in first.tree.glob("both/other.conflict-*")] == ["an old backup"]
    refused = preview(new, "www")
    assert refused.returncode == 1 and "the agent runs on this host" in refused.stderr


@pytest.mark.extended
def test_it_says_why_nobody_can_tell(cluster: Make, place: Path) -> None:
    made = cluster(2)
    first, new = made.agents
    alone = preview(new, "www")
    assert alone.returncode == 1 and "no host of the cluster 'test' answers" in alone.stderr
    first.start()
    made.settle()
    assert preview(new, "ww").returncode == 64
    text = new.config.read_text()
    new.config.write_text(text.replace('name = "www"', 'name = "pages"'))
    assert "web0: no tree is named 'pages'" in preview(new, "pages").stderr
    other = place / "other-key"
    subprocess.run([sys.executable, "-m", "l2sync.cli", "keygen", str(other)], check=True, capture_output=True)
    new.config.write_text(text.replace(str(made.key), str(other)))
    wrong = preview(new, "www")
    assert wrong.returncode == 1 and "have another key" in wrong.stderr


def test_a_copied_tree_is_the_same_as_one_that_was_written_under_the_agent(cluster: Make) -> None:
    made = cluster(2)
    first, new = made.agents
    first.start()
    made.settle()
    written = first.tree / "written"
    for _ in range(5):
        with written.open("ab") as file:
            file.write(os.urandom((4 << 20) + 1000))
        assert first.ask("flush").returncode == 0
    data = written.read_bytes()
    written.write_bytes(data[: 9 << 20] + b"put in" + data[9 << 20 :])
    assert first.ask("flush").returncode == 0
    shutil.copyfile(written, new.tree / "written")

    told = json.loads(preview(new, "www", "--json").stdout)
    assert [one["what"] for one in told["differing"] if one["path"] == "written"] == ["attributes"]

    new.start()
    made.settle()
    made.flush()
    made.judge()
    for agent in made.agents:
        assert list(agent.tree.glob("*.conflict-*")) == []
