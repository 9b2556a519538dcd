"""`l2sync pause` and `resume` with real agents."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Callable

from tests.rig.agents import Agent, Cluster, wait


def tree_of(agent: Agent) -> dict:
    status = agent.status()
    return status["trees"][0] if status else {}


def pause_events(agent: Agent) -> list[tuple[str, str]]:
    events = (agent.status() or {}).get("latest", ())
    return [(one["subject"], one["state"]) for one in events if one["kind"] == "pause"]


def test_a_pause_survives_a_restart_and_ends_on_time(cluster: Callable[[int], Cluster]) -> None:
    made = cluster(2)
    a, b = made.agents
    (a.tree / "many").mkdir()
    for number in range(40):
        (a.tree / f"many/{number}").write_text("x")
    made.start()
    made.settle()

    assert "paused for maintenance" in b.ask("pause", "www").stdout
    (a.tree / "from-a").write_text("a")
    (b.tree / "from-b").write_text("b")
    shutil.rmtree(b.tree / "many")
    assert wait(lambda: pause_events(a) == [("web1", "paused")])
    b.end()
    b.start()
    assert wait(lambda: tree_of(b).get("paused_until") == 0 and bool(tree_of(a)["excluded"]))
    for agent, text in ((a, "paused on web1 for maintenance"), (b, "paused for maintenance")):
        flushed = agent.ask("flush")
        assert flushed.returncode == 1 and text in flushed.stderr
    checked = a.ask("status", "--check")
    assert checked.returncode == 1 and "`l2sync resume www` there" in checked.stdout
    refused = a.ask("resume", "www")
    assert refused.returncode == 1 and "paused on web1" in refused.stderr
    assert not (b.tree / "from-a").exists() and not (a.tree / "from-b").exists()

    earliest = time.time() + 1
    assert b.ask("pause", "www", "--for", "1s").returncode == 0
    assert wait(lambda: (b.tree / "from-a").exists() and (a.tree / "from-b").exists())
    assert time.time() >= earliest
    assert wait(lambda: bool(tree_of(a)["held"])), json.dumps(tree_of(b))
    assert len(list((a.tree / "many").iterdir())) == 40

    assert b.ask("pause", "www").returncode == 0
    assert b.ask("resume", "www").stdout == "www: resumed\n"
    (b.tree / "watched-again").write_text("b")
    assert wait((a.tree / "watched-again").exists)
